//! Certificate verification whose result is read after the handshake, for servers that penalize
//! clients for aborted handshakes.

use std::sync::{Arc, OnceLock};

use evenkeel_types::Reason;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{DigitallySignedStruct, Error, SignatureScheme};

use crate::verify::describe_server_error;

/// Verifies the server of one handshake, and records a failure instead of aborting.
#[derive(Debug)]
pub struct DeferredVerifier {
    inner: Arc<dyn ServerCertVerifier>,
    failure: OnceLock<Error>,
}

impl DeferredVerifier {
    pub(crate) fn new(inner: Arc<dyn ServerCertVerifier>) -> Self {
        Self { inner, failure: OnceLock::new() }
    }

    /// Why the server is not trusted, as from [`describe_server_error`].
    pub fn failure(&self) -> Option<(Reason, String)> {
        self.failure.get().map(describe_server_error)
    }

    /// Keeps the first error.
    fn record<T>(&self, result: Result<T, Error>) {
        if let Err(error) = result {
            let _ = self.failure.set(error);
        }
    }
}

impl ServerCertVerifier for DeferredVerifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.record(self.inner.verify_server_cert(leaf, chain, name, ocsp, now));
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.record(self.inner.verify_tls12_signature(message, leaf, signed));
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.record(self.inner.verify_tls13_signature(message, leaf, signed));
        Ok(HandshakeSignatureValid::assertion())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.inner.supported_verify_schemes()
    }
}
