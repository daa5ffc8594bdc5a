//! The files of TLS clients: trusted authorities and our own certificate.

use std::sync::Arc;

use evenkeel_tls::{Certificate, CertificateLoadError, TlsClient, TrustStore};
use evenkeel_types::TargetAddr;

use crate::certificates::{KEPT_LAST_VALID_HINT, swapped_advice};
use crate::diagnostics::problem::Position;
use crate::schema::prelude::*;
use crate::sections::pem_hints::{hint, hint_notes};
use crate::{CertificateFiles, Config};

/// The name that a target's certificate must have by default.
pub(crate) fn default_server_name(address: &TargetAddr) -> String {
    match address {
        TargetAddr::Ip(address) => address.ip().to_string(),
        TargetAddr::Name { host, .. } => host.to_string(),
        TargetAddr::Unix(_) | TargetAddr::Agent(_) => "localhost".to_owned(),
    }
}

/// The CAs trusted for targets: those in the files of this key, or the system's. `place` is where
/// to report that the system has none.
pub(crate) fn authorities<T: Table, V>(
    reader: &Reader<'_, T>,
    ca: Key<T, V>,
    position: &Position,
) -> Option<Arc<TrustStore>> {
    if !reader.has(ca) {
        return trusted(reader.cx, position);
    }
    let files = reader.entries(ca);
    if files.is_empty() {
        let advice = "add a file, or remove `ca` to trust the system's authorities";
        reader.conflict(ca, "`ca` is empty, so no target would be trusted", advice);
        return None;
    }
    let paths: Vec<&str> = files.iter().filter_map(Item::text).collect();
    let last = reader.cx.source.running().and_then(|running| last_authorities(running, &paths));
    let last = last.or_else(|| reader.cx.source.inherited()?.authorities(&paths));
    let mut all = TrustStore::default();
    let mut is_complete = paths.len() == files.len();
    for (item, path) in files.iter().zip(paths) {
        let read = item
            .cx
            .source
            .authorities(Some(path))
            .map_err(|cause| format!("{path} cannot be read: {cause}"));
        let added = read.and_then(|text| {
            all.add(&text).map_err(|error| format!("{path} cannot be used: {error}"))
        });
        match added {
            Ok(notes) => hint_notes(item, path, &notes),
            Err(error) => {
                is_complete = false;
                report(item, error, None, last.is_some());
            }
        }
    }
    if is_complete { Some(Arc::new(all)) } else { last }
}

/// The authorities that a pool of the running configuration, or its health check, read from the
/// same files.
fn last_authorities(running: &Config, paths: &[&str]) -> Option<Arc<TrustStore>> {
    all_authorities(running).find(|(ca, _)| *ca == paths)?.1.settings().authorities.clone()
}

/// Each TLS client of a configuration, with the files of its authorities.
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

/// Reports a broken file. If its last valid content is in use, that must not prevent a reload.
fn report(item: &Item<'_>, error: String, advice: Option<String>, is_kept: bool) {
    if is_kept {
        item.cx.hint(&item.position, error, KEPT_LAST_VALID_HINT);
    } else {
        item.problem(error, advice);
    }
}

/// The authorities that the system trusts.
fn trusted(cx: &ReadContext<'_>, position: &Position) -> Option<Arc<TrustStore>> {
    let known = cx.authorities();
    let advice = "install the package ca-certificates, or set `ca` to a file with the authorities of the targets";
    let message = |cause| format!("the system's trusted authorities cannot be read: {cause}");
    known.map_err(|cause| cx.problem(position, message(cause), Some(advice.into()))).ok()
}

/// Our own certificate, from the files that these two keys name.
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
    let path = |item: &Item<'_>| item.text().map(str::to_owned);
    let files = CertificateFiles {
        cert: path(&cert)?,
        key: key.as_ref().map_or(Some(None), |key| path(key).map(Some))?,
    };
    let certificate = load(&cert, key.as_ref(), &files);
    Some((files, certificate))
}

fn load(cert: &Item<'_>, key: Option<&Item<'_>>, files: &CertificateFiles) -> Option<Certificate> {
    let last = cert.cx.source.running().and_then(|running| last_certificate(running, files));
    let last = last.or_else(|| cert.cx.source.inherited()?.client_certificate(files));
    let read = |item: &Item<'_>, path: &str| {
        let read = item.cx.source.key_file(path);
        read.map_err(|cause| {
            report(item, format!("{path} cannot be read: {cause}"), None, last.is_some());
        })
        .ok()
    };
    let Some(chain) = read(cert, &files.cert) else { return last };
    let own = match key.zip(files.key.as_ref()) {
        Some((item, path)) => read(item, path),
        None => Some(chain.clone()),
    };
    let Some(own) = own else { return last };
    let error = match Certificate::read_any(&chain, &own) {
        Ok(certificate) => {
            hint(cert, &files.cert, &certificate);
            if let Some((item, path)) = key.zip(files.key.as_ref()) {
                hint_notes(item, path, certificate.key_notes());
            }
            return Some(certificate);
        }
        Err(error) => error,
    };
    let (item, path) =
        key.zip(files.key.as_ref()).filter(|_| error.is_about_key()).unwrap_or((cert, &files.cert));
    let advice = (error == CertificateLoadError::NoKey && key.is_none())
        .then(|| "set `key` to the file that contains it".to_owned())
        .or_else(|| swapped_advice(&chain, &own));
    report(item, format!("{path}: {error}"), advice, last.is_some());
    last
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
