//! How much an endpoint receives, and a connection sends, before another task runs.

use std::future::poll_fn;
use std::net::{SocketAddr, UdpSocket};
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use evenkeel_tls::Certificate;
use rustls::RootCertStore;
use socket2::SockRef;

use super::*;
use crate::datagram::Batch;
use crate::tls::server::tests::server;
use crate::{BoundSocket, rt};

/// What the budget allows, and the one system call by which a turn may exceed that.
const MAX_TURN_BYTES: usize = (128 + 64) << 10;

/// An endpoint that a task of this worker serves.
struct Server {
    address: SocketAddr,
    sockets: Arc<QuicSockets>,
    roots: RootCertStore,
    accepted: rt::mpsc::Receiver<QuicConnection>,
}

fn bind() -> UdpSocket {
    let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
    socket.set_nonblocking(true).unwrap();
    SockRef::from(&socket).set_recv_buffer_size(4 << 20).unwrap();
    socket
}

impl Server {
    fn start() -> Self {
        let own = rcgen::generate_simple_self_signed(["a".to_owned()]).unwrap();
        let certificate = Certificate::read(own.cert.pem(), own.signing_key.serialize_pem());
        let mut roots = RootCertStore::empty();
        roots.add(own.cert.der().clone()).unwrap();

        let socket = bind();
        let address = socket.local_addr().unwrap();
        let (sockets, mut shares) = QuicSockets::divide(vec![BoundSocket::Udp(socket)]);
        let mut endpoint = QuicEndpoint::open(shares.remove(0)).unwrap();
        endpoint.configure(QuicSettings {
            tls: &server(certificate.unwrap()),
            protocol: "h3",
            certificates: Arc::new(|_| None),
            max_streams: 1,
            idle_timeout: Duration::from_hours(1),
        });

        let (sender, accepted) = rt::mpsc::channel(1);
        rt::spawn_local(async move {
            while let Ok(incoming) = poll_fn(|cx| endpoint.poll_incoming(cx)).await {
                sender.try_send(endpoint.accept(incoming).unwrap()).unwrap();
            }
        });
        Self { address, sockets, roots, accepted }
    }

    fn connect(&self) -> quinn::Connecting {
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let builder = rustls::ClientConfig::builder_with_provider(provider);
        let builder = builder.with_safe_default_protocol_versions().unwrap();
        let mut tls = builder.with_root_certificates(self.roots.clone()).with_no_client_auth();
        tls.alpn_protocols = vec![b"h3".to_vec()];
        let crypto = quinn::crypto::rustls::QuicClientConfig::try_from(tls).unwrap();

        let runtime = Arc::new(quinn::TokioRuntime);
        let client = quinn::Endpoint::new(quinn::EndpointConfig::default(), None, bind(), runtime);
        let config = quinn::ClientConfig::new(Arc::new(crypto));
        client.unwrap().connect_with(config, self.address, "a").unwrap()
    }
}

/// A packet of an unknown version. The endpoint responds to each, which shows when it was handled.
fn unknown_version(bytes: usize) -> Vec<u8> {
    let mut packet = vec![0xc0, 0x1a, 0x2a, 0x3a, 0x4a, 8];
    packet.resize(bytes, 0);
    packet
}

async fn most_responses_per_turn(client: &UdpSocket, mut left: usize) -> usize {
    let mut most = 0;
    for _ in 0..1_000_000 {
        rt::yield_now().await;

        let arrived = std::iter::from_fn(|| client.recv(&mut [0]).ok()).count();
        most = most.max(arrived);
        left -= arrived;
        if left == 0 {
            return most;
        }
    }
    panic!("{left} responses are missing");
}

#[test]
fn an_endpoint_yields_within_a_batch() {
    // With GRO, the slots of a batch are this large.
    const BYTES: usize = 30_000;

    rt::run_worker(async {
        let server = Server::start();
        let client = bind();
        for _ in 0..10 {
            client.send_to(&unknown_version(BYTES), server.address).unwrap();
        }

        let most = most_responses_per_turn(&client, 10).await;
        assert!(most * BYTES <= MAX_TURN_BYTES, "{most}");
    })
    .unwrap();
}

#[test]
fn an_endpoint_yields_between_datagrams_from_other_workers() {
    const BYTES: usize = 1452;

    rt::run_worker(async {
        let server = Server::start();
        let client = bind();
        let mut batch = Batch::new();
        batch.put(0, client.local_addr().unwrap(), server.address.ip(), &unknown_version(BYTES));
        for _ in 0..200 {
            server.sockets.queues[0].try_send((batch.meta(0), batch.bytes(0).into())).unwrap();
        }

        let most = most_responses_per_turn(&client, 200).await;
        assert!(most * BYTES <= 128 << 10, "{most}");
    })
    .unwrap();
}

/// Sends a stream of this length until the client closes. Returns the most bytes sent in one turn.
async fn send_stream(connection: QuicConnection, length: usize) -> usize {
    connection.handshake().await.unwrap();
    let stream = connection.open_control_stream().unwrap();
    let body = vec![0; length];
    let mut written = 0;
    let mut most = 0;

    poll_fn(|cx| {
        connection.begin_turn(cx);
        while let Some(event) = connection.next_event() {
            if matches!(event, QuicEvent::Closed(_)) {
                return Poll::Ready(most as usize);
            }
        }
        written += connection.write(stream, &body[written..]).unwrap_or(0);

        let (_, before) = connection.traffic();
        connection.end_turn(cx);
        most = most.max(connection.traffic().1 - before);
        Poll::Pending
    })
    .await
}

#[test]
fn a_connection_yields_while_it_sends() {
    const BYTES: usize = 8 << 20;

    rt::run_worker(async {
        let mut server = Server::start();
        let connecting = server.connect();
        let sending = rt::spawn_local(send_stream(server.accepted.recv().await.unwrap(), BYTES));

        let client = connecting.await.unwrap();
        let mut stream = client.accept_uni().await.unwrap();
        stream.read_exact(&mut vec![0; BYTES]).await.unwrap();
        client.close(0_u32.into(), b"");

        let most = sending.await.unwrap();
        assert!((1..=MAX_TURN_BYTES).contains(&most), "{most}");
    })
    .unwrap();
}
