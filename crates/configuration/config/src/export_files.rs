//! Collects the certificates in use, for the new process of an upgrade.

use crate::certificates::valid_files;
use crate::inherited_files::{
    CLIENT_CERTIFICATE, InheritedFile, InheritedFiles, authorities_entry, client_ca_entry,
    files_entry, location_entry,
};
use crate::sections::pool::tls_files::all_authorities;
use crate::{CertificateEntry, Config, HealthCheck};

/// The content of every file that a reload would keep if it were broken. It has private keys.
pub fn export_files(running: &Config) -> InheritedFiles {
    let mut files = InheritedFiles::default();
    let single = |pem: String| vec![InheritedFile { pem: pem.into(), ..InheritedFile::default() }];
    for tls in &running.tls_files {
        for location in &tls.settings.locations {
            let all = || valid_files(tls, location).filter_map(export_certificate).collect();
            files.0.entry(location_entry(location)).or_insert_with(all);
        }
        if let Some((clients, content)) = tls.clients() {
            let entry = client_ca_entry(&clients.ca, &clients.crl, clients.policy);
            files.0.entry(entry).or_insert_with(|| single(content.authority.to_pem()));
        }
    }
    for (ca, client) in all_authorities(running).filter(|(ca, _)| !ca.is_empty()) {
        let Some(store) = &client.settings().authorities else { continue };
        let paths: Vec<&str> = ca.iter().map(String::as_str).collect();
        files.0.entry(authorities_entry(&paths)).or_insert_with(|| single(store.to_pem()));
    }
    let of_pools = running.pools.iter().filter_map(|pool| pool.tls.as_ref());
    let checks = running.pools.iter().filter_map(|pool| pool.health.as_ref());
    let of_checks = checks.flat_map(HealthCheck::own_tls);
    let clients = of_pools
        .map(|tls| (&tls.certificate, &tls.client))
        .chain(of_checks.map(|tls| (&tls.certificate, &tls.client)));
    for (names, client) in clients {
        if let (Some(names), Some(own)) = (names, &client.settings().certificate) {
            let entry = files_entry(CLIENT_CERTIFICATE, names);
            files.0.entry(entry).or_insert_with(|| single(own.reveal_pem()));
        }
    }
    files
}

fn export_certificate(file: &CertificateEntry) -> Option<InheritedFile> {
    let certificate = file.certificate.as_ref()?;
    Some(InheritedFile {
        name: file.name.clone(),
        pem: certificate.reveal_pem().into(),
        ocsp: certificate.ocsp_response().unwrap_or_default().to_vec(),
    })
}
