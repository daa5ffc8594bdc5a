//! Signed tokens in requests (RFC 6750).

use std::io::Write as _;
use std::rc::Rc;

use evenkeel_config::TokenLocation;
use evenkeel_http1::{FieldKind, Head, cookie};
use evenkeel_state::{KeyRefresh, TokenVerifier, VerifiedToken};
use evenkeel_types::Reason;

use super::RequestContext;

/// Verifies the request's token; `piko_credentials` take precedence over its other headers. Returns
/// `None` if the token is optional and absent.
pub(super) fn authenticate(
    tokens: &TokenVerifier,
    piko_credentials: Option<&[u8]>,
    ctx: &RequestContext<'_>,
) -> Result<Option<Rc<VerifiedToken>>, Reason> {
    let token = match piko_credentials {
        Some(credentials) => Some(bearer_token(credentials).ok_or(Reason::TokenMalformed)?),
        None => token(&tokens.config.from, ctx),
    };
    match token {
        Some(token) => {
            let token = std::str::from_utf8(token).map_err(|_| Reason::TokenMalformed)?;
            let verified = ctx.parse_ctx.worker.verify(tokens, token);
            verified.map(Some).inspect_err(|reason| refresh_keys(tokens, token, *reason, ctx))
        }
        None if tokens.config.is_optional => Ok(None),
        None => Err(Reason::CredentialsMissing),
    }
}

/// Makes the request wait for newer keys, if they might verify its rejected token.
#[cold]
fn refresh_keys(tokens: &TokenVerifier, token: &str, reason: Reason, ctx: &RequestContext<'_>) {
    let key_wait = &ctx.parse_ctx.key_wait;
    if !ctx.parse_ctx.is_dry_run
        && !key_wait.is_over()
        && let KeyRefresh::Fetching(fetch) = tokens.refresh_keys(token, reason)
    {
        key_wait.begin(fetch);
    }
}

fn token<'r>(from: &TokenLocation, ctx: &RequestContext<'r>) -> Option<&'r [u8]> {
    let fields = &ctx.request.fields;
    fields.get(FieldKind::Authorization).and_then(bearer_token).or_else(|| match from {
        TokenLocation::Header => None,
        TokenLocation::Cookie(name) => cookie(fields, name).filter(|token| !token.is_empty()),
    })
}

fn bearer_token(credentials: &[u8]) -> Option<&[u8]> {
    let bearer = b"bearer ";
    let (scheme, token) = credentials.split_at_checked(bearer.len())?;
    scheme.eq_ignore_ascii_case(bearer).then(|| token.trim_ascii())
}

/// Writes the `WWW-Authenticate` challenge, including what is wrong with the request's token.
pub(super) fn write_challenge(reason: Reason, head: &mut Head) {
    let error = match reason {
        Reason::CredentialsMissing => None,
        Reason::CredentialsRepeated => Some("invalid_request"),
        Reason::ClaimsMissing | Reason::EndpointDenied => Some("insufficient_scope"),
        Reason::TokenMalformed
        | Reason::TokenUntrusted
        | Reason::TokenKeyUnknown
        | Reason::TokenExpired
        | Reason::TokenEarly
        | Reason::TokenMisdirected => Some("invalid_token"),
        _ => return,
    };
    head.add_with("www-authenticate", |out| {
        out.extend_from_slice(b"Bearer realm=\"restricted\"");
        if let Some(error) = error {
            // Writing to memory does not fail.
            let _ = write!(out, ", error=\"{error}\", error_description=\"{reason}\"");
        }
    });
}
