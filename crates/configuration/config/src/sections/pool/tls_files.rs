//! The files of TLS clients: our own certificate, and the last valid authorities.
//!
//! A file that cannot be used is an error at the start. In a reload or an upgrade, its last valid content
//! stays in use instead. So a reload between the renewal of `client.pem` and that of `client.key` gets a
//! hint, and the targets still see the old certificate.

use std::sync::Arc;

use evenkeel_tls::{Certificate, CertificateLoadError, TlsClient, TrustStore};

use crate::certificates::swapped_advice;
use crate::{CertificateFiles, Config, InheritedFiles, Source};
use evenkeel_schema::prelude::*;
use evenkeel_schema::values::pem_hints::{hint, hint_notes};
use evenkeel_schema::values::tls_client::report;

/// The authorities that the running configuration, or the old process of an upgrade, has read from
/// these files. It implements [`Source::last_authorities`].
pub fn last_authorities(source: &dyn Source, paths: &[&str]) -> Option<Arc<TrustStore>> {
    let of_running = source.attachment::<Config>().and_then(|running| {
        all_authorities(running).find(|(ca, _)| *ca == paths)?.1.settings().authorities.clone()
    });
    of_running.or_else(|| source.attachment::<InheritedFiles>()?.authorities(paths))
}

/// The TLS clients of pools, checks, collectors, discovery and issuers, with the files of their authorities.
pub(crate) fn all_authorities(
    running: &Config,
) -> impl Iterator<Item = (&Vec<String>, &TlsClient)> {
    let of_pools =
        running.pools.iter().filter_map(|pool| pool.tls.as_ref().map(|tls| (&tls.ca, &tls.client)));
    let of_checks =
        running.pools.iter().flat_map(|pool| pool.check_tls()).map(|own| (&own.ca, &own.client));
    let collectors = running.tracing.iter().map(|tracing| &tracing.collector);
    let collectors = collectors.chain(running.metrics.iter().map(|metrics| &metrics.collector));
    let discovery_sources = running
        .pools
        .iter()
        .filter_map(|pool| pool.discover.as_ref()?.discovery_source.url()?.tls.as_ref());
    let issuers = running.issuers.iter().filter_map(|issuer| issuer.directory.tls.as_ref());
    of_pools
        .chain(of_checks)
        .chain(
            collectors.filter_map(|to| to.endpoint.tls.as_ref()).map(|tls| (&tls.ca, &tls.client)),
        )
        .chain(discovery_sources.chain(issuers).map(|tls| (&tls.ca, &tls.client)))
}

/// Our own certificate, from the files that these two keys name. Returns `None` if they name no
/// files, and the files without a certificate if a problem with their content has been reported.
pub(crate) fn certificate<T: Table, V>(
    reader: &Reader<'_, T>,
    chain: Key<T, V>,
    private: Key<T, V>,
) -> Option<(CertificateFiles, Option<Certificate>)> {
    let cert = reader.item(chain);
    let key = reader.item(private);
    if cert.is_none() && key.is_some() {
        reader.conflict(private, "there is a key, but no certificate", "add its `certificate`");
    }
    let cert = cert?;
    let chain = NamedFile::of(&cert)?;
    let key = match &key {
        Some(key) => Some(NamedFile::of(key)?),
        None => None,
    };
    let files = CertificateFiles {
        cert: chain.path.to_owned(),
        key: key.as_ref().map(|key| key.path.to_owned()),
    };

    let last = last_valid_certificate(cert.cx.source(), &files);
    let loaded = load(&chain, key.as_ref(), last.is_some());
    Some((files, loaded.or(last)))
}

/// A file, with the key at which its problems are reported.
struct NamedFile<'i, 'a> {
    item: &'i Item<'a>,
    path: &'i str,
}

impl<'i, 'a> NamedFile<'i, 'a> {
    fn of(item: &'i Item<'a>) -> Option<Self> {
        Some(Self { item, path: item.text()? })
    }

    fn read(&self, has_last: bool) -> Option<Vec<u8>> {
        let content = self.item.cx.source().key_file(self.path);
        if let Err(cause) = &content {
            report(self.item, format!("{} cannot be read: {cause}", self.path), None, has_last);
        }
        content.ok()
    }
}

/// Without `key`, the private key is in the file of the chain. With `has_last`, problems are only hints.
fn load<'a>(
    chain: &NamedFile<'_, 'a>,
    key: Option<&NamedFile<'_, 'a>>,
    has_last: bool,
) -> Option<Certificate> {
    let chain_bytes = chain.read(has_last)?;
    let key_bytes = match key {
        Some(key) => key.read(has_last)?,
        None => chain_bytes.clone(),
    };

    let error = match Certificate::read_any(&chain_bytes, &key_bytes) {
        Ok(certificate) => {
            hint(chain.item, chain.path, &certificate);
            if let Some(key) = key {
                hint_notes(key.item, key.path, certificate.key_notes());
            }
            return Some(certificate);
        }
        Err(error) => error,
    };

    let faulty = if error.is_about_key() { key.unwrap_or(chain) } else { chain };
    let advice = if error == CertificateLoadError::NoKey && key.is_none() {
        Some("set `key` to the file that contains it".to_owned())
    } else {
        swapped_advice(&chain_bytes, &key_bytes)
    };
    report(faulty.item, format!("{}: {error}", faulty.path), advice, has_last);
    None
}

fn last_valid_certificate(source: &dyn Source, files: &CertificateFiles) -> Option<Certificate> {
    if let Some(running) = source.attachment::<Config>()
        && let Some(certificate) = last_certificate(running, files)
    {
        return Some(certificate);
    }
    source.attachment::<InheritedFiles>()?.client_certificate(files)
}

/// The certificate that a pool of the running configuration, or its health check, read from the
/// same files.
fn last_certificate(running: &Config, files: &CertificateFiles) -> Option<Certificate> {
    let of_pools = running.pools.iter().filter_map(|pool| pool.tls.as_ref());
    let of_checks = running.pools.iter().flat_map(|pool| pool.check_tls());
    let mut known = of_pools
        .map(|tls| (&tls.certificate, &tls.client))
        .chain(of_checks.map(|tls| (&tls.certificate, &tls.client)));
    known.find(|(known, _)| known.as_ref() == Some(files))?.1.settings().certificate.clone()
}
