//! The TLS configuration and the transport parameters of an endpoint. Every limit is set here,
//! because several defaults of the library are unlimited.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use evenkeel_tls::Certificate;
use quinn_proto::crypto::rustls::QuicServerConfig;
use quinn_proto::{ServerConfig, TransportConfig};
use rustls::crypto::aws_lc_rs::cipher_suite::TLS13_AES_128_GCM_SHA256;
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;

use super::congestion::HyStartFactory;
use crate::TlsServer;

/// What a client may send on all streams together, until the window is raised.
pub const INITIAL_RECEIVE_WINDOW: u32 = 256 << 10;
/// What a client may send on one stream before it is read, with [`StreamWindow::Small`].
pub const STREAM_RECEIVE_WINDOW: u32 = 1 << 20;
/// The most data that is kept until it is acknowledged, unless the window is raised.
pub const INITIAL_SEND_WINDOW: u32 = 2_560 << 10;
/// HTTP/3 needs three, and clients add some of reserved types.
const MAX_UNIDIRECTIONAL_STREAMS: u32 = 16;
/// Attempts that wait for a decision, and the further packets that are kept for one and for all.
const MAX_INCOMING: usize = 256;
const INCOMING_BYTES: u64 = 16 << 10;
const ALL_INCOMING_BYTES: u64 = 2 << 20;
/// A ClientHello or a client's certificates.
const MAX_HANDSHAKE_BYTES: usize = 32 << 10;

/// Chooses a certificate for a server name before the listener's own ones. It cannot wait.
pub type CertificateOverride = Arc<dyn Fn(Option<&str>) -> Option<Arc<Certificate>> + Send + Sync>;

/// What a client may send on one stream before it is read. It cannot change during a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StreamWindow {
    /// 1 MiB.
    Small,
    /// 2 MiB, which fills 100 Mbit/s at a round trip of 150 ms.
    Large,
}

impl StreamWindow {
    /// The size of the window.
    pub const fn bytes(self) -> u32 {
        match self {
            Self::Small => STREAM_RECEIVE_WINDOW,
            Self::Large => 2 * STREAM_RECEIVE_WINDOW,
        }
    }
}

/// A listener's configuration for each [`StreamWindow`].
pub(super) struct ServerConfigs {
    small: Arc<ServerConfig>,
    large: Arc<ServerConfig>,
}

impl ServerConfigs {
    pub(super) fn with(&self, window: StreamWindow) -> Arc<ServerConfig> {
        match window {
            StreamWindow::Small => Arc::clone(&self.small),
            StreamWindow::Large => Arc::clone(&self.large),
        }
    }
}

/// A listener's settings.
pub struct QuicSettings<'s> {
    /// Its certificates, client authentication and tickets.
    pub tls: &'s TlsServer,
    /// The only protocol, by its ALPN name.
    pub protocol: &'s str,
    /// See [`CertificateOverride`].
    pub certificates: CertificateOverride,
    /// The most concurrent bidirectional streams of a client.
    pub max_streams: u16,
    /// The longest time without a packet; a client may ask for less.
    pub idle_timeout: Duration,
}

impl fmt::Debug for QuicSettings<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("QuicSettings").field("protocol", &self.protocol).finish_non_exhaustive()
    }
}

impl QuicSettings<'_> {
    /// Keeps the key of `previous`, so that a reload invalidates no Retry token.
    pub(super) fn build(self, previous: Option<&ServerConfigs>) -> Option<ServerConfigs> {
        let mut tls = (*self.tls.config).clone();
        tls.alpn_protocols = vec![self.protocol.into()];
        let first = Arc::clone(&self.certificates);
        tls.cert_resolver = Arc::new(Resolver { first, own: Arc::clone(&tls.cert_resolver) });

        // Initial packets use this suite, even if the listener does not allow it.
        let initial = TLS13_AES_128_GCM_SHA256.tls13()?.quic_suite()?;
        let crypto = Arc::new(QuicServerConfig::with_initial(Arc::new(tls), initial).ok()?);

        let mut config = match previous {
            Some(previous) => ServerConfig::clone(&previous.small),
            None => ServerConfig::with_crypto(Arc::clone(&crypto) as _),
        };
        config.crypto = crypto;
        config
            .max_incoming(MAX_INCOMING)
            .incoming_buffer_size(INCOMING_BYTES)
            .incoming_buffer_size_total(ALL_INCOMING_BYTES);

        let [small, large] = [StreamWindow::Small, StreamWindow::Large].map(|window| {
            config.transport_config(Arc::new(self.transport(window)));
            Arc::new(config.clone())
        });
        Some(ServerConfigs { small, large })
    }

    fn transport(&self, window: StreamWindow) -> TransportConfig {
        let mut transport = TransportConfig::default();
        transport
            .max_concurrent_bidi_streams(self.max_streams.into())
            .max_concurrent_uni_streams(MAX_UNIDIRECTIONAL_STREAMS.into())
            .max_idle_timeout(self.idle_timeout.try_into().ok())
            .receive_window(INITIAL_RECEIVE_WINDOW.into())
            .stream_receive_window(window.bytes().into())
            .send_window(INITIAL_SEND_WINDOW.into())
            .congestion_controller_factory(Arc::new(HyStartFactory::new()))
            .crypto_buffer_size(MAX_HANDSHAKE_BYTES)
            .datagram_receive_buffer_size(None);
        transport
    }
}

struct Resolver {
    first: CertificateOverride,
    own: Arc<dyn ResolvesServerCert>,
}

impl fmt::Debug for Resolver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.own.fmt(f)
    }
}

impl ResolvesServerCert for Resolver {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        match (self.first)(hello.server_name()) {
            Some(certificate) => Some(Arc::clone(certificate.certified_key())),
            None => self.own.resolve(hello),
        }
    }
}
