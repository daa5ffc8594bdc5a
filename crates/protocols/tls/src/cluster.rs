//! TLS between the nodes of a cluster, which share a secret or an authority.
//!
//! From a secret, each node derives the same Ed25519 key pair, and both sides of a TLS 1.3
//! handshake prove that they have it (raw public keys, RFC 7250). So there is no authority to run,
//! nothing that expires, and no protocol of our own.

use std::sync::Arc;
use std::time::Duration;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{
    AlwaysResolvesClientRawPublicKeys, ResolvesClientCert, Resumption,
    verify_server_cert_signed_by_trust_anchor, verify_server_name,
};
use rustls::crypto::{verify_tls13_signature, verify_tls13_signature_with_raw_key};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{AlwaysResolvesServerRawPublicKeys, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use rustls::version::TLS13;
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, DistinguishedName, Error, ServerConfig,
    SignatureScheme,
};
use x509_parser::parse_x509_certificate;

use crate::certificate::{Certificate, names};
use crate::client_certificate::ClientCertificate;
use crate::provider::PROVIDER;
use crate::token::hmac;
use crate::trust_store::TrustStore;
use crate::verify::describe_server_error;

/// What precedes the seed of an Ed25519 key in PKCS #8 (RFC 8410 §7).
const PKCS8_PREFIX: &[u8] = b"\x30\x2e\x02\x01\x00\x30\x05\x06\x03\x2b\x65\x70\x04\x22\x04\x20";

/// The TLS credentials with which a node proves that it belongs to the cluster, and verifies other
/// nodes.
#[derive(Debug, Clone)]
pub struct ClusterKeys {
    own: Arc<[CertificateDer<'static>]>,
    verifier: Arc<NodeVerifier>,
    /// What it presents, unless the keys are from a secret.
    pub certificate: Option<Arc<ClientCertificate>>,
    /// For connections that it opens.
    pub client: Arc<ClientConfig>,
    /// For connections that it accepts.
    pub server: Arc<ServerConfig>,
}

/// Why nodes cannot authenticate each other with a certificate.
#[derive(Debug, thiserror::Error)]
pub enum NodeCertificateError {
    /// The name that the nodes share is invalid.
    #[error("{0:?} is not a host name")]
    Name(String),
    /// The chain is empty.
    #[error("there is no certificate")]
    NoCertificate,
    /// The certificate fails the check that other nodes make.
    #[error("{}", describe_server_error(.0).1)]
    Rejected(#[source] Error),
    /// The cryptography provider lacks TLS 1.3.
    #[error("TLS 1.3 is not available")]
    NoTls13,
}

impl ClusterKeys {
    /// Uses the secret `own`, and also accepts nodes that use `other`. `None` if the cryptographic
    /// library fails.
    pub fn new(own: &str, other: Option<&str>) -> Option<Self> {
        let own = Arc::new(key_pair(own)?);
        let mut verifier = own.cert.clone();
        if let Some(other) = other {
            verifier.extend(key_pair(other)?.cert);
        }
        let client = Arc::new(AlwaysResolvesClientRawPublicKeys::new(Arc::clone(&own)));
        let server = Arc::new(AlwaysResolvesServerRawPublicKeys::new(Arc::clone(&own)));
        Self::build(&own, Arc::new(NodeVerifier::Keys(verifier)), client, server)
    }

    /// Presents the certificate `own`, and accepts nodes whose certificate is from these
    /// authorities and for this name. The name keeps out other holders of certificates from the
    /// same authority.
    ///
    /// # Errors
    /// Why such nodes would not accept `own`, whatever the date.
    pub fn with_certificate(
        own: &Certificate,
        authorities: Arc<TrustStore>,
        name: &str,
    ) -> Result<Self, NodeCertificateError> {
        let name = ServerName::try_from(name.to_owned())
            .map_err(|_| NodeCertificateError::Name(name.to_owned()))?;
        let verifier = Arc::new(NodeVerifier::Certificates(authorities, name));
        verifier.check_own(own)?;

        let of_renewals = Arc::clone(&verifier);
        let is_usable = move |renewed: &Certificate| of_renewals.check_own(renewed).is_ok();
        let resolver = ClientCertificate::with_check(own.clone(), is_usable);
        let keys = Self::build(&own.key, verifier, resolver.clone(), resolver.clone());
        Ok(Self { certificate: Some(resolver), ..keys.ok_or(NodeCertificateError::NoTls13)? })
    }

    fn build(
        own: &CertifiedKey,
        verifier: Arc<NodeVerifier>,
        as_client: Arc<dyn ResolvesClientCert>,
        as_server: Arc<dyn ResolvesServerCert>,
    ) -> Option<Self> {
        let client = ClientConfig::builder_with_provider(Arc::clone(&PROVIDER))
            .with_protocol_versions(&[&TLS13])
            .ok()?;
        let mut client = client
            .dangerous()
            .with_custom_certificate_verifier(verifier.clone())
            .with_client_cert_resolver(as_client);
        client.resumption = Resumption::disabled();
        let server = ServerConfig::builder_with_provider(Arc::clone(&PROVIDER))
            .with_protocol_versions(&[&TLS13])
            .ok()?;
        let mut server =
            server.with_client_cert_verifier(verifier.clone()).with_cert_resolver(as_server);
        server.send_tls13_tickets = 0;
        Some(Self {
            own: own.cert.clone().into(),
            verifier,
            certificate: None,
            client: Arc::new(client),
            server: Arc::new(server),
        })
    }

    /// Whether a peer that presented the key or certificate `presented` under the settings `then`
    /// still belongs to the cluster.
    pub fn still_accepts(&self, presented: &[u8], then: &Self) -> bool {
        match (&*self.verifier, &*then.verifier) {
            (NodeVerifier::Keys(keys), _) => keys.iter().any(|key| key.as_ref() == presented),
            (NodeVerifier::Certificates(now, name), NodeVerifier::Certificates(then, named)) => {
                name == named && then.certificates().iter().all(|authority| now.contains(authority))
            }
            (NodeVerifier::Certificates(..), NodeVerifier::Keys(_)) => false,
        }
    }
}

impl PartialEq for ClusterKeys {
    fn eq(&self, other: &Self) -> bool {
        (&self.own, &self.verifier) == (&other.own, &other.verifier)
    }
}

impl Eq for ClusterKeys {}

fn key_pair(secret: &str) -> Option<CertifiedKey> {
    let encoded = [PKCS8_PREFIX, &hmac(b"evenkeel cluster key", secret.as_bytes())].concat();
    let key = PROVIDER.key_provider.load_private_key(PrivateKeyDer::Pkcs8(encoded.into())).ok()?;
    let public = key.public_key()?.to_vec();
    Some(CertifiedKey::new(vec![public.into()], key))
}

/// Verifies that a peer belongs to the cluster.
#[derive(Debug, PartialEq)]
enum NodeVerifier {
    Keys(Vec<CertificateDer<'static>>),
    Certificates(Arc<TrustStore>, ServerName<'static>),
}

impl NodeVerifier {
    /// Checks this node's certificate as the others will, whatever the date.
    fn check_own(&self, own: &Certificate) -> Result<(), NodeCertificateError> {
        let (leaf, chain) =
            own.key.cert.split_first().ok_or(NodeCertificateError::NoCertificate)?;
        let middle = Duration::from_secs(own.not_before().midpoint(own.not_after()).unsigned_abs());
        self.check(leaf, chain, UnixTime::since_unix_epoch(middle))
            .map_err(NodeCertificateError::Rejected)
    }

    /// Every node is a server to the others, so it is verified as one, whichever side has
    /// connected.
    fn check(
        &self,
        presented: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<(), Error> {
        match self {
            Self::Keys(keys) if keys.iter().any(|key| key == presented) => Ok(()),
            Self::Keys(_) => Err(CertificateError::UnknownIssuer.into()),
            Self::Certificates(authorities, name) => {
                let (_, parsed) =
                    parse_x509_certificate(presented).map_err(|_| CertificateError::BadEncoding)?;
                let presented = presented.try_into()?;
                let algorithms = PROVIDER.signature_verification_algorithms.all;
                verify_server_cert_signed_by_trust_anchor(
                    &presented,
                    authorities.roots(),
                    chain,
                    now,
                    algorithms,
                )?;
                verify_server_name(&presented, name)?;
                // A wildcard certificate for some web server must not count as a node's.
                let is_named =
                    names(&parsed).iter().any(|own| own.eq_ignore_ascii_case(&name.to_str()));
                is_named.then_some(()).ok_or(CertificateError::NotValidForName.into())
            }
        }
    }
}

/// The methods that the verifiers of both sides have in common.
macro_rules! signature_methods {
    () => {
        fn verify_tls12_signature(
            &self,
            _: &[u8],
            _: &CertificateDer<'_>,
            _: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            Err(CertificateError::BadSignature.into())
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            key: &CertificateDer<'_>,
            signed: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            let algorithms = &PROVIDER.signature_verification_algorithms;
            match self {
                Self::Keys(_) => verify_tls13_signature_with_raw_key(
                    message,
                    &key.as_ref().into(),
                    signed,
                    algorithms,
                ),
                Self::Certificates(..) => verify_tls13_signature(message, key, signed, algorithms),
            }
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            PROVIDER.signature_verification_algorithms.supported_schemes()
        }

        fn requires_raw_public_keys(&self) -> bool {
            matches!(self, Self::Keys(_))
        }
    };
}

impl ServerCertVerifier for NodeVerifier {
    signature_methods!();

    fn verify_server_cert(
        &self,
        key: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.check(key, chain, now).map(|()| ServerCertVerified::assertion())
    }
}

impl ClientCertVerifier for NodeVerifier {
    signature_methods!();

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        key: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.check(key, chain, now).map(|()| ClientCertVerified::assertion())
    }
}
