//! What the authentication schemes of a route must agree on: which of them checks a request.

use std::sync::Arc;

use evenkeel_config::Jwt;
use evenkeel_http1::FieldKind;
use evenkeel_types::Reason;

use crate::filters::{CompileContext, RequestContext};
use crate::piko;

/// The schemes that a route accepts. With both, one of them is enough.
#[derive(Debug, Clone, Copy)]
pub(super) struct Schemes {
    passwords: bool,
    tokens: bool,
}

/// The credentials that decide about a request. They may be absent from it.
#[derive(Debug, Clone, Copy)]
pub(super) enum Credentials<'r> {
    Password,
    /// With the value of `x-piko-authorization`, if that takes precedence over other headers.
    Token(Option<&'r [u8]>),
}

impl Schemes {
    pub(super) fn of(ctx: &CompileContext<'_>) -> Self {
        let passwords = ctx.policies().is_some_and(|all| all.access_control.basic_auth.is_some());
        Self { passwords, tokens: token_config(ctx).is_some() }
    }

    pub(super) fn choose<'r>(self, ctx: &RequestContext<'r>) -> Result<Credentials<'r>, Reason> {
        if ctx.request.fields.values(FieldKind::Authorization).nth(1).is_some() {
            return Err(Reason::CredentialsRepeated);
        }
        if !self.tokens {
            return Ok(Credentials::Password);
        }
        Ok(match piko::authorization(ctx.routed())? {
            None if self.passwords && authorization(ctx, "basic").is_some() => {
                Credentials::Password
            }
            piko => Credentials::Token(piko),
        })
    }
}

/// The tokens that a route accepts.
pub(in crate::filters) fn token_config<'c>(ctx: &'c CompileContext<'_>) -> Option<&'c Arc<Jwt>> {
    ctx.policies()?.access_control.tokens(ctx.input.listener.jwt())
}

/// What follows `scheme` in the request's `Authorization`.
pub(super) fn authorization<'r>(ctx: &RequestContext<'r>, scheme: &str) -> Option<&'r [u8]> {
    strip_scheme(ctx.request.fields.get(FieldKind::Authorization)?, scheme)
}

pub(super) fn strip_scheme<'v>(value: &'v [u8], scheme: &str) -> Option<&'v [u8]> {
    let (own, rest) = value.split_at_checked(scheme.len())?;
    // Targets also accept a tab or nothing after the scheme, so that must be verified too.
    (own.eq_ignore_ascii_case(scheme.as_bytes()) && !rest.is_empty()).then(|| rest.trim_ascii())
}

/// The value of a header or a cookie, unless it is empty. If repeated values differ, a target might
/// read another one than we do.
pub(super) fn only_value<'v>(
    mut values: impl Iterator<Item = &'v [u8]>,
) -> Result<Option<&'v [u8]>, Reason> {
    let first = values.next();
    if values.any(|other| Some(other) != first) {
        return Err(Reason::CredentialsRepeated);
    }
    Ok(first.filter(|value| !value.is_empty()))
}
