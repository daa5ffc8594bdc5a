//! What listeners speak beside plain HTTP/1.1.

#![allow(clippy::disallowed_types, reason = "clients of tests are not part of the data plane")]

use std::io::Write as _;

use evenkeel_testkit::{
    Client, Config, Evenkeel, Origin, ReadErrorKind, Response, ScriptedServer, Stream, TempDir,
    TestCa, TlsClient, WAIT_TIMEOUT, WebSocket, read_response,
};
use evenkeel_tests::common::http3::H3Client;
use evenkeel_tests::common::process::{run_in, start};
use evenkeel_tests::common::udp::{EchoServer, non_ephemeral_address, receive_from, socket_at};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;

/// A running balancer with a certificate for `a.test`, and a client that trusts it.
struct HttpsSite {
    proxy: Evenkeel,
    origin: Origin,
    tls: TlsClient,
    _files: TempDir,
}

impl HttpsSite {
    fn start(config: Config) -> Self {
        let authority = TestCa::new("Test Authority");
        let files = TempDir::new();
        let path = files.path().join("a.pem");
        authority.issue(&["a.test"]).write(&path);

        let origin = Origin::start("a");
        let proxy = start(config.target(&origin).listener(format!("tls.certificates = {path:?}")));
        Self { proxy, origin, tls: TlsClient::trusting(&authority), _files: files }
    }
}

fn get_over_tls(proxy: &Evenkeel, tls: &TlsClient) -> Response {
    let stream = Stream::connect(&proxy.web().into(), WAIT_TIMEOUT).unwrap();
    stream.set_read_timeout(Some(WAIT_TIMEOUT));
    let mut stream = tls.connect(stream, "a.test").unwrap();
    stream.write_all(b"GET / HTTP/1.1\r\nhost: a.test\r\n\r\n").unwrap();
    read_response(&mut stream, "GET").unwrap()
}

fn exchange_datagram(proxy: &Evenkeel, datagram: &[u8]) -> Vec<u8> {
    let socket = socket_at("127.0.0.1");
    socket.connect(proxy.web()).unwrap();
    socket.send(datagram).unwrap();
    receive_from(&socket).0
}

#[test]
fn tls_ends_at_the_listener() {
    let site = HttpsSite::start(Config::http());

    assert_eq!(get_over_tls(&site.proxy, &site.tls).origin(), "a");
    assert_eq!(site.origin.journal().last().unwrap().header("x-forwarded-proto"), Some("https"));
}

#[test]
fn the_local_authority_certifies_a_private_name() {
    let origin = Origin::start("a");
    let config = Config::http().target(&origin).top_level("state_dir = 'state'");
    let proxy = start(config.listener("tls.timeout = '1m'\ntls.automatic.names = 'a.test'"));

    let (is_ok, root) = run_in(proxy.dir(), &["certificate", "root", "-c", "evenkeel.toml"]);
    assert!(is_ok, "{root}");
    assert_eq!(get_over_tls(&proxy, &TlsClient::trusting_pem(&root)).origin(), "a");
}

#[tokio::test]
async fn an_http2_request_reaches_the_target() {
    let site = HttpsSite::start(Config::http());
    let connector = TlsConnector::from(site.tls.clone().with_alpn("h2").config());

    let exchange = async {
        let socket = TcpStream::connect(site.proxy.web()).await.unwrap();
        let stream = connector.connect("a.test".try_into().unwrap(), socket).await.unwrap();
        let (mut sender, connection) = h2::client::handshake(stream).await.unwrap();
        tokio::spawn(connection);
        let request = http::Request::get("https://a.test/page").body(()).unwrap();
        sender.send_request(request, true).unwrap().0.await.unwrap().status()
    };
    assert_eq!(timeout(WAIT_TIMEOUT, exchange).await.unwrap(), 200);
    assert_eq!(site.origin.journal().last().unwrap().path, "/page");
}

#[tokio::test]
async fn an_http3_request_reaches_the_target() {
    let site =
        HttpsSite::start(Config::http().bind([non_ephemeral_address()]).listener("http3 = true"));

    let exchange = async {
        let client = H3Client::connect(site.proxy.web(), &site.tls).await.unwrap();
        client.get("/page", &[]).await.unwrap().0
    };
    assert_eq!(timeout(WAIT_TIMEOUT, exchange).await.unwrap(), 200);
    assert_eq!(site.origin.journal().last().unwrap().path, "/page");
}

#[test]
fn a_websocket_carries_messages_both_ways() {
    let origin = Origin::start("a");
    let proxy = start(Config::http().target(&origin));

    let mut socket = WebSocket::connect(proxy.web(), "/", WAIT_TIMEOUT).unwrap();
    socket.send("hello").unwrap();
    assert_eq!(socket.receive().unwrap(), "hello");
    socket.close().unwrap();
}

#[test]
fn a_tcp_connection_is_relayed_until_both_sides_close() {
    let server = ScriptedServer::echo("a");
    let proxy = start(Config::tcp().target(&server));

    let mut client = Client::connect(proxy.web());
    client.send("hello");
    client.half_close();
    let (received, end) = client.read_to_end();
    assert_eq!(received, b"a\nhello");
    assert_eq!(end, ReadErrorKind::Closed);
}

#[test]
fn a_udp_datagram_gets_the_reply_of_the_target() {
    let server = EchoServer::start("a");
    let proxy = start(Config::udp().target(&server));

    assert_eq!(exchange_datagram(&proxy, b"hello"), b"hello");
    assert_eq!(server.received(), 1);
}

#[test]
fn a_dns_listener_responds_with_the_address_of_a_target() {
    let origin = Origin::start("a");
    let proxy = start(format!(
        "[listener.web]\nbind = '{}'\nprotocol = 'dns'\n\
         dns = {{ zones = 'lb.test', nameservers = 'ns.test', names = {{ 'www.lb.test' = 'app' }} }}\n\
         [pool.app]\ntargets = ['{origin}']",
        non_ephemeral_address()
    ));

    let query = b"id\0\0\0\x01\0\0\0\0\0\0\x03www\x02lb\x04test\0\0\x01\0\x01";
    let response = exchange_datagram(&proxy, query);
    // An authoritative response without an error, with one question and one answer.
    assert!(response.starts_with(b"id\x84\0\0\x01\0\x01"), "{response:?}");
    assert!(response.ends_with(&[127, 0, 0, 1]), "{response:?}");
}
