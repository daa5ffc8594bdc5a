//! Our server against rustls's own client, over real sockets.

use std::io::{ErrorKind, IoSlice, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::thread;

use evenkeel_tls::{Certificate, CertificateResolver};
use rustls::crypto::aws_lc_rs;
use rustls::pki_types::ServerName;
use rustls::pki_types::pem::PemObject;
use rustls::{ClientConfig, ClientConnection, HandshakeKind, RootCertStore, StreamOwned};

use super::*;
use crate::{Socket, rt};

type Client = StreamOwned<ClientConnection, TcpStream>;

/// A listener with this certificate that requires nothing of clients.
pub(crate) fn server(own: Certificate) -> TlsServer {
    let offer = TlsServerConfig {
        listener: "a",
        certificates: Arc::new(CertificateResolver::new(vec![own], None)),
        reject_unknown_names: false,
        allow_tls12: true,
        ciphers: &[],
        protocols: &["http/1.1"],
        client_auth: None,
        max_handshakes: 2,
    };
    TlsServer::new(offer, &SessionTickets::default()).unwrap()
}

struct Fixture {
    server: TlsServer,
    client: Arc<ClientConfig>,
}

impl Fixture {
    fn new() -> Self {
        Self::with_client(aws_lc_rs::default_provider())
    }

    fn with_client(provider: CryptoProvider) -> Self {
        let rcgen::CertifiedKey { cert, signing_key } =
            rcgen::generate_simple_self_signed(["a.test".to_owned()]).unwrap();
        let own = Certificate::read(cert.pem(), signing_key.serialize_pem()).unwrap();
        let server = server(own);
        let mut roots = RootCertStore::empty();
        roots.add(PemObject::from_pem_slice(cert.pem().as_bytes()).unwrap()).unwrap();
        let client = ClientConfig::builder_with_provider(Arc::new(provider));
        let client =
            client.with_safe_default_protocol_versions().unwrap().with_root_certificates(roots);
        Self { server, client: Arc::new(client.with_no_client_auth()) }
    }

    /// Runs `serve` on one side and `run_client` on the other.
    fn run_pair<T>(
        &self,
        serve: impl AsyncFnOnce(Result<Stream, TlsAcceptError>) -> T,
        run_client: impl FnOnce(Client) + Send,
    ) -> T {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let socket = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let (near, _) = listener.accept().unwrap();
        near.set_nonblocking(true).unwrap();
        let session = ClientConnection::new(
            Arc::clone(&self.client),
            ServerName::try_from("a.test").unwrap(),
        )
        .unwrap();
        thread::scope(|scope| {
            let client = scope.spawn(|| run_client(StreamOwned::new(session, socket)));
            let served = rt::run_worker(async {
                let stream = Socket::new(near.into()).unwrap().into();
                let handshakes = HandshakeLimiter::default();
                serve(
                    accept_tls(
                        stream,
                        &self.server,
                        &BufferPool::default(),
                        &handshakes,
                        async |_, _| crate::HelloChoice::default(),
                        drop,
                    )
                    .await,
                )
                .await
            });
            client.join().unwrap();
            served.unwrap()
        })
    }
}

async fn read(stream: &Stream, buffer: &mut crate::Buffer) -> std::io::Result<usize> {
    std::future::poll_fn(|cx| stream.poll_read(cx, buffer)).await
}

/// Echoes everything until the client ends, then ends too.
async fn echo(stream: Result<Stream, TlsAcceptError>) -> (u64, u64) {
    let stream = stream.unwrap();
    let buffers = BufferPool::default();
    let mut buffer = buffers.buffer();
    while read(&stream, &mut buffer).await.unwrap() > 0 {
        while !buffer.is_empty() {
            let bytes = [IoSlice::new(buffer.filled())];
            let written = std::future::poll_fn(|cx| stream.poll_write(cx, &bytes)).await.unwrap();
            buffer.consume(written);
        }
        std::future::poll_fn(|cx| stream.poll_flush(cx)).await.unwrap();
    }
    std::future::poll_fn(|cx| stream.poll_finish(cx)).await.unwrap();
    (stream.received(), stream.sent())
}

#[test]
fn echoes_every_byte_at_every_size() {
    let fixture = Fixture::new();
    for size in [1, 1_000, 16_384, 16_385, 100_000, 3_000_000] {
        let bytes: Vec<u8> =
            (0..size).map(|n: u32| (n.wrapping_mul(2_654_435_761) >> 24) as u8).collect();
        let passed = fixture.run_pair(echo, |mut client| {
            let mut back = vec![0; bytes.len()];
            // In steps, so that neither side waits to write while it should read.
            for (sent, back) in bytes.chunks(50_000).zip(back.chunks_mut(50_000)) {
                client.write_all(sent).unwrap();
                client.read_exact(back).unwrap();
            }
            client.conn.send_close_notify();
            client.flush().unwrap();
            assert_eq!(client.read(&mut [0]).unwrap(), 0, "an end in order");
            assert!(back == bytes);
        });
        assert_eq!(passed, (size.into(), size.into()));
    }
}

#[test]
fn sends_close_notify_even_if_the_socket_is_full() {
    let (sender, receiver) = std::sync::mpsc::sync_channel(16);
    Fixture::new().run_pair(
        async |stream| {
            let stream = stream.unwrap();
            let mut written = 0;
            let mut cx = std::task::Context::from_waker(std::task::Waker::noop());
            while let std::task::Poll::Ready(taken) =
                stream.poll_write(&mut cx, &[IoSlice::new(&[7; 4096])])
            {
                written += taken.unwrap();
            }
            std::future::poll_fn(|cx| {
                let finished = stream.poll_finish(cx);
                // Only now does the client begin to read.
                let _ = sender.send(written);
                finished
            })
            .await
            .unwrap();
        },
        move |mut client| {
            client.conn.complete_io(&mut client.sock).unwrap();
            let written = receiver.recv_timeout(std::time::Duration::from_secs(60)).unwrap();
            assert_eq!(client.read_to_end(&mut Vec::new()).unwrap(), written);
        },
    );
}

#[test]
fn reports_negotiated_parameters_and_resumes_by_ticket() {
    let fixture = Fixture::new();
    for expected in [HandshakeKind::Full, HandshakeKind::Resumed] {
        let agreed = fixture.run_pair(
            async |stream| {
                let agreed = stream.as_ref().unwrap().negotiated_tls().unwrap();
                echo(stream).await;
                agreed
            },
            |mut client| {
                client.write_all(b"x").unwrap();
                client.read_exact(&mut [0]).unwrap();
                assert_eq!(client.conn.handshake_kind(), Some(expected));
                client.conn.send_close_notify();
                client.flush().unwrap();
            },
        );
        assert_eq!((agreed.version, agreed.server_name.as_deref()), ("1.3", Some("a.test")));
        assert_eq!(
            (agreed.is_resumed, agreed.certificate),
            (expected == HandshakeKind::Resumed, None)
        );
    }
}

#[test]
fn eof_without_close_notify_is_an_error() {
    let cut = Fixture::new().run_pair(
        async |stream| {
            let stream = stream.unwrap();
            let buffers = BufferPool::default();
            let mut buffer = buffers.buffer();
            assert_eq!(read(&stream, &mut buffer).await.unwrap(), 1);
            read(&stream, &mut buffer).await.unwrap_err().kind()
        },
        |mut client| {
            client.write_all(b"x").unwrap();
            client.sock.shutdown(std::net::Shutdown::Write).unwrap();
            // Unread data would turn the close into a reset.
            let _ = client.sock.read_to_end(&mut Vec::new());
        },
    );
    assert_eq!(cut, ErrorKind::UnexpectedEof);
}

#[test]
fn detects_non_tls_clients() {
    let rejected = |bytes: &'static [u8]| {
        let serve = async |stream: Result<Stream, TlsAcceptError>| match stream.unwrap_err() {
            TlsAcceptError::ChallengeAnswered => "challenge",
            TlsAcceptError::Passthrough(..) => "passthrough",
            TlsAcceptError::PlainHttp(..) => "http",
            TlsAcceptError::Other(reason) | TlsAcceptError::Failed { reason, .. } => {
                reason.as_str()
            }
        };
        Fixture::new().run_pair(serve, move |mut client| drop(client.sock.write_all(bytes)))
    };
    assert_eq!(rejected(b"GET / HTTP/1.1\r\n\r\n"), "http");
    assert_eq!(rejected(b"\x05\x01\x00"), "tls-failed");
    assert_eq!(rejected(b""), "client-closed");
    // An incomplete record: the server must not keep waiting for the rest.
    assert_eq!(rejected(b"\x16\x03\x01\x02\x00\x01"), "client-closed");
}

#[test]
fn clients_without_a_hybrid_group_need_no_second_hello() {
    let mut provider = aws_lc_rs::default_provider();
    provider.kx_groups = vec![
        aws_lc_rs::kx_group::X25519,
        aws_lc_rs::kx_group::SECP384R1,
        aws_lc_rs::kx_group::SECP256R1,
    ];
    Fixture::with_client(provider).run_pair(echo, |mut client| {
        client.write_all(b"x").unwrap();
        client.read_exact(&mut [0]).unwrap();
        // With a second hello, this would be `FullWithHelloRetryRequest`.
        assert_eq!(client.conn.handshake_kind(), Some(HandshakeKind::Full));
        client.conn.send_close_notify();
        client.flush().unwrap();
    });
}
