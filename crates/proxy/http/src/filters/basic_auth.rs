//! User names and passwords in requests (RFC 7617).

use std::sync::Arc;

use data_encoding::BASE64;
use evenkeel_http1::{FieldKind, Head};
use evenkeel_state::{PasswordCheck, PasswordVerifier};
use evenkeel_types::Reason;

use super::RequestContext;

/// Whether a request has a password, right or wrong.
pub(super) fn has_credentials(ctx: &RequestContext<'_>) -> bool {
    let credentials = ctx.request.fields.get(FieldKind::Authorization);
    credentials.and_then(encoded).is_some()
}

/// Accepts a request whose password is cached as verified. Otherwise returns a check to wait for,
/// unless `check_rate_limit` rejects the attempt.
pub(super) fn authenticate(
    passwords: &Arc<PasswordVerifier>,
    ctx: &RequestContext<'_>,
    check_rate_limit: impl FnOnce() -> Result<(), Reason>,
) -> Result<Option<PasswordCheck>, Reason> {
    let Some(credentials) = credentials(ctx)? else { return Err(Reason::CredentialsMissing) };
    let (name, password) = split(&credentials).ok_or(Reason::CredentialsRefused)?;
    if passwords.is_cached(name, password) {
        return Ok(None);
    }
    check_rate_limit()?;
    if ctx.parse_ctx.is_dry_run {
        return Ok(None);
    }
    passwords.check(name, password).map(Some)
}

/// The user name, and whether the password is cached as correct; `None` without valid Basic
/// credentials.
pub(super) fn user(
    passwords: &PasswordVerifier,
    ctx: &RequestContext<'_>,
) -> Option<(String, bool)> {
    let credentials = credentials(ctx).ok()??;
    let (name, password) = split(&credentials)?;
    Some((name.to_owned(), passwords.is_cached(name, password)))
}

/// Writes the header that passes the user name to the target. If the password turns out wrong, the
/// request is not forwarded.
pub(super) fn write_user(
    passwords: &PasswordVerifier,
    header: &str,
    ctx: &RequestContext<'_>,
    head: &mut Head,
) {
    let Ok(Some(credentials)) = credentials(ctx) else { return };
    // The users file only contains names that are valid in a header.
    if let Some((name, _)) =
        split(&credentials).filter(|(name, _)| passwords.config.users.has(name))
    {
        head.add(header, name);
    }
}

/// Writes the `WWW-Authenticate` challenge.
pub(super) fn write_challenge(passwords: &PasswordVerifier, head: &mut Head) {
    let realm = &passwords.config.realm;
    head.add("www-authenticate", format!("Basic realm=\"{realm}\", charset=\"UTF-8\""));
}

/// Decoded credentials, `NAME:PASSWORD`.
fn credentials(ctx: &RequestContext<'_>) -> Result<Option<Vec<u8>>, Reason> {
    let encoded = ctx.request.fields.get(FieldKind::Authorization).and_then(encoded);
    encoded
        .map(|encoded| BASE64.decode(encoded).map_err(|_| Reason::CredentialsRefused))
        .transpose()
}

fn encoded(authorization: &[u8]) -> Option<&[u8]> {
    let (scheme, encoded) = authorization.split_at_checked("basic ".len())?;
    scheme.eq_ignore_ascii_case(b"basic ").then(|| encoded.trim_ascii())
}

fn split(credentials: &[u8]) -> Option<(&str, &[u8])> {
    let colon = credentials.iter().position(|&b| b == b':')?;
    Some((std::str::from_utf8(&credentials[..colon]).ok()?, &credentials[colon + 1..]))
}
