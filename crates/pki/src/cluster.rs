//! TLS between the nodes of a cluster, which share a secret.
//!
//! Each node derives the same Ed25519 key pair from the secret, and both sides of a TLS 1.3 handshake prove that they have it (raw
//! public keys, RFC 7250). So there is no authority to run, nothing that expires, and no protocol of our own.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{AlwaysResolvesClientRawPublicKeys, Resumption};
use rustls::crypto::verify_tls13_signature_with_raw_key;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::AlwaysResolvesServerRawPublicKeys;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::sign::CertifiedKey;
use rustls::version::TLS13;
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, DistinguishedName, Error, ServerConfig,
    SignatureScheme,
};

use crate::provider::PROVIDER;
use crate::token::hmac;

/// What precedes the seed of an Ed25519 key in PKCS #8 (RFC 8410 §7).
const PKCS8_PREFIX: &[u8] = b"\x30\x2e\x02\x01\x00\x30\x05\x06\x03\x2b\x65\x70\x04\x22\x04\x20";

/// How a node proves that it belongs to the cluster, and whom it accepts.
#[derive(Debug, Clone)]
pub struct ClusterKeys {
    accepted: Arc<Accepted>,
    /// For connections that it opens.
    pub client: Arc<ClientConfig>,
    /// For connections that it accepts.
    pub server: Arc<ServerConfig>,
}

impl ClusterKeys {
    /// Uses the secret `own`, and also accepts nodes that use `other`. `None` if the cryptographic library refuses.
    pub fn new(own: &str, other: Option<&str>) -> Option<Self> {
        let own = Arc::new(key_pair(own)?);
        let mut accepted = own.cert.clone();
        if let Some(other) = other {
            accepted.extend(key_pair(other)?.cert);
        }
        let accepted = Arc::new(Accepted(accepted));
        let client = ClientConfig::builder_with_provider(Arc::clone(&PROVIDER))
            .with_protocol_versions(&[&TLS13])
            .ok()?;
        let mut client = client
            .dangerous()
            .with_custom_certificate_verifier(accepted.clone())
            .with_client_cert_resolver(Arc::new(AlwaysResolvesClientRawPublicKeys::new(Arc::clone(&own))));
        client.resumption = Resumption::disabled();
        let server = ServerConfig::builder_with_provider(Arc::clone(&PROVIDER))
            .with_protocol_versions(&[&TLS13])
            .ok()?;
        let mut server = server
            .with_client_cert_verifier(accepted.clone())
            .with_cert_resolver(Arc::new(AlwaysResolvesServerRawPublicKeys::new(own)));
        server.send_tls13_tickets = 0;
        Some(Self { accepted, client: Arc::new(client), server: Arc::new(server) })
    }

    /// Whether a peer that has shown this public key, perhaps long ago, belongs to the cluster.
    pub fn accepts(&self, key: &[u8]) -> bool {
        self.accepted.check(key).is_ok()
    }
}

impl PartialEq for ClusterKeys {
    fn eq(&self, other: &Self) -> bool {
        self.accepted.0 == other.accepted.0
    }
}

impl Eq for ClusterKeys {}

fn key_pair(secret: &str) -> Option<CertifiedKey> {
    let encoded = [PKCS8_PREFIX, &hmac(b"evenkeel cluster key", secret.as_bytes())].concat();
    let key = PROVIDER.key_provider.load_private_key(PrivateKeyDer::Pkcs8(encoded.into())).ok()?;
    let public = key.public_key()?.to_vec();
    Some(CertifiedKey::new(vec![public.into()], key))
}

/// The public keys of the cluster.
#[derive(Debug)]
struct Accepted(Vec<CertificateDer<'static>>);

impl Accepted {
    fn check(&self, key: &[u8]) -> Result<(), Error> {
        let is_known = self.0.iter().any(|known| known.as_ref() == key);
        if is_known { Ok(()) } else { Err(CertificateError::UnknownIssuer.into()) }
    }
}

/// The methods that the verifiers of both sides have in common.
macro_rules! signatures {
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
            verify_tls13_signature_with_raw_key(message, &key.as_ref().into(), signed, algorithms)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            vec![SignatureScheme::ED25519]
        }

        fn requires_raw_public_keys(&self) -> bool {
            true
        }
    };
}

impl ServerCertVerifier for Accepted {
    signatures!();

    fn verify_server_cert(
        &self,
        key: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.check(key).map(|()| ServerCertVerified::assertion())
    }
}

impl ClientCertVerifier for Accepted {
    signatures!();

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        key: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.check(key).map(|()| ClientCertVerified::assertion())
    }
}
