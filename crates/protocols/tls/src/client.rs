//! TLS to servers: which certificates we trust, and how we identify ourselves.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::net::Ipv4Addr;
use std::sync::Arc;

use rustls::ClientConfig;
use rustls::client::{Resumption, WebPkiServerVerifier};
use rustls::pki_types::ServerName;

use crate::certificate::{Certificate, CertificateLoadError};
use crate::client_certificate::ClientCertificate;
use crate::provider::PROVIDER;
use crate::trust_store::TrustStore;
use crate::verify::{ServerVerifier, Trust};

/// How many sessions to keep per server: as many as a burst of new connections may want to resume.
const MAX_CACHED_SESSIONS: usize = 8;

/// TLS settings for a group of servers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClientTlsConfig {
    /// The trusted authorities. With `None`, certificates are not verified.
    pub authorities: Option<Arc<TrustStore>>,
    /// Our certificate, for servers that request one.
    pub certificate: Option<Certificate>,
    /// Also allow TLS 1.2.
    pub allow_tls12: bool,
    /// The protocols to offer by ALPN, best first; empty: do not use ALPN.
    pub protocols: Vec<String>,
}

/// A TLS client for a group of servers.
#[derive(Debug, Clone)]
pub struct TlsClient {
    settings: ClientTlsConfig,
    /// The hash of the settings.
    digest: u64,
    /// The configuration without session resumption.
    config: Arc<ClientConfig>,
    verifier: Arc<ServerVerifier>,
    certificate: Option<Arc<ClientCertificate>>,
}

/// Equal if they behave the same towards every server.
impl PartialEq for TlsClient {
    fn eq(&self, other: &Self) -> bool {
        self.settings == other.settings
    }
}

impl Eq for TlsClient {}

impl TlsClient {
    /// # Errors
    /// If there are no trusted authorities.
    pub fn new(settings: ClientTlsConfig) -> Result<Self, CertificateLoadError> {
        let trust = match &settings.authorities {
            None => None,
            Some(authorities) => {
                let roots = Arc::clone(authorities.roots());
                let provider = Arc::clone(&PROVIDER);
                let chains = WebPkiServerVerifier::builder_with_provider(roots, provider).build();
                let chains = chains.map_err(|_| CertificateLoadError::NoCertificate)?;
                Some(Trust { authorities: Arc::clone(authorities), chains })
            }
        };
        let verifier = Arc::new(ServerVerifier::new(trust));
        let versions: &[_] = if settings.allow_tls12 {
            &[&rustls::version::TLS13, &rustls::version::TLS12]
        } else {
            &[&rustls::version::TLS13]
        };
        let builder = ClientConfig::builder_with_provider(Arc::clone(&PROVIDER));
        let builder =
            builder.with_protocol_versions(versions).map_err(|_| CertificateLoadError::BadKey)?;
        let builder = builder.dangerous().with_custom_certificate_verifier(verifier.clone());
        let certificate = settings.certificate.clone().map(ClientCertificate::new);
        let mut config = match &certificate {
            Some(own) => builder.with_client_cert_resolver(Arc::clone(own) as _),
            None => builder.with_no_client_auth(),
        };
        config.alpn_protocols =
            settings.protocols.iter().map(|name| name.as_bytes().to_vec()).collect();
        config.resumption = Resumption::disabled();
        Ok(Self {
            digest: digest(&settings),
            settings,
            config: Arc::new(config),
            verifier,
            certificate,
        })
    }

    /// The certificate that it presents. After a renewal, that differs from the one in its settings.
    pub fn certificate(&self) -> Option<&Arc<ClientCertificate>> {
        self.certificate.as_ref()
    }

    /// The settings it was made from.
    pub fn settings(&self) -> &ClientTlsConfig {
        &self.settings
    }

    /// The connector for the server with this name or address.
    pub fn connector(&self, name: &str) -> TlsConnector {
        // If it is neither, no server can match it.
        let name = server_name(name).unwrap_or(ServerName::IpAddress(Ipv4Addr::UNSPECIFIED.into()));
        let mut resuming = ClientConfig::clone(&self.config);
        resuming.resumption = Resumption::in_memory_sessions(MAX_CACHED_SESSIONS);
        let mut hasher = DefaultHasher::new();
        (self.digest, &name).hash(&mut hasher);
        TlsConnector {
            config: Arc::clone(&self.config),
            resuming: Arc::new(resuming),
            name,
            config_id: hasher.finish(),
        }
    }

    /// Like `connector` for one handshake, which succeeds even if the certificate is not trusted.
    /// The caller must check [`ServerVerifier::failure`] before it sends a secret.
    pub fn deferring(&self, connector: &TlsConnector) -> (TlsConnector, Arc<ServerVerifier>) {
        let verifier = Arc::new(self.verifier.deferring());
        let mut config = ClientConfig::clone(&self.config);
        config.dangerous().set_certificate_verifier(Arc::clone(&verifier) as _);
        let config = Arc::new(config);
        let deferring = TlsConnector {
            resuming: Arc::clone(&config),
            config,
            name: connector.name.clone(),
            config_id: connector.config_id,
        };
        (deferring, verifier)
    }
}

fn server_name(text: &str) -> Option<ServerName<'static>> {
    // A final dot is meant for resolvers; certificates do not have it.
    ServerName::try_from(text.strip_suffix('.').unwrap_or(text).to_owned()).ok()
}

/// Whether a certificate can contain this name: a host name or an address.
pub fn is_server_name(text: &str) -> bool {
    server_name(text).is_some()
}

/// The hasher has fixed keys, so that equal settings have equal hashes for the life of the process.
fn digest(settings: &ClientTlsConfig) -> u64 {
    let mut hasher = DefaultHasher::new();
    let authorities = settings.authorities.as_ref().map(|all| all.certificates());
    let certificate = settings.certificate.as_ref().map(|own| &own.key.cert);
    (authorities, certificate, settings.allow_tls12, &settings.protocols).hash(&mut hasher);
    hasher.finish()
}

/// The TLS connector for one server. It has its own session cache, since no other server would
/// recognise those sessions.
#[derive(Debug, Clone)]
pub struct TlsConnector {
    config: Arc<ClientConfig>,
    resuming: Arc<ClientConfig>,
    name: ServerName<'static>,
    config_id: u64,
}

impl TlsConnector {
    /// The same server under another name, if that is valid. Sessions are cached by name.
    pub fn with_name(&self, name: &str) -> Option<Self> {
        let name = server_name(name)?;
        let mut hasher = DefaultHasher::new();
        (self.config_id, &name).hash(&mut hasher);
        Some(Self {
            config: Arc::clone(&self.config),
            resuming: Arc::clone(&self.resuming),
            name,
            config_id: hasher.finish(),
        })
    }

    /// The same server, but offering only this protocol (ALPN).
    pub fn with_alpn(&self, protocol: &str) -> Self {
        let with_alpn = |config: &ClientConfig| {
            let mut config = config.clone();
            config.alpn_protocols = vec![protocol.as_bytes().to_vec()];
            Arc::new(config)
        };
        let mut hasher = DefaultHasher::new();
        (self.config_id, protocol).hash(&mut hasher);
        Self {
            config: with_alpn(&self.config),
            resuming: with_alpn(&self.resuming),
            name: self.name.clone(),
            config_id: hasher.finish(),
        }
    }

    /// The configuration for a new connection. With `full_handshake`, no session is resumed,
    /// because a server proves its identity only in a full handshake.
    pub fn config(&self, full_handshake: bool) -> &Arc<ClientConfig> {
        if full_handshake { &self.config } else { &self.resuming }
    }

    /// The name that its certificate must have.
    pub fn name(&self) -> &ServerName<'static> {
        &self.name
    }

    /// Identifies the settings under which a connection was made.
    pub fn config_id(&self) -> u64 {
        self.config_id
    }
}

#[cfg(test)]
mod tests;
