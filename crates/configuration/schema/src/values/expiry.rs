//! When a certificate is close enough to its end for a warning.

use evenkeel_tls::Certificate;

/// How many days before a certificate expires a warning is given, and 0 for when it has expired.
/// Clients renew when a third of the lifetime is left, so at the first warning that has probably failed.
const EXPIRY_WARNING_DAYS: [i64; 4] = [21, 7, 1, 0];

/// With a shorter lifetime, [`EXPIRY_WARNING_DAYS`] shrink in proportion.
const USUAL_LIFETIME_DAYS: i64 = 90;

/// The length of a day.
pub const SECONDS_PER_DAY: i64 = 24 * 60 * 60;

/// A certificate in use that expires soon, or has expired.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ExpiryWarning {
    /// Its file, as the configuration names it.
    pub file: String,
    /// When it or an issuer in its chain expires, in seconds since 1970.
    pub ends: i64,
    /// The last warning that was reached, as its number of days for a lifetime of 90 days.
    pub days: i64,
    /// A sentence that names the file.
    pub what: String,
}

/// The warning for one certificate, if there is a reason for one.
pub fn expiry(file: &str, certificate: &Certificate, now: i64) -> Option<ExpiryWarning> {
    let ends = certificate.chain_not_after();
    let left = ends - now;
    let days = warning_step(certificate, left)?;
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

/// The last one of [`EXPIRY_WARNING_DAYS`] that is reached with `left` seconds left.
fn warning_step(certificate: &Certificate, left: i64) -> Option<i64> {
    let usual = USUAL_LIFETIME_DAYS * SECONDS_PER_DAY;
    // A renewal on schedule may come too late for an intermediate that expires first.
    let lifetime = match certificate.expiring_issuer() {
        Some(_) => usual,
        None => (certificate.not_after() - certificate.not_before()).clamp(0, usual),
    };

    let is_reached = |days: &i64| left < days * lifetime / USUAL_LIFETIME_DAYS;
    EXPIRY_WARNING_DAYS.into_iter().rev().find(is_reached)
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
