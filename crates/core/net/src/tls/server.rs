//! The server side of TLS: a listener's settings, and the handshake.

use std::fmt;
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use evenkeel_proxy_protocol::{ProxyHeaderParse, read_proxy_header};
use evenkeel_tls::{
    Certificate, CertificateResolver, HelloRetry, RetryInput, SniPort, describe_client_error,
    fallback_server_provider, hide_sni_port, is_partial_hello, lacks_common_group, server_provider,
};
use evenkeel_types::Reason;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::UnixTime;
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{
    ClientHello, NoServerSessionStorage, ResolvesServerCert, ResolvesServerCertUsingSni,
};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{AlertDescription, Error, PeerMisbehaved, ServerConfig, ServerConnection};

use crate::buffer::io_buffer::{Buffer, BufferPool};
use crate::stream::byte_stream::Stream;
use crate::tls::handshake_limiter::{HandshakeLimiter, HandshakePermit};
use crate::tls::session::TlsSession;
use crate::tls::tickets::SessionTickets;

/// A listener's TLS settings, including client authentication.
#[derive(Debug)]
pub struct TlsServerConfig<'o> {
    /// The listener's name; tickets are valid only for this listener.
    pub listener: &'o str,
    /// Chooses a certificate for each client.
    pub certificates: Arc<CertificateResolver>,
    /// Reject clients that request no name of a certificate.
    pub reject_unknown_names: bool,
    /// Also allow TLS 1.2.
    pub allow_tls12: bool,
    /// The allowed cipher suites, by number; empty: all that are safe.
    pub ciphers: &'o [u16],
    /// The supported protocols by their ALPN names, best first.
    pub protocols: &'o [&'o str],
    /// The verifier of client certificates, if they are requested, and a text that identifies its
    /// requirements.
    pub client_auth: Option<(Arc<dyn ClientCertVerifier>, String)>,
    /// Maximum number of concurrent handshakes per worker.
    pub max_handshakes: u32,
}

/// The server's side of a listener's handshakes.
#[derive(Clone)]
pub struct TlsServer {
    pub(crate) config: Arc<ServerConfig>,
    /// For clients without a common key exchange group, or with a port in the server name.
    fallback: Arc<ServerConfig>,
    reject_unknown_names: bool,
    max_handshakes: u32,
}

impl fmt::Debug for TlsServer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("TlsServer")
    }
}

impl TlsServer {
    /// Builds the server from these settings.
    ///
    /// # Errors
    /// If the system provides no random numbers, or no cipher suite is left.
    pub fn new(settings: TlsServerConfig<'_>, tickets: &SessionTickets) -> Result<Self, Error> {
        let versions: &[_] = if settings.allow_tls12 {
            &[&rustls::version::TLS13, &rustls::version::TLS12]
        } else {
            &[&rustls::version::TLS13]
        };
        let (verifier, requirements) = settings.client_auth.unzip();
        let ticketer = tickets.for_listener(settings.listener, &requirements.unwrap_or_default());
        let build = |mut provider: CryptoProvider| {
            if !settings.ciphers.is_empty() {
                provider
                    .cipher_suites
                    .retain(|suite| settings.ciphers.contains(&u16::from(suite.suite())));
            }
            let builder = ServerConfig::builder_with_provider(Arc::new(provider))
                .with_protocol_versions(versions)?;
            let builder = match &verifier {
                Some(verifier) => builder.with_client_cert_verifier(Arc::clone(verifier)),
                None => builder.with_no_client_auth(),
            };
            let resolver = ClockedResolver {
                certificates: Arc::clone(&settings.certificates),
                reject_unknown_names: settings.reject_unknown_names,
            };
            let mut config = builder.with_cert_resolver(Arc::new(resolver));
            config.alpn_protocols =
                settings.protocols.iter().map(|name| name.as_bytes().to_vec()).collect();
            config.ticketer = Arc::clone(&ticketer);
            // Tickets hold the whole session state, so any worker can resume any session.
            config.session_storage = Arc::new(NoServerSessionStorage {});
            Ok::<_, Error>(Arc::new(config))
        };
        Ok(Self {
            config: build(server_provider())?,
            fallback: build(fallback_server_provider())?,
            reject_unknown_names: settings.reject_unknown_names,
            max_handshakes: settings.max_handshakes,
        })
    }
}

/// The ALPN name of the challenge TLS-ALPN-01 (RFC 8737).
pub const ACME_TLS_PROTOCOL: &str = "acme-tls/1";

/// What happens to a connection after its ClientHello. The default is the listener's handshake.
#[derive(Debug, Default)]
pub struct HelloChoice {
    /// Replaces the listener's settings.
    pub server: Option<TlsServer>,
    /// Replaces the choice among its certificates.
    pub certificate: Option<CertificateChoice>,
    /// Leave the handshake to a target.
    pub is_passthrough: bool,
}

/// Replaces the choice among a listener's own certificates, for one handshake.
#[derive(Debug)]
pub enum CertificateChoice {
    /// Present this certificate.
    Certificate(Arc<Certificate>),
    /// Answer a TLS-ALPN-01 challenge with this certificate, and end the connection.
    Challenge(Arc<Certificate>),
    /// Send an alert.
    Reject(Reason),
}

impl CertificateChoice {
    fn apply(&self, listener: &ServerConfig) -> Result<ServerConfig, Error> {
        let single =
            |one: &Certificate| Arc::new(SingleCertAndKey::from(Arc::clone(one.certified_key())));
        let mut config = listener.clone();
        match self {
            Self::Certificate(certificate) => config.cert_resolver = single(certificate),
            Self::Reject(_) => config.cert_resolver = Arc::new(ResolvesServerCertUsingSni::new()),
            // A CA has no client certificate, so it must not get a ticket for the listener.
            Self::Challenge(certificate) => {
                config = ServerConfig::builder_with_provider(Arc::new(fallback_server_provider()))
                    .with_safe_default_protocol_versions()?
                    .with_no_client_auth()
                    .with_cert_resolver(single(certificate));
                config.alpn_protocols = vec![ACME_TLS_PROTOCOL.into()];
                config.session_storage = Arc::new(NoServerSessionStorage {});
            }
        }
        Ok(config)
    }
}

/// Gives a resolver the time of each handshake.
#[derive(Debug)]
struct ClockedResolver {
    certificates: Arc<CertificateResolver>,
    reject_unknown_names: bool,
}

impl ResolvesServerCert for ClockedResolver {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        if self.reject_unknown_names && !self.certificates.covers(hello.server_name()?) {
            return None;
        }
        self.certificates
            .resolve(&hello, i64::try_from(UnixTime::now().as_secs()).unwrap_or(i64::MAX))
    }
}

/// Why a TLS connection could not be accepted.
#[derive(Debug)]
pub enum TlsAcceptError {
    /// The client speaks plain HTTP. The buffer has the bytes already read.
    PlainHttp(Stream, Buffer),
    /// The caller has chosen to pass the connection through. The buffer has the bytes already read.
    Passthrough(Stream, Buffer),
    /// The handshake failed.
    Failed {
        /// The reason to report.
        reason: Reason,
        /// The host name that the client requested (SNI), if it got that far.
        server_name: Option<String>,
        /// What is wrong with the client's certificate.
        detail: Option<String>,
    },
    /// The client was a CA, and has got the response to its challenge.
    ChallengeAnswered,
    /// Any other reason.
    Other(Reason),
}

impl From<Reason> for TlsAcceptError {
    fn from(reason: Reason) -> Self {
        Self::Other(reason)
    }
}

/// Performs the handshake with a client. There is no timeout; the caller must set one.
/// `on_client_hello` gets the records with the ClientHello, as the client sent them, and may choose
/// the certificate; while it waits, the handshake can be evicted like a slow client's.
/// `on_cpu_time` is called with the CPU time of each step.
///
/// # Errors
/// See [`TlsAcceptError`].
pub async fn accept_tls(
    stream: Stream,
    server: &TlsServer,
    buffers: &BufferPool,
    handshakes: &HandshakeLimiter,
    on_client_hello: impl AsyncFnOnce(&[u8], &Stream) -> HelloChoice,
    on_cpu_time: impl Fn(Duration),
) -> Result<Stream, TlsAcceptError> {
    let permit = handshakes.acquire(server.max_handshakes).ok_or(Reason::HandshakeFlood)?;
    let mut first = buffers.buffer();
    match permit.wait(|cx| stream.poll_read(cx, &mut first)).await.ok_or(Reason::HandshakeFlood)? {
        Ok(0) | Err(_) => return Err(Reason::ClientClosed.into()),
        Ok(_) => {}
    }
    if matches!(read_proxy_header(first.filled()), Ok(ProxyHeaderParse::Header(..)) | Err(_)) {
        return Err(Reason::ProxyNotExpected.into());
    }
    // TLS starts with a handshake record (0x16), HTTP with a letter of the method.
    if first.filled().first().is_some_and(u8::is_ascii_uppercase) {
        return Err(TlsAcceptError::PlainHttp(stream, first));
    }
    while is_partial_hello(first.filled()) && !first.is_full() {
        let more = permit
            .wait(|cx| stream.poll_read(cx, &mut first))
            .await
            .ok_or(Reason::HandshakeFlood)?;
        if !more.is_ok_and(|more| more > 0) {
            return Err(Reason::ClientClosed.into());
        }
    }
    let HelloChoice { server: own_server, certificate: choice, is_passthrough } = {
        let mut choosing = pin!(on_client_hello(first.filled(), &stream));
        permit.wait(|cx| choosing.as_mut().poll(cx)).await.ok_or(Reason::HandshakeFlood)?
    };
    if is_passthrough {
        return Err(TlsAcceptError::Passthrough(stream, first));
    }

    let server = own_server.as_ref().unwrap_or(server);
    let has_port = match hide_sni_port(first.filled_mut()) {
        SniPort::AlreadyHidden => return Err(Reason::TlsFailed.into()),
        port => port == SniPort::Hidden,
    };
    let is_unusual = has_port || lacks_common_group(first.filled());
    let retry =
        is_unusual.then(|| HelloRetry::new(first.filled()).ok_or(Reason::TlsFailed)).transpose()?;
    let config = if is_unusual { &server.fallback } else { &server.config };
    let session = match &choice {
        Some(choice) => choice.apply(config).and_then(|own| ServerConnection::new(Arc::new(own))),
        None => ServerConnection::new(Arc::clone(config)),
    };
    let session = session.map_err(|error| reason_of(&error))?;
    let transport = stream.into_transport().map_err(|_| Reason::TlsFailed)?;
    let session = TlsSession::new(transport, session.into(), first);
    match drive_handshake(&session, &permit, handshakes, retry, on_cpu_time).await {
        Some(Ok(())) if matches!(choice, Some(CertificateChoice::Challenge(_))) => {
            Err(TlsAcceptError::ChallengeAnswered)
        }
        Some(Ok(())) => Ok(Stream::from_tls(session)),
        Some(Err(error)) => {
            let Some(error) = error.get_ref().and_then(|detail| detail.downcast_ref::<Error>())
            else {
                return Err(Reason::ClientClosed.into());
            };
            let server_name = session.server_name();
            let detail = describe_client_error(error);
            let reason = match error {
                // rustls has no variant for a resolver that returns no certificate.
                Error::General(_) if let Some(CertificateChoice::Reject(reason)) = choice => reason,
                Error::General(_) if server.reject_unknown_names => Reason::UnknownServerName,
                _ => reason_of(error),
            };
            Err(TlsAcceptError::Failed { reason, server_name, detail })
        }
        None => Err(Reason::HandshakeFlood.into()),
    }
}

/// `None` if this handshake was evicted to admit another. With `retry`, rustls gets the hellos one
/// at a time, after they were inspected.
async fn drive_handshake(
    session: &TlsSession,
    permit: &HandshakePermit<'_>,
    handshakes: &HandshakeLimiter,
    mut retry: Option<HelloRetry>,
    on_cpu_time: impl Fn(Duration),
) -> Option<io::Result<()>> {
    let mut first_hello_bytes = retry.as_ref().map(HelloRetry::hello_bytes);
    while session.is_handshaking() {
        let mut length = first_hello_bytes.take();
        if let Some(first) = retry.as_ref().filter(|_| session.has_requested_retry()) {
            match permit.wait(|cx| session.poll_retry_input(cx, first)).await? {
                Ok(RetryInput::Other(bytes)) => length = Some(bytes),
                Ok(RetryInput::Hello(bytes)) => {
                    length = Some(bytes);
                    retry = None;
                }
                Ok(RetryInput::Partial | RetryInput::Invalid) => {
                    let error = Error::from(PeerMisbehaved::ServerNameDifferedOnRetry);
                    return Some(Err(io::Error::new(io::ErrorKind::InvalidData, error)));
                }
                Err(error) => return Some(Err(error)),
            }
        } else if let Err(error) = permit.wait(|cx| session.poll_input(cx)).await? {
            return Some(Err(error));
        }
        let compute = || {
            let started_at = Instant::now();
            let taken = match length {
                Some(length) => session.process_prefix(length),
                None => session.process_input(),
            };
            on_cpu_time(started_at.elapsed());
            taken
        };
        let taken = handshakes.work_limiter.run(compute).await;
        if taken.is_err() {
            return Some(taken);
        }
    }
    permit.wait(|cx| session.poll_handshake(cx)).await
}

fn reason_of(error: &Error) -> Reason {
    use AlertDescription as Alert;
    match error {
        Error::NoCertificatesPresented => Reason::ClientCertificateMissing,
        Error::InvalidCertificate(_) | Error::InvalidCertRevocationList(_) => {
            Reason::ClientCertificateRefused
        }
        Error::AlertReceived(
            Alert::BadCertificate
            | Alert::UnsupportedCertificate
            | Alert::CertificateRevoked
            | Alert::CertificateExpired
            | Alert::CertificateUnknown
            | Alert::UnknownCA,
        ) => Reason::CertificateRejected,
        _ => Reason::TlsFailed,
    }
}

#[cfg(test)]
pub(crate) mod tests;
