//! Certificates for tests, and TLS in front of origins.

use std::fmt;
use std::fs;
use std::io::{self, ErrorKind, Read, Write};
use std::net::Shutdown;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread;

use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, CertifiedIssuer, DnType,
    IsCa, KeyIdMethod, KeyPair, KeyUsagePurpose, PKCS_ECDSA_P256_SHA256, PKCS_RSA_SHA256,
    RevokedCertParams, SerialNumber, date_time_ymd,
};
use rustls::crypto::aws_lc_rs;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::{ServerConnection, WebPkiClientVerifier};
use rustls::{HandshakeKind, RootCertStore, ServerConfig};

use crate::http::server::ScriptedServer;
use crate::net::stream::{Addr, Stream};
use crate::wait::WAIT_TIMEOUT;

/// A certificate authority.
pub struct TestCa(CertifiedIssuer<'static, KeyPair>);

/// A certificate and its key, in PEM form.
#[derive(Debug, Clone)]
pub struct IssuedCert {
    /// The certificate.
    pub cert: String,
    /// Its private key.
    pub key: String,
}

fn params(name: &str, hosts: &[&str]) -> CertificateParams {
    let hosts: Vec<String> = hosts.iter().map(|host| (*host).to_owned()).collect();
    let mut params = CertificateParams::new(hosts).unwrap();
    params.distinguished_name = rcgen::DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    params
}

impl fmt::Debug for TestCa {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("TestCa")
    }
}

impl TestCa {
    /// Creates a self-signed certificate authority with this name.
    pub fn new(name: &str) -> Self {
        Self::with(name, |_| {})
    }

    /// Like `new`, with modified parameters.
    pub fn with(name: &str, change: impl FnOnce(&mut CertificateParams)) -> Self {
        let mut params = params(name, &[]);
        change(&mut params);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        Self(CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap())
    }

    /// Its own certificate.
    pub fn pem(&self) -> String {
        self.0.pem()
    }

    /// A certificate for these hosts.
    pub fn issue(&self, hosts: &[&str]) -> IssuedCert {
        self.issue_with(hosts, |_| {})
    }

    /// A certificate with changed parameters.
    pub fn issue_with(
        &self,
        hosts: &[&str],
        change: impl FnOnce(&mut CertificateParams),
    ) -> IssuedCert {
        self.sign(hosts, &KeyPair::generate().unwrap(), change)
    }

    /// A certificate with a P-256 key, as most sites have. Others have rcgen's default curve.
    pub fn issue_p256(&self, hosts: &[&str]) -> IssuedCert {
        self.sign(hosts, &KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).unwrap(), |_| {})
    }

    /// A certificate with an RSA key, which makes handshakes more expensive for the server.
    pub fn issue_rsa(&self, hosts: &[&str]) -> IssuedCert {
        self.sign(hosts, &KeyPair::generate_for(&PKCS_RSA_SHA256).unwrap(), |_| {})
    }

    /// A certificate in PEM form for a key that the test does not have.
    pub fn certify(&self, params: &CertificateParams, key: &impl rcgen::PublicKeyData) -> String {
        params.signed_by(key, &self.0).unwrap().pem()
    }

    fn sign(
        &self,
        hosts: &[&str],
        key: &KeyPair,
        change: impl FnOnce(&mut CertificateParams),
    ) -> IssuedCert {
        let mut params = params("issued", hosts);
        change(&mut params);
        IssuedCert { cert: params.signed_by(key, &self.0).unwrap().pem(), key: key.serialize_pem() }
    }

    /// A certificate revocation list (CRL) with these serial numbers.
    pub fn revoke(&self, serials: &[u64]) -> String {
        let revoked = |serial: &u64| RevokedCertParams {
            serial_number: SerialNumber::from(*serial),
            revocation_time: date_time_ymd(2020, 1, 1),
            reason_code: None,
            invalidity_date: None,
        };
        let list = CertificateRevocationListParams {
            this_update: date_time_ymd(2020, 1, 1),
            next_update: date_time_ymd(2120, 1, 1),
            crl_number: SerialNumber::from(serials.len() as u64 + 1),
            issuing_distribution_point: None,
            revoked_certs: serials.iter().map(revoked).collect(),
            key_identifier_method: KeyIdMethod::Sha256,
        };
        list.signed_by(&self.0).unwrap().pem().unwrap()
    }

    pub(crate) fn der(&self) -> &CertificateDer<'static> {
        self.0.der()
    }
}

impl IssuedCert {
    /// A self-signed certificate like those of `openssl req -x509`, which are marked as
    /// authorities.
    pub fn self_signed(hosts: &[&str]) -> Self {
        let mut params = params("itself", hosts);
        let key = KeyPair::generate().unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        Self { cert: params.self_signed(&key).unwrap().pem(), key: key.serialize_pem() }
    }

    /// Writes them into two files, `NAME.pem` and `NAME.key`.
    pub fn write_separately(&self, dir: &Path, name: &str) {
        fs::write(dir.join(format!("{name}.key")), &self.key).unwrap();
        fs::write(dir.join(format!("{name}.pem")), &self.cert).unwrap();
    }

    /// Writes both into one file.
    pub fn write(&self, path: &Path) {
        // Replaced atomically, so that readers see either the old file or the new one.
        let beside = path.with_extension("new");
        fs::write(&beside, format!("{}{}", self.cert, self.key)).unwrap();
        fs::rename(beside, path).unwrap();
    }
}

/// Terminates TLS in front of an origin without it. Displayed as a target for a configuration.
#[derive(Debug)]
pub struct TlsTerminator {
    server: ScriptedServer,
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    config: Mutex<Arc<ServerConfig>>,
    handshakes: Mutex<Vec<HandshakeInfo>>,
    omits_close_notify: AtomicBool,
}

/// A completed handshake.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HandshakeInfo {
    /// The requested host name.
    pub server_name: Option<String>,
    /// An earlier session was resumed.
    pub is_resumed: bool,
    /// The client presented a certificate.
    pub has_client_cert: bool,
    /// The protocol negotiated with ALPN.
    pub protocol: Option<String>,
}

impl TlsTerminator {
    /// Starts terminating TLS in front of this server, with this certificate.
    pub fn start(origin_addr: impl Into<Addr>, issued: &IssuedCert) -> Self {
        Self::with(origin_addr, config(issued, None))
    }

    /// Like `TlsTerminator::start`, but requires client certificates issued by this authority.
    pub fn with_client_auth(
        origin_addr: impl Into<Addr>,
        issued: &IssuedCert,
        authority: &TestCa,
    ) -> Self {
        Self::with(origin_addr, config(issued, Some(authority)))
    }

    /// Like `TlsTerminator::start`, but offers these protocols (ALPN), best first.
    pub fn with_alpn(
        origin_addr: impl Into<Addr>,
        issued: &IssuedCert,
        protocols: &[&str],
    ) -> Self {
        let mut config = config(issued, None);
        config.alpn_protocols = protocols.iter().map(|name| name.as_bytes().to_vec()).collect();
        Self::with(origin_addr, config)
    }

    fn with(origin_addr: impl Into<Addr>, config: ServerConfig) -> Self {
        let origin_addr = origin_addr.into();
        let shared = Arc::new(Shared {
            config: Mutex::new(Arc::new(config)),
            handshakes: Mutex::default(),
            omits_close_notify: AtomicBool::new(false),
        });
        let its = Arc::clone(&shared);
        // Clients may disconnect; whether that matters is up to the test.
        let server =
            ScriptedServer::start(move |call| drop(serve(call.stream, &origin_addr, &its)));
        Self { server, shared }
    }

    /// Changes the certificate from the next connection on.
    pub fn set_certificate(&self, issued: &IssuedCert) {
        *self.shared.config.lock().unwrap() = Arc::new(config(issued, None));
    }

    /// Closes without close_notify from the next connection on.
    pub fn omit_close_notify(&self) {
        self.shared.omits_close_notify.store(true, Ordering::SeqCst);
    }

    /// The handshakes so far.
    pub fn handshakes(&self) -> Vec<HandshakeInfo> {
        self.shared.handshakes.lock().unwrap().clone()
    }

    /// Where it listens.
    pub fn addr(&self) -> &Addr {
        self.server.addr()
    }
}

impl fmt::Display for TlsTerminator {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.server.fmt(f)
    }
}

fn config(issued: &IssuedCert, authority: Option<&TestCa>) -> ServerConfig {
    let provider = Arc::new(aws_lc_rs::default_provider());
    let builder = ServerConfig::builder_with_provider(Arc::clone(&provider));
    let builder = builder.with_safe_default_protocol_versions().unwrap();
    let builder = match authority {
        None => builder.with_no_client_auth(),
        Some(authority) => {
            let mut roots = RootCertStore::empty();
            roots.add(authority.der().clone()).unwrap();
            let verifier = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider);
            builder.with_client_cert_verifier(verifier.build().unwrap())
        }
    };
    let cert = CertificateDer::from_pem_slice(issued.cert.as_bytes()).unwrap();
    let key = PrivateKeyDer::from_pem_slice(issued.key.as_bytes()).unwrap();
    let mut config = builder.with_single_cert(vec![cert], key).unwrap();
    config.alpn_protocols = vec![b"http/1.1".to_vec(), b"echo".to_vec()];
    config
}

/// A client's TLS session.
struct Session {
    tls: ServerConnection,
    client: Stream,
}

impl Session {
    fn flush(&mut self) -> io::Result<()> {
        while self.tls.wants_write() {
            self.tls.write_tls(&mut self.client)?;
        }
        Ok(())
    }

    /// Processes received bytes. Returns the decrypted data, and whether the client has ended.
    fn receive(&mut self, mut received: &[u8]) -> io::Result<(Vec<u8>, bool)> {
        let mut plaintext = Vec::new();
        while !received.is_empty() {
            self.tls.read_tls(&mut received)?;
            let taken = self.tls.process_new_packets();
            // Send the alert before giving up.
            self.flush()?;
            taken.map_err(|error| io::Error::new(ErrorKind::InvalidData, error))?;
            match self.tls.reader().read_to_end(&mut plaintext) {
                Ok(_) => return Ok((plaintext, true)),
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                Err(error) => return Err(error),
            }
        }
        Ok((plaintext, false))
    }
}

fn serve(mut client: Stream, origin_addr: &Addr, shared: &Shared) -> io::Result<()> {
    let config = Arc::clone(&shared.config.lock().unwrap());
    let mut tls = ServerConnection::new(config).map_err(io::Error::other)?;
    tls.set_buffer_limit(None);
    let mut session = Session { tls, client: client.try_clone()? };
    let mut piece = [0; 16 * 1024];
    let mut plaintext = (Vec::new(), false);
    while session.tls.is_handshaking() {
        match client.read(&mut piece)? {
            0 => return Ok(()),
            n => plaintext = session.receive(&piece[..n])?,
        }
    }
    shared.handshakes.lock().unwrap().push(HandshakeInfo {
        server_name: session.tls.server_name().map(str::to_owned),
        is_resumed: session.tls.handshake_kind() == Some(HandshakeKind::Resumed),
        has_client_cert: session.tls.peer_certificates().is_some(),
        protocol: session
            .tls
            .alpn_protocol()
            .map(|name| String::from_utf8_lossy(name).into_owned()),
    });
    let mut origin = Stream::connect(origin_addr, WAIT_TIMEOUT)?;
    let from_origin = origin.try_clone()?;
    let session = Mutex::new(session);
    thread::scope(|scope| {
        let back = scope.spawn(|| {
            let to_client = relay_to_client(from_origin, &session, shared);
            if to_client.is_err() {
                // Cut off without a TLS close, so that this does not look like a normal end.
                lock(&session).client.shutdown(Shutdown::Both);
            }
            to_client
        });
        let to_origin = (|| loop {
            origin.write_all(&plaintext.0)?;
            if plaintext.1 {
                origin.shutdown(Shutdown::Write);
                return Ok(());
            }
            match client.read(&mut piece)? {
                0 => return Err(ErrorKind::UnexpectedEof.into()),
                n => plaintext = lock(&session).receive(&piece[..n])?,
            }
        })();
        if to_origin.is_err() {
            origin.shutdown(Shutdown::Both);
        }
        back.join().unwrap().and(to_origin)
    })
}

/// Relays the origin's data and EOF to the client.
fn relay_to_client(
    mut origin: Stream,
    session: &Mutex<Session>,
    shared: &Shared,
) -> io::Result<()> {
    let mut piece = [0; 16 * 1024];
    loop {
        let n = origin.read(&mut piece)?;
        let mut session = lock(session);
        if n == 0 {
            if !shared.omits_close_notify.load(Ordering::SeqCst) {
                session.tls.send_close_notify();
            }
            session.flush()?;
            session.client.shutdown(Shutdown::Write);
            return Ok(());
        }
        session.tls.writer().write_all(&piece[..n])?;
        session.flush()?;
    }
}

fn lock(session: &Mutex<Session>) -> MutexGuard<'_, Session> {
    session.lock().unwrap()
}
