//! Takes over a certificate that another ACME client has obtained.

use std::path::Path;

use evenkeel_config::{CertificateName, Config, IssuerChoice, IssuerSelector};
use evenkeel_tls::Certificate;

use super::files::{self, StorageError};
use super::records::{Issued, Record, folder_of, path};
use crate::clock::unix_time;

/// Stores a valid certificate below `root`, as if the configured CA had issued it, so that it is renewed
/// at the usual time. Returns the names that have got it: those with an ACME issuer, and without a
/// stored certificate that lasts as long.
///
/// # Errors
/// If the storage cannot be read or written.
pub fn import_certificate(
    root: &Path,
    config: &Config,
    certificate: &Certificate,
) -> Result<Vec<CertificateName>, StorageError> {
    let mut imported = Vec::new();
    if !(certificate.not_before()..certificate.not_after()).contains(&unix_time()) {
        return Ok(imported);
    }

    for name in certificate.names().iter().filter_map(|name| CertificateName::new(name)) {
        let Some(issuer) = first_acme_issuer(config, &name) else { continue };
        let file = path(root, &folder_of(&issuer), &name);
        let mut record: Record = files::read(&file)?.unwrap_or_default();

        let stored = record.issued.as_ref().map(|issued| issued.certificate.not_after());
        if stored < Some(certificate.not_after()) {
            record.issued = Some(Issued::new(certificate.clone(), None, certificate.not_before()));
            files::write(&file, &record)?;
            imported.push(name);
        }
    }
    Ok(imported)
}

fn first_acme_issuer(config: &Config, name: &CertificateName) -> Option<IssuerChoice> {
    let listeners = config.listeners.iter();
    let selectors = listeners.filter_map(|own| IssuerSelector::new(own, &config.issuers));
    let mut first_issuers = selectors.filter_map(|own| own.issuers_for(name).into_iter().next());
    first_issuers.find(|issuer| matches!(issuer, IssuerChoice::Acme(_)))
}
