//! The last valid content of certificate files, as the old process of an upgrade has it. It stands
//! in for the running configuration, which the new process lacks.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use evenkeel_tls::{Certificate, ClientCa, TrustStore};

use crate::{CertificateEntry, CertificateFiles, CertificateLocation, ClientPolicy};

/// The content of files, by the entry of the configuration that names them. As in a reload, only an
/// identical entry can use it. The names of entries are part of the upgrade format.
#[derive(Debug, Default)]
pub struct InheritedFiles(pub BTreeMap<String, Vec<InheritedFile>>);

/// The content of one file, or of several that are used together.
#[derive(Default)]
pub struct InheritedFile {
    /// The name of a listener's certificate file; otherwise empty.
    pub name: String,
    /// Certificates, with a private key or revocation lists.
    pub pem: Vec<u8>,
    /// An OCSP response; may be empty.
    pub ocsp: Vec<u8>,
}

impl fmt::Debug for InheritedFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "InheritedFile({:?})", self.name)
    }
}

impl InheritedFiles {
    /// A listener's certificates at this location.
    pub(crate) fn certificates(
        &self,
        location: &CertificateLocation,
        now: Option<i64>,
    ) -> Vec<CertificateEntry> {
        let read = |file: &InheritedFile| {
            let mut certificate = Certificate::read(&file.pem, &file.pem).ok()?;
            // Without a valid response, the certificate is used alone.
            let _ = certificate.staple(&file.ocsp, now);
            let name = file.name.clone();
            Some(CertificateEntry { name, certificate: Some(certificate), error: None })
        };
        self.0.get(&location_entry(location)).into_iter().flatten().filter_map(read).collect()
    }

    /// A listener's authorities for client certificates.
    pub(crate) fn client_ca(
        &self,
        ca: &str,
        crl: &[String],
        policy: ClientPolicy,
    ) -> Option<ClientCa> {
        let pem = self.pem(&client_ca_entry(ca, crl, policy))?;
        let lists = if crl.is_empty() { Vec::new() } else { vec![pem.to_vec()] };
        ClientCa::read(pem, &lists, policy == ClientPolicy::Required).ok()
    }

    /// The authorities for servers in these files.
    pub(crate) fn authorities(&self, paths: &[&str]) -> Option<Arc<TrustStore>> {
        TrustStore::from_bundle(self.pem(&authorities_entry(paths))?).map(Arc::new)
    }

    /// A pool's client certificate.
    pub(crate) fn client_certificate(&self, files: &CertificateFiles) -> Option<Certificate> {
        let pem = self.pem(&files_entry(CLIENT_CERTIFICATE, files))?;
        Certificate::read_any(pem, pem).ok()
    }

    fn pem(&self, entry: &str) -> Option<&[u8]> {
        Some(&self.0.get(entry)?.first()?.pem)
    }
}

/// The kind of entry for a pool's client certificate.
pub(crate) const CLIENT_CERTIFICATE: &str = "client-certificate";

pub(crate) fn location_entry(location: &CertificateLocation) -> String {
    match location {
        CertificateLocation::Files(files) => files_entry("certificate", files),
        CertificateLocation::Directory(folder) => format!("directory\0{folder}"),
    }
}

pub(crate) fn files_entry(kind: &str, CertificateFiles { cert, key }: &CertificateFiles) -> String {
    format!("{kind}\0{cert}\0{}", key.as_deref().unwrap_or_default())
}

pub(crate) fn client_ca_entry(ca: &str, crl: &[String], policy: ClientPolicy) -> String {
    format!("client-ca\0{}\0{ca}\0{}", policy.as_str(), crl.join("\0"))
}

pub(crate) fn authorities_entry(paths: &[&str]) -> String {
    format!("ca\0{}", paths.join("\0"))
}
