//! What every TLS client reads: its trusted authorities, and the names in its handshake.

use std::sync::Arc;

use evenkeel_tls::TrustStore;
use evenkeel_types::TargetAddr;

use crate::diagnostics::problem::Position;
use crate::prelude::*;
use crate::values::pem_hints::hint_notes;

/// The name that a target's certificate must have by default.
pub fn default_server_name(address: &TargetAddr) -> String {
    match address {
        TargetAddr::Ip(address) => address.ip().to_string(),
        TargetAddr::Name { host, .. } => host.to_string(),
        TargetAddr::Unix(_) | TargetAddr::Agent(_) => "localhost".to_owned(),
    }
}

/// The CAs trusted for targets: those in the files of this key, or the system's. `place` is where
/// to report that the system has none.
pub fn authorities<T: Table, V>(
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
    let last = reader.cx.source().last_authorities(&paths);
    let mut all = TrustStore::default();
    let mut is_complete = paths.len() == files.len();
    for (item, path) in files.iter().zip(paths) {
        let read = item
            .cx
            .source()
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

/// Reports a broken file. If its last valid content is in use, that must not prevent a reload.
pub fn report(item: &Item<'_>, error: String, advice: Option<String>, is_kept: bool) {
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

/// The hint for a broken file whose previous content is in use.
pub const KEPT_LAST_VALID_HINT: &str = "its last valid content stays in use";

/// The name of a protocol in ALPN.
pub fn alpn_name(item: &Item<'_>) -> Option<String> {
    let name = item.text()?;
    if name.is_empty() || name.len() > 255 {
        item.problem("a protocol's name has 1 to 255 bytes", None);
    }
    Some(name.to_owned())
}
