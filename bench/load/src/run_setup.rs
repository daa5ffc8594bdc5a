//! The setup of one run of one peer.

mod negotiation;

use std::net::{SocketAddr, UdpSocket};
use std::time::Duration;

use anyhow::{Result, anyhow, ensure};
use evenkeel_testkit::{Addr, ReservedPort, Response, raw_exchange, read_response, reserve_port};

use crate::check_client::CheckClient;
use crate::environment::{BenchEnv, Process, wait_until};
use crate::generator::OpenLoopPlan;
use crate::h3_client::{H3Client, block_on, endpoint};
use crate::origin::Origin;
use crate::peers::{Peer, second_node, targets, tunnels};
use crate::rows::{OriginKind, Workload};
use crate::stats::usage::{ResourceUsage, measure_usage};

/// How long the proxy and the admin API may take to respond.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);

/// What a run needs to know.
#[derive(Debug, Clone, Copy)]
pub(crate) struct RunSetup<'a> {
    pub(crate) bench_env: &'a BenchEnv,
    pub(crate) peer: &'a Peer,
    pub(crate) work: &'a Workload,
    /// What paired runs compare with: the first peer (with a common policy: this one), in the first
    /// variant of the row.
    pub(crate) first: (&'a Peer, &'a Workload),
    pub(crate) origin: &'a Origin,
    /// Length of a measured run, in seconds.
    pub(crate) seconds: u32,
    /// Seconds of load before it.
    pub(crate) warmup: u32,
}

/// A running proxy.
#[derive(Debug)]
pub(crate) struct Proxy {
    pub(crate) process: Process,
    /// Its agent, or its `[sync]` peer.
    pub(crate) agent: Option<Process>,
    pub(crate) address: SocketAddr,
    /// Keeps the port reserved.
    _port: ReservedPort,
}

impl Proxy {
    /// Its own process, and then that of its agent.
    pub(crate) fn processes(&self) -> impl Iterator<Item = &Process> {
        std::iter::once(&self.process).chain(&self.agent)
    }
}

impl RunSetup<'_> {
    /// Writes the peer's configuration, marked with its generation.
    pub(crate) fn configure(&self, listen: SocketAddr, generation: u64) -> Result<()> {
        let targets = targets(self.origin.address, self.work.targets);
        self.peer.configure(self.bench_env, self.work, &targets, listen, generation)
    }

    /// Starts the peer, and checks that it serves requests.
    pub(crate) fn start(&self) -> Result<Proxy> {
        let targets = targets(self.origin.address, self.work.targets);
        if !self.work.udp {
            return start(self.bench_env, self.peer, self.work, &targets);
        }
        let port = reserve_port();
        self.peer.configure(self.bench_env, self.work, &targets, port.addr(), 0)?;
        let process = self.peer.launch(self.bench_env)?;
        wait_relaying(&process, port.addr(), self.origin)?;
        Ok(Proxy { process, agent: None, address: port.addr(), _port: port })
    }

    /// A plan for scheduled requests of this work.
    pub(crate) fn plan(
        &self,
        address: SocketAddr,
        per_second: u64,
        length: Duration,
    ) -> OpenLoopPlan {
        let work = self.work;
        let tls = self.bench_env.tls_client(work);
        let plan = OpenLoopPlan::new(address, per_second, length, work.connections, work.body);
        OpenLoopPlan {
            tls,
            close: work.close,
            preconnect: work.preconnect,
            routes: work.routes,
            ..plan
        }
    }

    /// Runs `work`; also returns what the proxy used in the meantime.
    pub(crate) fn measure_usage<T>(
        &self,
        proxy: &Proxy,
        work: impl FnOnce() -> Result<T>,
    ) -> Result<(T, ResourceUsage)> {
        measure_usage(proxy.process.pid(), &self.bench_env.cores, work)
    }
}

/// Configures and starts a peer, waits until it accepts, and checks one response: a proxy that
/// responds quickly but wrongly is not fast.
pub(crate) fn start(
    bench_env: &BenchEnv,
    peer: &Peer,
    work: &Workload,
    targets: &[String],
) -> Result<Proxy> {
    let port = reserve_port();
    peer.configure(bench_env, work, targets, port.addr(), 0)?;
    let process = peer.launch(bench_env)?;
    let connect = || {
        process
            .wait_accepting(tunnels(port.addr()))
            .and_then(|()| peer.launch_part(bench_env, "-agent"))
    };
    let mut agent = (work.tunnel == Some(true)).then(connect).transpose()?;
    process.wait_accepting(port.addr())?;
    if agent.is_some() {
        let is_served =
            || request(port.addr(), "GET", "/", "").is_ok_and(|response| response.status != 503);
        evenkeel_testkit::wait_until("the agent to connect", RESPONSE_TIMEOUT, is_served);
    }
    if work.sync {
        let node = agent.insert(peer.launch_part(bench_env, "-node")?);
        node.wait_accepting(second_node(port.addr()))?;
    }
    if peer.kind == "traefik" {
        // It accepts connections before it has read its routes.
        wait_until(RESPONSE_TIMEOUT, || check_response(bench_env, work, port.addr()).is_ok());
    }
    if work.origin != OriginKind::Iperf {
        check_response(bench_env, work, port.addr())?;
    }
    if !work.uses_http3()
        && let Some(tls) = bench_env.tls_client(work)
    {
        negotiation::check(&peer.name, port.addr(), &tls)?;
    }
    Ok(Proxy { process, agent, address: port.addr(), _port: port })
}

/// One request on its own connection, where speed does not matter.
///
/// # Errors
/// If there is no complete response in time.
pub(crate) fn request(
    address: impl Into<Addr>,
    method: &str,
    path: &str,
    body: &str,
) -> Result<Response> {
    let length = body.len();
    let request = format!(
        "{method} {path} HTTP/1.1\r\nHost: bench\r\nConnection: close\r\nContent-Type: application/json\r\nContent-Length: \
         {length}\r\n\r\n{body}"
    );
    let response = raw_exchange(address, request.as_bytes(), RESPONSE_TIMEOUT)?;
    read_response(&mut &*response, method)
        .map_err(|e| anyhow!("no answer to {method} {path}: {:?}", e.cause))
}

/// Checks one response to `/`, requested over a new connection as this workload's clients do.
pub(crate) fn check_response(
    bench_env: &BenchEnv,
    work: &Workload,
    address: SocketAddr,
) -> Result<()> {
    let (status, length) = match bench_env.tls_client(work) {
        Some(tls) if work.uses_http3() => {
            block_on(async { H3Client::connect(&endpoint(&tls)?, address).await?.request().await })?
        }
        tls => CheckClient::new(address, tls.as_ref(), work.http2)?.request()?,
    };
    let is_right = (status, length) == (200, work.body);
    ensure!(
        is_right,
        "wrong answer: {status} with {length} bytes of body instead of {}",
        work.body
    );
    Ok(())
}

/// Whether requests are served by the configuration of this generation.
pub(crate) fn is_active(address: SocketAddr, generation: u64) -> bool {
    request(address, "GET", "/generation", "")
        .is_ok_and(|response| response.text() == generation.to_string())
}

/// Waits until the proxy relays datagrams.
fn wait_relaying(process: &Process, proxy: SocketAddr, origin: &Origin) -> Result<()> {
    let client = UdpSocket::bind("127.0.0.1:0")?;
    client.connect(proxy)?;
    let begun = std::time::Instant::now();
    let before = origin.count().0;
    while origin.count().0 == before {
        let is_late = begun.elapsed() > 4 * RESPONSE_TIMEOUT || process.exited().is_some();
        ensure!(!is_late, "no datagram is relayed: {}", process.printed());
        // Fails with "connection refused" until the port is open.
        let _ = client.send(b"hello");
        std::thread::sleep(Duration::from_millis(5));
    }
    Ok(())
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::machine::Cores;
    use crate::peers::tests::peer;
    use evenkeel_testkit::{Head, ScriptedServer, need, wait_until};

    /// Stands in for a proxy at the address of this server.
    pub(crate) fn proxy(bench_env: &BenchEnv, server: &ScriptedServer) -> Proxy {
        let Addr::Tcp(address) = *server.addr() else { unreachable!() };
        let process = bench_env.start_on_load_cores("sleep", ["1000"]).unwrap();
        Proxy { process, agent: None, address, _port: reserve_port() }
    }

    #[test]
    fn wrong_responses_are_detected() {
        let bench_env = BenchEnv::on(Cores::for_tests()).unwrap();
        for (response, body, expected_error) in [
            ("HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nab", 2, ""),
            ("HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nab", 3, "2 bytes"),
            ("HTTP/1.1 503 Gone\r\nContent-Length: 2\r\n\r\nab", 2, "503 with 2 bytes"),
            ("HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\na", 2, "no answer"),
            ("", 0, "no answer"),
        ] {
            let server = ScriptedServer::start(move |call| {
                let mut wire = call.into_reader();
                let _ = wire
                    .head()
                    .map(|_| std::io::Write::write_all(wire.stream(), response.as_bytes()));
            });
            let Addr::Tcp(address) = *server.addr() else { unreachable!() };
            let work = Workload { body, ..Workload::default() };
            let found = check_response(&bench_env, &work, address);
            let found = found.map_or_else(|error| error.to_string(), |()| String::new());
            assert!(
                found.contains(expected_error) && found.is_empty() == expected_error.is_empty(),
                "{found}"
            );
        }
    }

    #[test]
    fn wrk_sends_the_configured_workload() {
        need!("wrk");
        let (sender, result) = std::sync::mpsc::sync_channel(16);
        // The server never responds, so that each client sends one request.
        let server = ScriptedServer::start(move |call| {
            let mut wire = call.into_reader();
            let _ = wire.head().map(|head| sender.send(head).is_ok());
            while wire.read_some().is_ok() {}
        });
        let bench_env = BenchEnv::on(Cores::for_tests()).unwrap();
        let work = Workload {
            upload: 16,
            routes: 10,
            close: true,
            connections: 2,
            origin: OriginKind::Counting,
            ..Workload::default()
        };
        let origin = Origin::start(&bench_env, &work, &reserve_port()).unwrap();
        let peer = &peer("evenkeel");
        let proxy = proxy(&bench_env, &server);
        let setup = RunSetup {
            bench_env: &bench_env,
            peer,
            work: &work,
            first: (peer, &work),
            origin: &origin,
            seconds: 1,
            warmup: 0,
        };
        let heads = std::cell::RefCell::new(Vec::<Head>::new());
        // On a busy machine, a second may pass without a request.
        wait_until("a request", 12 * RESPONSE_TIMEOUT, || {
            crate::load::load(&setup, &proxy, 1).unwrap();
            heads.borrow_mut().extend(result.try_iter());
            !heads.borrow().is_empty()
        });
        for head in heads.into_inner() {
            assert!(head.first_line.starts_with("POST /r0000"), "{}", head.first_line);
            assert_eq!(
                (head.header("content-length"), head.header("connection")),
                (Some("16"), Some("close"))
            );
        }
    }

    #[test]
    fn request_to_a_missing_socket_is_an_error() {
        assert!(request(std::path::Path::new("/nonexistent.sock"), "GET", "/", "").is_err());
    }
}
