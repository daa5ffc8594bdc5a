//! The certificate that a TLS client presents, which a renewal replaces.

use std::sync::{Arc, PoisonError, RwLock};

use rustls::SignatureScheme;
use rustls::client::ResolvesClientCert;
use rustls::sign::CertifiedKey;

use crate::certificate::Certificate;

/// Shared by a [`TlsClient`](crate::TlsClient), its clones and its connectors.
#[derive(Debug)]
pub struct ClientCertificate(RwLock<Certificate>);

impl ClientCertificate {
    pub(crate) fn new(certificate: Certificate) -> Arc<Self> {
        Arc::new(Self(RwLock::new(certificate)))
    }

    /// The certificate for the next handshake.
    pub fn current(&self) -> Certificate {
        self.0.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Uses this certificate for further handshakes, and returns true if it differs from the last one.
    pub fn renew(&self, certificate: &Certificate) -> bool {
        let mut current = self.0.write().unwrap_or_else(PoisonError::into_inner);
        let is_new = *current != *certificate;
        if is_new {
            *current = certificate.clone();
        }
        is_new
    }
}

impl ResolvesClientCert for ClientCertificate {
    fn resolve(&self, _: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        Some(Arc::clone(&self.0.read().unwrap_or_else(PoisonError::into_inner).key))
    }

    fn has_certs(&self) -> bool {
        true
    }
}
