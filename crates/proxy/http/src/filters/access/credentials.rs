//! What the authentication schemes of a route must agree on: which of them checks a request.

use std::sync::Arc;

use data_encoding::BASE64;
use evenkeel_config::{Jwt, TokenLocation};
use evenkeel_http1::{FieldKind, cookie_values};
use evenkeel_types::Reason;

use crate::filters::{CompileContext, RequestContext};
use crate::piko;

/// The schemes that a route accepts. With several, one of them is enough.
#[derive(Debug, Clone)]
pub(super) struct Schemes {
    passwords: bool,
    tokens: Option<TokenLocation>,
    login: bool,
}

/// The credentials that decide about a request. They may be absent from it.
#[derive(Debug, Clone, Copy)]
pub(super) enum Credentials<'r> {
    Password,
    /// With the value of `x-piko-authorization`, if that takes precedence over other headers.
    Token(Option<&'r [u8]>),
    Login,
}

impl Schemes {
    pub(super) fn of(ctx: &CompileContext<'_>) -> Self {
        let guards = ctx.policies().map(|all| &all.access_control);
        Self {
            passwords: guards.is_some_and(|own| own.basic_auth.is_some()),
            tokens: token_config(ctx).map(|jwt| jwt.from.clone()),
            login: guards.is_some_and(|own| own.login.is_some()),
        }
    }

    pub(super) fn has_passwords(&self) -> bool {
        self.passwords
    }

    pub(super) fn has_alternative_to_login(&self) -> bool {
        self.passwords || self.tokens.is_some()
    }

    pub(super) fn choose<'r>(&self, ctx: &RequestContext<'r>) -> Result<Credentials<'r>, Reason> {
        if ctx.request.fields.values(FieldKind::Authorization).nth(1).is_some() {
            return Err(Reason::CredentialsRepeated);
        }
        let has_password = || self.passwords && authorization(ctx, "basic").is_some();

        let Some(from) = &self.tokens else {
            let is_login = self.login && !has_password();
            return Ok(if is_login { Credentials::Login } else { Credentials::Password });
        };
        Ok(match piko::authorization(ctx.routed())? {
            None if has_password() => Credentials::Password,
            None if self.login && find_token(from, ctx)?.is_none() => Credentials::Login,
            piko => Credentials::Token(piko),
        })
    }
}

/// The tokens that a route accepts.
pub(in crate::filters) fn token_config<'c>(ctx: &'c CompileContext<'_>) -> Option<&'c Arc<Jwt>> {
    ctx.policies()?.access_control.tokens(ctx.input.listener.jwt())
}

pub(super) fn find_token<'r>(
    from: &TokenLocation,
    ctx: &RequestContext<'r>,
) -> Result<Option<&'r [u8]>, Reason> {
    let fields = &ctx.request.fields;
    match (from, authorization(ctx, "bearer")) {
        (TokenLocation::NamedHeader(name), _) => {
            only_value(fields.find_all(name).map(without_scheme))
        }
        (TokenLocation::Cookie(name), None) => only_value(cookie_values(fields, name)),
        (_, bearer) => Ok(bearer),
    }
}

pub(super) fn without_scheme(value: &[u8]) -> &[u8] {
    strip_scheme(value, "bearer").unwrap_or(value)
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

/// The user whom a request names in `Authorization: Basic`.
pub(in crate::filters) fn basic_user(ctx: &RequestContext<'_>) -> Option<String> {
    split_basic(&basic_credentials(ctx).ok()?).map(|(name, _)| name.to_owned())
}

/// The request's credentials, `NAME:PASSWORD`.
pub(super) fn basic_credentials(ctx: &RequestContext<'_>) -> Result<Vec<u8>, Reason> {
    let encoded = authorization(ctx, "basic").ok_or(Reason::CredentialsMissing)?;
    BASE64.decode(encoded).map_err(|_| Reason::CredentialsRefused)
}

pub(super) fn split_basic(credentials: &[u8]) -> Option<(&str, &[u8])> {
    let colon = credentials.iter().position(|&b| b == b':')?;
    Some((std::str::from_utf8(&credentials[..colon]).ok()?, &credentials[colon + 1..]))
}
