//! The keys of TLS, towards clients and towards targets. The TLS configuration built from them is
//! cached across connections.

use std::io::{Read, Write};

use evenkeel_testkit::{
    Client, Origin, Stream, TempDir, TestCa, TlsClient, TlsTerminator, WAIT_TIMEOUT,
};

use super::{
    Backends, CERTIFICATE, CERTIFICATES, Fixture, KeyCase, SHORT_TIMEOUT, ends_soon, from,
};

const HOSTS: &[&str] = &["127.0.0.1", "a.test"];

/// An authority of our own, and targets with its certificates.
pub(super) struct TlsFixture {
    authority: TestCa,
    /// `ca.crt`, `own/one.pem` and `own/one.key`.
    pub(super) files: TempDir,
    front: TlsTerminator,
    demanding: TlsTerminator,
}

impl TlsFixture {
    pub(super) fn before(behind: &Origin) -> Self {
        let authority = TestCa::new("Ours");
        let files = TempDir::new();
        let issued = authority.issue(HOSTS);
        let folder = files.path().join("own");
        files.write("ca.crt", &authority.pem());
        std::fs::create_dir(&folder).unwrap();
        issued.write_separately(&folder, "one");
        Self {
            front: TlsTerminator::with_alpn(behind.addr().clone(), &issued, &["http/1.1"]),
            demanding: TlsTerminator::with_client_auth(behind.addr().clone(), &issued, &authority),
            authority,
            files,
        }
    }

    fn client(&self) -> TlsClient {
        TlsClient::trusting(&self.authority).without_tickets()
    }
}

impl Fixture {
    /// The number of the cipher suite, if this client gets a successful response.
    fn serves(&self, client: &TlsClient) -> Option<u16> {
        let stream = Stream::connect(&self.proxy.web().into(), WAIT_TIMEOUT).ok()?;
        let mut stream = client.connect(stream, "a.test").ok()?;
        let mut begun = [0; 12];
        // Where clients are verified, the host must be that of the handshake.
        stream
            .write_all(b"GET / HTTP/1.1\r\nhost: a.test\r\n\r\n")
            .and_then(|()| stream.read_exact(&mut begun))
            .ok()?;
        let suite = stream.conn.negotiated_cipher_suite()?.suite();
        (begun == *b"HTTP/1.1 200").then_some(u16::from(suite))
    }
}

impl Backends {
    pub(super) fn tls_of_listener(&self, key: &str) -> Option<KeyCase> {
        let web = |keys: &str| {
            self.base().listener(self.tls.files.expand(&format!("tls = {{ {keys} }}")))
        };
        let own = "certificates = [{ cert = '{dir}/own/one.pem', key = '{dir}/own/one.key' }]";
        let with = |more: &str| web(&format!("{own}, {more}"));
        let stranger = web(&format!("certificates = '{CERTIFICATE}'"));
        let ours = "client_ca = '{dir}/ca.crt'";
        let other_ca = format!("client_ca = '{CERTIFICATES}/ca.crt'");
        let anonymous = self.tls.client();
        let known = self.tls.authority.issue(&["client.test"]);
        let known = anonymous.clone().with_certificate(&known);
        let served = |client: TlsClient| move |world: &Fixture| world.serves(&client).is_some();
        Some(match key {
            "tls.certificates" => self.observable(stranger, |world| world.get("/").status == 307),
            "tls.certificates.cert" | "tls.certificates.key" => {
                from(stranger, web(own), served(anonymous))
            }
            "tls.certificates.directory" => {
                from(stranger, web("certificates = { directory = '{dir}/own' }"), served(anonymous))
            }
            "tls.alpn" => {
                let client = anonymous.with_alpn("h2");
                from(with("alpn = ['http/1.1']"), with("alpn = ['h2', 'http/1.1']"), move |world| {
                    let stream = Stream::connect(&world.proxy.web().into(), WAIT_TIMEOUT).unwrap();
                    client
                        .connect(stream, "a.test")
                        .is_ok_and(|stream| stream.conn.alpn_protocol().is_some())
                })
            }
            "tls.ciphers" => {
                let [before, after] = ["TLS_AES_256_GCM_SHA384", "TLS_AES_128_GCM_SHA256"]
                    .map(|cipher| with(&format!("ciphers = ['{cipher}']")));
                from(before, after, move |world| world.serves(&anonymous) == Some(0x1301))
            }
            "tls.client_ca" => from(with(&other_ca), with(ours), served(known)),
            "tls.client_certificate" => from(
                with(ours),
                with(&format!("{ours}, client_certificate = 'optional'")),
                served(anonymous),
            ),
            "tls.forward_client_cert" => from(
                with(ours),
                with(&format!("{ours}, forward_client_cert = true")),
                move |world| {
                    world.serves(&known).is_some()
                        && world.received_request(|request| request.header("client-cert").is_some())
                },
            ),
            "tls.timeout" => from(web(own), with(&format!("timeout = {SHORT_TIMEOUT}")), |world| {
                ends_soon(Client::connect(world.proxy.web()))
            }),
            "tls.client_crl" => {
                self.reported(with(&format!("{other_ca}, client_crl = '{CERTIFICATES}/../ca.crl'")))
            }
            "tls.separate_hosts" => {
                from(web(own), with("separate_hosts = ['*', 'b.test']"), move |world| {
                    let stream = Stream::connect(&world.proxy.web().into(), WAIT_TIMEOUT).unwrap();
                    let mut stream = anonymous.connect(stream, "a.test").unwrap();
                    stream.write_all(b"GET / HTTP/1.1\r\nhost: b.test\r\n\r\n").unwrap();
                    evenkeel_testkit::read_response(&mut stream, "GET").unwrap().status == 421
                })
            }
            "tls.reject_unknown_names" => {
                from(web(own), with("reject_unknown_names = true"), move |world| {
                    let stream = Stream::connect(&world.proxy.web().into(), WAIT_TIMEOUT).unwrap();
                    anonymous.connect(stream, "127.0.0.1").is_err()
                })
            }
            // `http::http3` shows their effects.
            "http3" | "http3.advertise" | "http3.retry" => {
                let value = match key {
                    "http3.advertise" => "7",
                    "http3.retry" => "'always'",
                    _ => "true",
                };
                let before = web(own).bind([crate::udp::helpers::non_ephemeral_address()]);
                let after = before.clone().listener(format!("{key} = {value}"));
                KeyCase { before, ..self.reported(after) }
            }
            "tls.max_handshakes" => self.reported(with("max_handshakes = 9")),
            "tls.min_version" => self.reported(with("min_version = '1.3'")),
            _ => return None,
        })
    }

    pub(super) fn tls_of_pool(&self, key: &str) -> Option<KeyCase> {
        let ours = "ca = '{dir}/ca.crt'";
        let others = format!("ca = '{CERTIFICATES}/ca.crt'");
        let lines = |keys: [&str; 2]| {
            keys.map(|keys| self.tls.files.expand(&format!("tls = {{ {keys} }}")))
        };
        let served = |front: &TlsTerminator, keys: [&str; 2]| {
            self.in_own_pool(key, &[front], lines(keys), |world, _| world.get("/r").status == 200)
        };
        let TlsFixture { front, demanding, .. } = &self.tls;
        Some(match key {
            "tls.verify" => served(front, [&others, "verify = false"]),
            "tls.ca" => served(front, [&others, ours]),
            "tls.server_name" => {
                let [wrong, right] =
                    ["b.test", "a.test"].map(|name| format!("{ours}, server_name = '{name}'"));
                served(front, [&wrong, &right])
            }
            // The certificate is not for the host of the request.
            "tls.server_name_from_host" => {
                served(front, [&format!("{ours}, server_name_from_host = true"), ours])
            }
            "tls.certificate" | "tls.key" => {
                let own = "certificate = '{dir}/own/one.pem', key = '{dir}/own/one.key'";
                served(demanding, [ours, &format!("{ours}, {own}")])
            }
            "tls.alpn" => {
                let [wrong, right] =
                    ["other", "http/1.1"].map(|name| format!("{ours}, alpn = '{name}'"));
                served(front, [&wrong, &right])
            }
            "tls.min_version" => {
                self.reported(self.base().pool("tls = { verify = false, min_version = '1.3' }"))
            }
            _ => return None,
        })
    }
}
