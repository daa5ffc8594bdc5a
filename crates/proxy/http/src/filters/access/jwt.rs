//! `jwt`: signed tokens (RFC 6750). A valid token is kept for later filters as an
//! `Rc<VerifiedToken>`.

use std::io::Write as _;
use std::rc::Rc;
use std::sync::Arc;

use evenkeel_config::{Jwt as JwtConfig, TokenLocation};
use evenkeel_http1::{FieldName, Head, remove_other_cookies};
use evenkeel_net::rt;
use evenkeel_state::{KeyFetch, KeyRefresh, Pool, TokenVerifier, VerifiedToken};
use evenkeel_types::Reason;

use super::credentials::{self, Credentials, Schemes, find_token, without_scheme};
use super::watch::token::AcceptedToken;
use crate::filters::{
    CompileContext, Explanation, Filter, FilterState, Flow, Phase, RequestContext, Stop,
};
use crate::piko;

pub(in crate::filters) fn compile(ctx: &mut CompileContext<'_>) -> Option<Box<dyn Filter>> {
    let config = credentials::token_config(ctx)?;
    // Routes share the listener's verifier, and so its entries in the workers' token caches.
    let tokens = match ctx.input.listener_tokens {
        Some(tokens) if tokens.config == *config => Arc::clone(tokens),
        _ => ctx.input.token_verifier(config),
    };
    ctx.exports.tokens = Some(Arc::clone(&tokens));
    Some(Box::new(Jwt { tokens, schemes: Schemes::of(ctx) }))
}

#[derive(Debug)]
struct Jwt {
    tokens: Arc<TokenVerifier>,
    schemes: Schemes,
}

impl Jwt {
    /// Verifies the request's token. Returns `None` if it needs none.
    fn authenticate(
        &self,
        ctx: &RequestContext<'_>,
        head: &mut Head,
        state: &mut FilterState,
    ) -> Result<Option<Rc<VerifiedToken>>, Reason> {
        let config = &self.tokens.config;
        let token = match self.schemes.choose(ctx)? {
            Credentials::Password | Credentials::Login => {
                remove_other_tokens(head, &config.from, None);
                return Ok(None);
            }
            Credentials::Token(Some(value)) => {
                Some(credentials::strip_scheme(value, "bearer").ok_or(Reason::TokenMalformed)?)
            }
            Credentials::Token(None) => find_token(&config.from, ctx)?,
        };
        remove_other_tokens(head, &config.from, token);
        let Some(token) = token else {
            // Beside `basic_auth`, the token is only an alternative to the password.
            let needs_none = config.is_optional && !self.schemes.has_passwords();
            return if needs_none { Ok(None) } else { Err(Reason::CredentialsMissing) };
        };
        let token = std::str::from_utf8(token).map_err(|_| Reason::TokenMalformed)?;
        let verified = ctx.parse_ctx.worker.verify(&self.tokens, token);
        let verified = verified.inspect_err(|reason| self.refresh_keys(token, *reason, ctx))?;

        // On a route for any host, a client could send the name of the service that its token is for.
        let route = ctx.route_match.route(ctx.parse_ctx.view);
        let has_host = route.is_some_and(|route| route.when.host.is_some());
        if !verified.is_for(has_host.then(|| ctx.request.host_name())) {
            return Err(Reason::TokenMisdirected);
        }

        if ctx.is_lasting {
            state.insert(ctx.parse_ctx.worker_state, AcceptedToken::new(token));
        }
        Ok(Some(verified))
    }

    /// Makes the request wait for newer keys, if they might verify its rejected token.
    #[cold]
    fn refresh_keys(&self, token: &str, reason: Reason, ctx: &RequestContext<'_>) {
        let reread = &ctx.parse_ctx.reread;
        if !ctx.parse_ctx.is_dry_run
            && !reread.is_over()
            && let KeyRefresh::Fetching(fetch) = self.tokens.refresh_keys(token, reason)
        {
            reread.after(async move {
                rt::timeout(KeyFetch::TIMEOUT, fetch.wait()).await;
            });
        }
    }
}

impl Filter for Jwt {
    fn phases(&self) -> &'static [Phase] {
        &[Phase::RequestHead, Phase::Rejection, Phase::RequestTrailers]
    }

    fn request_head(
        &self,
        ctx: &RequestContext<'_>,
        head: &mut Head,
        state: &mut FilterState,
    ) -> Result<Flow, Stop> {
        let Some(token) = self.authenticate(ctx, head, state).map_err(Stop::Deny)? else {
            return Ok(Flow::Continue);
        };
        head.add_lines(&token.lines);
        let result = if !token.is_entitled {
            Err(Stop::Deny(Reason::ClaimsMissing))
        } else if !piko::permits_request(&token, ctx.routed()) {
            Err(Stop::Deny(Reason::EndpointDenied))
        } else {
            Ok(Flow::Continue)
        };
        state.insert(ctx.parse_ctx.worker_state, token);
        result
    }

    /// Adds the challenge, including what is wrong with the request's token.
    fn rejection(&self, reason: Reason, fields: &mut Head) {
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
        fields.add_with("www-authenticate", |out| {
            out.extend_from_slice(b"Bearer realm=\"restricted\"");
            if let Some(error) = error {
                // Writing to memory does not fail.
                let _ = write!(out, ", error=\"{error}\", error_description=\"{reason}\"");
            }
        });
    }

    fn drops_trailer(&self, name: FieldName<'_>) -> bool {
        match &self.tokens.config.from {
            TokenLocation::NamedHeader(own) => name.is_read_as(own),
            _ => name.is("authorization") || name.is("cookie"),
        }
    }

    fn permits_pool(&self, pool: &Pool, state: &FilterState) -> bool {
        state.get::<Rc<VerifiedToken>>().is_none_or(|token| piko::permits_pool(token, pool))
    }

    fn explain(&self, _: &RequestContext<'_>, state: &FilterState, out: &mut Explanation) {
        let is_entitled = state.get::<Rc<VerifiedToken>>().map(|token| token.is_entitled);
        let is_met = is_entitled.unwrap_or(state.stop.is_none());
        let text = match is_entitled {
            None if is_met => "this request needs no token",
            None => "requires a valid token",
            Some(true) => "the token is valid",
            Some(false) => "the token is valid, but lacks a claim",
        };
        out.require("jwt", is_met, text.to_owned() + &effective_rules(&self.tokens.config));
    }
}

/// The rules, inherited or not, each after a semicolon.
fn effective_rules(config: &JwtConfig) -> String {
    let rules = &config.rules;
    let algorithms = rules.algorithms.iter().map(|one| one.as_str().to_owned()).collect();
    let lists =
        [("issuer", &rules.issuers), ("audience", &rules.audiences), ("algorithm", &algorithms)];
    let lists = lists.into_iter().filter(|(_, values)| !values.is_empty());
    let lists = lists.map(|(key, values)| format!("; {key} {}", values.join(" or ")));
    let claims = config.require.iter().map(|(claim, value)| format!("; {claim} = {value}"));
    let from = (config.from != TokenLocation::Header).then(|| format!("; from {}", config.from));
    lists.chain(claims).chain(from).chain(config.is_optional.then(|| "; optional".into())).collect()
}

/// Leaves nothing but the `verified` token where a target may look for it.
fn remove_other_tokens(head: &mut Head, from: &TokenLocation, verified: Option<&[u8]>) {
    match from {
        TokenLocation::Header => {}
        TokenLocation::Cookie(name) => remove_other_cookies(head, name, verified),
        TokenLocation::NamedHeader(name) => {
            let is_verified =
                head.get_all(name).all(|value| Some(without_scheme(value)) == verified);
            head.remove_if(|own| own.is_read_as(name) && !(is_verified && own.is(name)));
        }
    }
}
