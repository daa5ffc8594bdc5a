//! The certificate that a TLS client or the node of a cluster presents, which a renewal replaces.

use std::fmt;
use std::sync::{Arc, PoisonError, RwLock};

use rustls::SignatureScheme;
use rustls::client::ResolvesClientCert;
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;

use crate::certificate::Certificate;

/// Shared by a [`TlsClient`](crate::TlsClient), its clones and its connectors.
pub struct ClientCertificate {
    current: RwLock<Certificate>,
    is_usable: Box<dyn Fn(&Certificate) -> bool + Send + Sync>,
}

impl fmt::Debug for ClientCertificate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.current.fmt(f)
    }
}

impl ClientCertificate {
    pub(crate) fn new(certificate: Certificate) -> Arc<Self> {
        Self::with_check(certificate, |_| true)
    }

    /// Ignores a renewal that fails `is_usable`.
    pub(crate) fn with_check(
        certificate: Certificate,
        is_usable: impl Fn(&Certificate) -> bool + Send + Sync + 'static,
    ) -> Arc<Self> {
        Arc::new(Self { current: RwLock::new(certificate), is_usable: Box::new(is_usable) })
    }

    /// The certificate for the next handshake.
    pub fn current(&self) -> Certificate {
        self.current.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Uses this certificate for further handshakes, and returns true if it differs from the last one.
    pub fn renew(&self, certificate: &Certificate) -> bool {
        let mut current = self.current.write().unwrap_or_else(PoisonError::into_inner);
        let is_new = *current != *certificate && (self.is_usable)(certificate);
        if is_new {
            *current = certificate.clone();
        }
        is_new
    }
}

impl ResolvesClientCert for ClientCertificate {
    fn resolve(&self, _: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        Some(self.current().key)
    }

    fn has_certs(&self) -> bool {
        true
    }
}

impl ResolvesServerCert for ClientCertificate {
    fn resolve(&self, _: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(self.current().key)
    }
}
