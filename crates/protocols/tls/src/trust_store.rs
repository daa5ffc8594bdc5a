//! Trusted certificate authorities for servers.

use std::sync::Arc;

use rustls::RootCertStore;
use rustls::pki_types::CertificateDer;

use crate::certificate::CertificateLoadError;
use crate::pem::write::blocks;
use crate::pem::{PemFile, PemKind};

/// Trusted certificate authorities for servers. A server's own certificate can also be listed; it
/// is then trusted regardless of its issuer.
#[derive(Debug, Clone)]
pub struct TrustStore {
    certificates: Vec<CertificateDer<'static>>,
    roots: Arc<RootCertStore>,
}

/// An empty store, which trusts no certificate.
impl Default for TrustStore {
    fn default() -> Self {
        Self { certificates: Vec::new(), roots: Arc::new(RootCertStore::empty()) }
    }
}

impl TrustStore {
    /// Adds the certificates in a PEM text, and returns notes about what else it contains.
    ///
    /// # Errors
    /// If there is none, or one is malformed. Then none is added.
    pub fn add(&mut self, pem: &str) -> Result<Vec<String>, CertificateLoadError> {
        let file = PemFile::parse(pem.as_bytes()).map_err(CertificateLoadError::Pem)?;
        let read = file.contents(PemKind::Certificate).map_err(CertificateLoadError::Pem)?;
        let read: Vec<CertificateDer<'_>> = read.iter().map(|der| der.to_vec().into()).collect();
        if read.is_empty() {
            return Err(CertificateLoadError::NoCertificate);
        }
        let mut roots = RootCertStore::clone(&self.roots);
        read.iter()
            .try_for_each(|one| roots.add(one.clone()))
            .map_err(|_| CertificateLoadError::BadCertificate)?;
        self.roots = Arc::new(roots);
        self.certificates.extend(read);
        // A server's own file, with its key, is often named to trust that server.
        Ok(file.unused(&[PemKind::Certificate, PemKind::PrivateKey]))
    }

    /// Reads a list that is maintained by others, such as the system's, and skips what cannot be
    /// used. `None` if nothing is left.
    pub fn from_bundle(pem: impl AsRef<[u8]>) -> Option<Self> {
        let file = PemFile::parse(pem.as_ref()).ok()?;
        let intact = file.blocks(PemKind::Certificate).filter_map(|block| block.der().ok());
        let certificates: Vec<CertificateDer<'_>> = intact.map(|der| der.to_vec().into()).collect();
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(certificates.iter().cloned());
        (!roots.is_empty()).then(|| Self { certificates, roots: Arc::new(roots) })
    }

    /// The certificates, as one file for [`TrustStore::add`].
    pub fn to_pem(&self) -> String {
        blocks("CERTIFICATE", &self.certificates)
    }

    /// The roots that certificate chains may end in.
    pub(crate) fn roots(&self) -> &Arc<RootCertStore> {
        &self.roots
    }

    /// All certificates, as listed.
    pub(crate) fn certificates(&self) -> &[CertificateDer<'static>] {
        &self.certificates
    }

    /// Whether this certificate itself is listed.
    pub(crate) fn contains(&self, certificate: &CertificateDer<'_>) -> bool {
        self.certificates.iter().any(|known| known.as_ref() == certificate.as_ref())
    }
}

/// Equal if they trust the same certificates.
impl PartialEq for TrustStore {
    fn eq(&self, other: &Self) -> bool {
        self.certificates == other.certificates
    }
}

impl Eq for TrustStore {}
