//! When a certificate is close enough to its end for a warning.

use evenkeel_tls::Certificate;

/// How many days before a certificate expires a warning is given, and 0 for when it has expired.
/// Renewal usually happens a month before, so at the first warning it has probably failed.
pub const EXPIRY_WARNING_DAYS: [i64; 4] = [21, 7, 1, 0];

/// The length of a day.
pub const SECONDS_PER_DAY: i64 = 24 * 60 * 60;

/// A certificate in use that expires soon, or has expired.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ExpiryWarning {
    /// Its file, as the configuration names it.
    pub file: String,
    /// When it or an issuer in its chain expires, in seconds since 1970.
    pub ends: i64,
    /// The last one of [`EXPIRY_WARNING_DAYS`] that was reached.
    pub days: i64,
    /// A sentence that names the file.
    pub what: String,
}

/// The warning for one certificate, if there is a reason for one.
pub fn expiry(file: &str, certificate: &Certificate, now: i64) -> Option<ExpiryWarning> {
    let ends = certificate.chain_not_after();
    let left = ends - now;
    let days = EXPIRY_WARNING_DAYS.into_iter().rev().find(|days| left < days * SECONDS_PER_DAY)?;
    let names = certificate.names().join(", ");
    let of = if names.is_empty() { String::new() } else { format!(" for {names}") };
    let subject = match certificate.expiring_issuer() {
        Some(issuer) => format!("the intermediate certificate {:?} in the chain{of}", issuer.name),
        None => format!("the certificate{of}"),
    };
    let what = match left {
        ..0 => format!("{file}: {subject} expired {} ago", span(-left)),
        _ => format!("{file}: {subject} expires in {}", span(left)),
    };
    Some(ExpiryWarning { file: file.to_owned(), ends, days, what })
}

/// In whole days, or in hours if that is less than one.
fn span(seconds: i64) -> String {
    let (count, unit) = if seconds < SECONDS_PER_DAY {
        (seconds / (60 * 60), "hour")
    } else {
        (seconds / SECONDS_PER_DAY, "day")
    };
    format!("{count} {unit}{}", if count == 1 { "" } else { "s" })
}
