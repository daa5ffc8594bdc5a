//! One set of scenarios for all ten combinations: HTTP/1.1, HTTP/2 or HTTP/3 from clients, one of
//! the first two to targets, and TLS on both sides or, except with HTTP/3, on none. A scenario
//! drives the client and the targets of the real binary, step by step.
#![allow(clippy::disallowed_types, reason = "clients and targets of tests are no part of a plane")]

mod bandwidth;
mod cache;
mod changes;
mod faults;
mod firewall;
mod isolation;
mod messages;
mod peer;
mod scripts;
mod shared_connection;

use std::net::SocketAddr;

use bytes::Bytes;
use evenkeel_testkit::timing::retry_if_late;
use evenkeel_testkit::{
    Config, Evenkeel, ReservedPort, TempDir, TestCa, TlsClient, TlsTerminator, WAIT_TIMEOUT,
    reserve_port, wait_until,
};
use h2::Reason;
use h2::client::SendRequest;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::task::{JoinHandle, JoinSet};
use tokio_rustls::TlsConnector;

use super::http3::client::H3Client;
use crate::agents::helpers as agents;
use crate::support::start;
use crate::udp::helpers::non_ephemeral_address;
use peer::{AbortKind, BodyLength, EMPTY, Fields, Io, Peer};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Version {
    Http1,
    Http2,
    Http3,
}

impl Version {
    fn alpn(self) -> &'static str {
        if self == Self::Http1 { "http/1.1" } else { "h2" }
    }

    /// How a peer of this version learns that a request has ended early.
    fn abort_kind(self, code: Reason) -> AbortKind {
        if self == Self::Http1 { AbortKind::Connection } else { AbortKind::Stream(code) }
    }
}

/// How requests get from the client to the target.
#[derive(Debug, Clone, Copy)]
struct Combination {
    front: Version,
    back: Version,
    /// An agent is in front of the first target, and there is no second one.
    has_agent: bool,
}

/// A server whose requests are handed to the scenario.
struct TestTarget {
    address: String,
    requests: mpsc::UnboundedReceiver<Peer>,
    /// Ends with all its HTTP/2 connections if it is aborted.
    task: JoinHandle<()>,
    _front: Option<TlsTerminator>,
    _port: ReservedPort,
}

impl TestTarget {
    async fn start(version: Version, tls: Option<&TestCa>) -> Self {
        let port = reserve_port();
        let listener = TcpListener::bind(port.addr()).await.unwrap();
        let front = tls.map(|ca| {
            TlsTerminator::with_alpn(port.addr(), &ca.issue(&["127.0.0.1"]), &[version.alpn()])
        });
        let (sender, requests) = mpsc::unbounded_channel();
        let task = tokio::spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((socket, _)) = listener.accept().await {
                socket.set_nodelay(true).unwrap();
                connections.spawn(Self::serve(version, socket, sender.clone()));
            }
        });
        let address = front.as_ref().map_or(port.addr().to_string(), ToString::to_string);
        Self { address, requests, task, _front: front, _port: port }
    }

    async fn serve(
        version: Version,
        socket: TcpStream,
        scenario: mpsc::UnboundedSender<Peer>,
    ) -> Option<()> {
        if version == Version::Http1 {
            return scenario.send(Peer::http1_target(Box::new(socket)).await.ok()?).ok();
        }
        // As in Go and Node.js, the window of one stream is as large as that of the connection.
        let mut connection = h2::server::handshake(socket).await.ok()?;
        loop {
            let (request, respond) = connection.accept().await?.ok()?;
            scenario.send(Peer::http2_target(request, respond)).ok()?;
        }
    }

    async fn next(&mut self) -> Peer {
        self.requests.recv().await.unwrap()
    }
}

/// A balancer that sends requests to `first`, and to `second` if that fails.
struct Fixture {
    front: Version,
    back: Version,
    proxy: Evenkeel,
    config: Config,
    first: TestTarget,
    second: TestTarget,
    web: SocketAddr,
    tls: Option<TlsConnector>,
    /// The connection that all HTTP/2 requests of a scenario share.
    shared: Option<SendRequest<Bytes>>,
    http3: Option<H3Client>,
    agent: Option<Evenkeel>,
    _files: TempDir,
}

impl Fixture {
    async fn start(combination: Combination, tls: Option<&TestCa>, listener: &str) -> Self {
        let Combination { front, back, has_agent } = combination;
        let first = TestTarget::start(back, tls).await;
        let second = TestTarget::start(back, tls).await;
        let files = TempDir::new();

        let protocol = if back == Version::Http1 { "http1" } else { "http2" };
        // The TLS and HTTP/2 handshakes are completed by the test, not by the kernel.
        let pool = format!(
            "protocol = '{protocol}'\nalgorithm = 'first'\npassive = false\nconnect_timeout = '10s'\n"
        );
        let config = Config::http().workers(1).listener(listener).pool(&pool);
        let mut target_tls = String::new();
        let config = if let Some(authority) = tls {
            files.write("ca.pem", &authority.pem());
            authority.issue(&["a.test"]).write(&files.path().join("a.pem"));
            target_tls = files.expand("tls.ca = '{dir}/ca.pem'");
            config.listener(files.expand("tls.certificates = '{dir}/a.pem'"))
        } else {
            config.listener("http.h2c = true")
        };
        let config = if has_agent {
            config.pool("discover.agents = 'shop'").append(agents::listener(""))
        } else {
            config.targets([&first.address, &second.address]).pool(&target_tls)
        };
        let config = match front {
            Version::Http3 => config.bind([non_ephemeral_address()]).listener("http3 = true"),
            _ => config,
        };

        let proxy = start(&config);
        let agent = has_agent.then(|| {
            let config = agents::agent(agents::port(&proxy), "http", &first.address);
            let config = config.replace("[pool.app]", "http.h2c = true\n[pool.app]");
            let agent = start(config + &pool + &target_tls);
            wait_until("the agent", WAIT_TIMEOUT, || agents::agent_count(&proxy, "app") == 1);
            agent
        });

        let tls = tls.map(|authority| TlsClient::trusting(authority).with_alpn(front.alpn()));
        let http3 = match (front, &tls) {
            (Version::Http3, Some(tls)) => Some(H3Client::connect(proxy.web(), tls).await.unwrap()),
            _ => None,
        };
        Self {
            front,
            back,
            web: proxy.web(),
            proxy,
            config,
            first,
            second,
            tls: tls.map(|tls| tls.config().into()),
            shared: None,
            http3,
            agent,
            _files: files,
        }
    }

    async fn connect(&self) -> Box<dyn Io> {
        let socket = TcpStream::connect(self.web).await.unwrap();
        socket.set_nodelay(true).unwrap();
        // A client that leaves resets its connection; an orderly end could be a half-close.
        socket.set_zero_linger().unwrap();
        match &self.tls {
            Some(tls) => Box::new(tls.connect("a.test".try_into().unwrap(), socket).await.unwrap()),
            None => Box::new(socket),
        }
    }

    /// A client that has sent the head of a request.
    async fn request(&mut self, method: &str, fields: Fields<'_>, body: BodyLength) -> Peer {
        if self.front == Version::Http1 {
            return Peer::http1_client(self.connect().await, method, fields, body).await;
        }
        if let Some(client) = &self.http3 {
            return Peer::http3_client(client, method, fields, body).await;
        }
        if self.shared.is_none() {
            // As browsers do, so that an unread response leaves window for others.
            let mut builder = h2::client::Builder::new();
            let opening =
                builder.initial_connection_window_size(16 << 20).handshake(self.connect().await);
            let (send, connection) = opening.await.unwrap();
            tokio::spawn(connection);
            self.shared = Some(send);
        }
        let mut send = self.shared.clone().unwrap().ready().await.unwrap();
        Peer::http2_client(&mut send, method, fields, body)
    }

    /// Sends a request head; returns the client, and the first target, which has received it.
    async fn begin(&mut self, method: &str, fields: Fields<'_>, body: BodyLength) -> (Peer, Peer) {
        (self.request(method, fields, body).await, self.first.next().await)
    }

    /// Checks that the first target serves a new request.
    async fn assert_serves(&mut self) {
        let (client, target) = self.begin("GET", &[], EMPTY).await;
        complete(client, target).await;
    }
}

/// Makes the target respond, and checks that the client gets that response.
async fn complete(mut client: Peer, mut target: Peer) {
    target.respond(200, &[], BodyLength::Length(2)).await;
    target.finish(b"ok", &[]).await;
    assert_eq!(client.status().await, 200, "{:?}", client.fields);
    assert_eq!(client.body().await.unwrap().0, b"ok");
}

/// Sends `size` bytes as the rest of a body, and checks that they arrive.
async fn transfer(from: &mut Peer, to: &mut Peer, size: usize) {
    // A prime period, so that no buffer that is lost or repeated goes unnoticed.
    let bytes = &Vec::from_iter(0..251).repeat(size / 251 + 1)[..size];
    let ((), came) = tokio::join!(from.finish(bytes, &[]), to.body());
    assert!(came.unwrap().0 == bytes, "{size} bytes have changed");
}

/// Runs a scenario for each combination, with these lines for the listener. No target may get a
/// request that the scenario does not expect.
fn for_all_versions(listener: &str, scenario: impl AsyncFn(&mut Fixture) + Copy) {
    use Version::{Http1, Http2, Http3};
    let authority = TestCa::new("Test Authority");
    for tls in [None, Some(&authority)] {
        let fronts = [Http1, Http2].into_iter().chain(tls.map(|_| Http3));
        for (front, back) in fronts.flat_map(|front| [(front, Http1), (front, Http2)]) {
            run(Combination { front, back, has_agent: false }, tls, listener, scenario);
        }
    }
}

/// Runs a scenario with TLS for each pair of versions, directly and through an agent.
fn for_all_paths(scenario: impl AsyncFn(&mut Fixture) + Copy) {
    use Version::{Http1, Http2, Http3};
    let authority = TestCa::new("Test Authority");
    for has_agent in [false, true] {
        for front in [Http1, Http2, Http3] {
            for back in [Http1, Http2] {
                run(Combination { front, back, has_agent }, Some(&authority), "", scenario);
            }
        }
    }
}

fn run(
    combination: Combination,
    tls: Option<&TestCa>,
    listener: &str,
    scenario: impl AsyncFn(&mut Fixture) + Copy,
) {
    println!("{combination:?}, TLS: {}", tls.is_some());
    retry_if_late(|| {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let mut pair = runtime.block_on(Fixture::start(combination, tls, listener));
        let outcome = runtime
            .block_on(async { tokio::time::timeout(6 * WAIT_TIMEOUT, scenario(&mut pair)).await });
        pair.http3.take().into_iter().for_each(|client| runtime.block_on(client.close()));
        drop(runtime);
        outcome.expect("the story is stuck");
        assert!(
            pair.first.requests.is_empty() && pair.second.requests.is_empty(),
            "one request too many"
        );
        if pair.proxy.exited().is_none() {
            // Its tunnels count as connections.
            drop(pair.agent.take());
            pair.proxy.admin.assert_idle();
        }
    });
}
