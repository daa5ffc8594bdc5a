//! Hints about PEM files and the certificates in them.

use evenkeel_tls::Certificate;

use crate::read::Item;
use crate::values::expiry::{SECONDS_PER_DAY, expiry};

/// The advice for a part of a PEM file that is unused or unusual.
pub const PEM_NOTE_HINT: &str = "the file is used, but check whether this is intended";

/// Adds a hint for each note about a PEM file.
pub fn hint_notes(item: &Item<'_>, path: &str, notes: &[String]) {
    for note in notes {
        item.cx.hint(&item.position, format!("{path}: {note}"), PEM_NOTE_HINT);
    }
}

/// Adds hints about the file of a certificate in use, and if the certificate is not valid yet,
/// expires soon, or has expired.
pub fn hint(item: &Item<'_>, path: &str, certificate: &Certificate) {
    hint_notes(item, path, certificate.notes());
    let Some(now) = item.cx.source().now() else { return };
    let begins_in = certificate.not_before() - now;
    let message = if begins_in > 0 {
        let names = certificate.names().join(", ");
        Some(format!(
            "{path}: the certificate for {names} becomes valid in {} days",
            begins_in / SECONDS_PER_DAY
        ))
    } else {
        expiry(path, certificate, now).map(|reported| reported.what)
    };
    if let Some(message) = message {
        item.cx.hint(&item.position, message, "replace it");
    }
}
