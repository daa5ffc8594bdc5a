//! What the authentication schemes of a route must agree on: which of them checks a request, and
//! which headers identify its client to targets.

use std::collections::BTreeSet;
use std::sync::Arc;

use evenkeel_config::{Jwt, JwtRule};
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
pub(super) fn token_config<'c>(ctx: &'c CompileContext<'_>) -> Option<&'c Arc<Jwt>> {
    let rules = &ctx.policies()?.access_control;
    match &rules.jwt {
        JwtRule::Own(own) => Some(own),
        // A route that requires a password should not also admit everyone who has a token.
        JwtRule::Inherited if rules.basic_auth.is_none() => ctx.input.listener.jwt(),
        JwtRule::Inherited | JwtRule::Off => None,
    }
}

/// The names of the headers that identify the client to targets, in lower case. Targets may trust
/// those of the listener on all its routes.
pub(in crate::filters) fn identity_header_names(ctx: &CompileContext<'_>) -> Vec<Box<str>> {
    let Some(policies) = ctx.policies() else { return Vec::new() };
    let tokens = ctx.input.listener.jwt().into_iter().chain(token_config(ctx));
    let of_tokens = tokens.flat_map(|jwt| &jwt.headers).map(|(name, _)| &**name);
    let passwords = policies.access_control.basic_auth.as_ref();
    let names: BTreeSet<&str> =
        of_tokens.chain(passwords.and_then(|auth| auth.user_header.as_deref())).collect();
    names.into_iter().map(Into::into).collect()
}

/// What follows `scheme` in the request's `Authorization`.
pub(super) fn authorization<'r>(ctx: &RequestContext<'r>, scheme: &str) -> Option<&'r [u8]> {
    strip_scheme(ctx.request.fields.get(FieldKind::Authorization)?, scheme)
}

pub(super) fn strip_scheme<'v>(value: &'v [u8], scheme: &str) -> Option<&'v [u8]> {
    let (own, rest) = value.split_at_checked(scheme.len())?;
    let rest = rest.strip_prefix(b" ")?;
    own.eq_ignore_ascii_case(scheme.as_bytes()).then(|| rest.trim_ascii())
}
