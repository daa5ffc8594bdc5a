//! A proxy that has served every protocol, so that its optional metrics and log keys appear.

use std::io::{Read, Write};
use std::net::UdpSocket;
use std::process::Command;
use std::time::Instant;

use evenkeel_testkit::{
    Client, Config, Evenkeel, Launcher, Origin, ReservedPort, Stream, TempDir, TestCa, TlsClient,
    WAIT_TIMEOUT, get, reserve_port, wait_until,
};

use crate::binary;

/// A query for the A record of `www.lb.example`, with the client subnet 192.0.2.0/24.
const DNS_QUERY: &[u8] = b"\0\x01\0\0\0\x01\0\0\0\0\0\x01\x03www\x02lb\x07example\0\0\x01\0\x01\
    \0\0\x29\x04\xd0\0\0\0\0\0\x0b\0\x08\0\x07\0\x01\x18\0\xc0\0\x02";

const CONFIG: &str = "
state_dir = '{dir}'
[workers]
count = 1
[log]
format = 'json'
time = 'always'
[access_log]
path = '{dir}/access.log'
format = '{format}'
fields = ['user_agent', 'referer', 'request_id', 'ja4', 'proxy', 'unique_id', 'user']
headers = ['x-tenant']
[tracing]
otlp = 'http://{closed}'
sample = '100%'
[admin]
bind = 'unix:{dir}/admin.sock'
audit_log = '{dir}/audit.log'

[listener.web]
bind = '127.0.0.1:0'
protocol = 'http'
pool = 'app'
http.h2c = true
[[listener.web.route]]
name = 'all'
when = { path = '/**' }
pool = 'app'
[listener.cached]
bind = '127.0.0.1:0'
protocol = 'http'
route = [{ when.path = '/**', pool = 'app', cache = true }]
[listener.scripted]
bind = '127.0.0.1:0'
protocol = 'http'
pool = 'app'
scripts = 'mark'
jwt.secret.env = 'SECRET'
[script.mark]
file = '{files}/mark.lua'
[listener.https]
bind = '127.0.0.1:0'
protocol = 'http'
pool = 'app'
tls.certificates = [{ cert = '{files}/server.pem', key = '{files}/server.key' }]
[listener.proxied]
bind = '127.0.0.1:0'
protocol = 'http'
pool = 'app'
proxy_protocol = 'require'
trusted = '127.0.0.1'
[listener.tcp]
bind = '127.0.0.1:0'
protocol = 'tcp'
pool = 'tcp'
[listener.udp]
bind = '127.0.0.1:0'
protocol = 'udp'
pool = 'udp'
idle_timeout = '100ms'
[listener.dns]
bind = '127.0.0.1:0'
protocol = 'dns'
dns = { zones = ['lb.example'], nameservers = ['ns.example'], names = { 'www.lb.example' = 'tcp' } }

[pool.app]
targets = ['{origin}']
affinity = true
retry.hedge = true
limits.connections = 100
[pool.tcp]
targets = ['{origin}']
[pool.udp]
targets = ['{udp}']
[pool.down]
targets = ['{closed}']
health = { check = 'tcp', interval = '50ms', timeout = '50ms' }
";

/// A listener with a certificate from the local CA, for the tables of [`Traffic::run`].
pub(crate) const AUTOMATIC_HTTPS: &str = "[listener.automatic]\nbind = '127.0.0.1:0'\n\
    protocol = 'http'\npool = 'app'\ntls.automatic.names = 'a.test'\n";

/// A running proxy, with the servers and files that it uses.
pub(crate) struct Traffic {
    pub(crate) proxy: Evenkeel,
    _origin: Origin,
    _files: TempDir,
    _closed: ReservedPort,
}

impl Traffic {
    /// Starts a proxy with this access log format and these additional tables, and sends the traffic. In the
    /// tables, `{files}` is a directory with `targets.toml` and `jwks.json`.
    pub(crate) fn run(log_format: &str, tables: &str) -> Self {
        let origin = Origin::start("a");
        let files = TempDir::new();
        let closed = reserve_port();
        let authority = TestCa::new("test");
        let udp_target = udp_socket();
        authority.issue(&["lb.example"]).write_separately(files.path(), "server");
        files.write("targets.toml", &format!("targets = ['{origin}']"));
        files.write("jwks.json", JWKS);
        files.write("mark.lua", "function envoy_on_request(h) h:setLogField('mark', '1') end");
        let config = format!("{CONFIG}{tables}")
            .replace("{format}", log_format)
            .replace("{files}", files.path().to_str().unwrap())
            .replace("{origin}", &origin.to_string())
            .replace("{closed}", &closed.to_string())
            .replace("{udp}", &udp_target.local_addr().unwrap().to_string());
        let proxy =
            Launcher::new(binary(), config).env("SECRET", &"0123456789abcdef".repeat(2)).start();

        send_http(&proxy);
        send_tls(&proxy, &authority);
        assert_eq!(Client::connect(proxy.listener_addr("tcp")).get("/").status, 200);
        let client = udp_socket();
        let mut buffer = [0; 512];
        // With port 0, a DNS listener gets different ports for TCP and UDP.
        client.send_to(DNS_QUERY, *proxy.listener_addrs("dns").last().unwrap()).unwrap();
        client.recv(&mut buffer).unwrap();
        client.send_to(b"ping", proxy.listener_addr("udp")).unwrap();
        udp_target.recv(&mut buffer).unwrap();
        wait_until("a target to be marked down", WAIT_TIMEOUT, || {
            proxy.stderr().contains("\"to\":\"down\"")
        });
        Self { proxy, _origin: origin, _files: files, _closed: closed }
    }
}

/// Starts a VRRP router in its own network namespace; `None` if that cannot be created.
pub(crate) fn start_router() -> Option<Evenkeel> {
    let setup = "PATH=$PATH:/usr/sbin:/sbin; ip link set lo up && ip link add v0 type veth peer name v1 && \
                 ip address add 192.0.2.1/24 dev v0 && ip link set v0 up && ip link set v1 up && exec \"$@\"";
    let wrapper = ["unshare", "--map-root-user", "--net", "sh", "-c", setup, "sh"];
    let probe = Command::new(wrapper[0]).args(&wrapper[1..]).arg("true").output();
    if !probe.is_ok_and(|output| output.status.success()) {
        return None;
    }
    let router = "[vrrp.web]\ninterface = 'v0'\nrouter_id = 51\naddresses = '192.0.2.10/24'\n\
                  advertise_interval = '50ms'\n[log]\nformat = 'json'";
    let proxy = Launcher::new(binary(), Config::http().target("192.0.2.2:80").append(router))
        .wrap(&wrapper)
        .start();
    wait_until("the router's log line", WAIT_TIMEOUT, || {
        proxy.stderr().contains(r#""router":"web""#)
    });
    Some(proxy)
}

/// The Ed25519 public key of RFC 8037, appendix A.
const JWKS: &str =
    r#"{"keys":[{"kty":"OKP","crv":"Ed25519","x":"11qYAYKxCrfVS_7TyWQHOg7hcvPapiMlrwIaaPcHURo"}]}"#;

/// A JWT for the subject `anna`, signed with `SECRET`.
const TOKEN: &str = "eyJhbGciOiJIUzI1NiJ9.eyJzdWIiOiJhbm5hIiwiZXhwIjo0OTAwMDAwMDAwfQ.\
    bLC5wsryPoIFr4d-brRoPAKTnIi9ZpBmwwhRhNJzwh0";

fn udp_socket() -> UdpSocket {
    let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
    socket.set_read_timeout(Some(WAIT_TIMEOUT)).unwrap();
    socket
}

fn connect(proxy: &Evenkeel, listener: &str) -> Stream {
    let mut stream = Stream::connect(&proxy.listener_addr(listener).into(), WAIT_TIMEOUT).unwrap();
    stream.set_deadline(Some(Instant::now() + WAIT_TIMEOUT));
    stream
}

fn send_http(proxy: &Evenkeel) {
    let mut client = Client::connect(proxy.web());
    client.send(
        "GET /page?x=1 HTTP/1.1\r\nhost: lb.example\r\nuser-agent: compat\r\nreferer: http://lb.example/\r\n\
         x-request-id: 1\r\nx-tenant: acme\r\n\r\n",
    );
    assert_eq!(client.response("GET").status, 200);

    // The response states no lifetime, so its log line also has a `cache_detail`.
    assert_eq!(Client::connect(proxy.listener_addr("cached")).get("/cached").status, 200);

    let mut client = Client::connect(proxy.listener_addr("scripted"));
    client.send(format!(
        "GET /scripted HTTP/1.1\r\nhost: a\r\nauthorization: Bearer {TOKEN}\r\n\r\n"
    ));
    assert_eq!(client.response("GET").status, 200);

    // A PROXY v2 header from 192.0.2.1:1 to 192.0.2.2:2, with the unique ID `id`.
    let mut client = Client::connect(proxy.listener_addr("proxied"));
    client.send(
        b"\r\n\r\n\0\r\nQUIT\n\x21\x11\0\x11\xc0\0\x02\x01\xc0\0\x02\x02\0\x01\0\x02\x05\0\x02id",
    );
    assert_eq!(client.get("/proxied").status, 200);

    // The HTTP/2 preface, empty SETTINGS, and HEADERS for `GET http://a/`.
    let mut h2 = connect(proxy, "web");
    h2.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0").unwrap();
    h2.write_all(b"\0\0\x06\x01\x05\0\0\0\x01\x82\x86\x84\x01\x01a").unwrap();
    loop {
        let mut header = [0; 9];
        h2.read_exact(&mut header).unwrap();
        h2.read_exact(&mut vec![0; usize::from(u16::from_be_bytes([header[1], header[2]]))])
            .unwrap();
        let ends_stream = header[8] == 1 && header[4] & 1 == 1;
        if ends_stream {
            break;
        }
    }
}

fn send_tls(proxy: &Evenkeel, authority: &TestCa) {
    let client = TlsClient::trusting(authority).with_alpn("http/1.1");
    let mut tls = client.connect(connect(proxy, "https"), "lb.example").unwrap();
    tls.write_all(get("/").as_bytes()).unwrap();
    tls.read_exact(&mut [0; 12]).unwrap();
    // A handshake that fails, because the two sides have no application protocol in common.
    let client = TlsClient::trusting(authority).with_alpn("unknown");
    assert!(client.connect(connect(proxy, "https"), "lb.example").is_err());
}
