//! Whether a token is good for an endpoint, by the rules and with the words of Piko.

use std::time::{Duration, UNIX_EPOCH};

use evenkeel_base::Reason;
use evenkeel_config::TunnelService;
use evenkeel_pki::sha256;
use evenkeel_state::{Admitted, Tokens};
use evenkeel_wire::RequestHead;
use evenkeel_wire::tunnel::TENANT;

use crate::refusal::Refusal;

/// The claim of a token that limits it to some endpoints.
const ENDPOINTS: &str = "piko.endpoints";

/// For how long the token in this request lets its sender use the endpoint.
pub(crate) fn authorize(
    request: &RequestHead<'_>,
    open: &Admitted,
    service: &TunnelService,
    endpoint: &str,
) -> Result<Duration, Refusal> {
    let unknown = || Refusal::new(Reason::AgentRefused, 401, "unknown tenant");
    if let Some(id) = request.fields.find(TENANT).filter(|id| !id.is_empty()) {
        let mut tenants = service.tenants.iter().zip(&*open.view.tenants);
        let (tenant, tokens) = tenants.find(|(tenant, _)| tenant.id.as_bytes() == id).ok_or_else(unknown)?;
        let valid_for = verify(request, open, (service, tokens), endpoint)?;
        return if tenant.owns(endpoint) { Ok(valid_for) } else { Err(not_permitted()) };
    }
    match (&service.token, &open.view.tokens) {
        (_, Some(tokens)) => verify(request, open, (service, tokens), endpoint),
        // Hashes differ at once if the tokens do, so the time of the comparison tells nothing about the token.
        (Some(token), None) if sha256(sent_token(request)?) != sha256(token.0.as_bytes()) => {
            Err(Refusal::new(Reason::AgentRefused, 401, "invalid token"))
        }
        (None, None) if !service.tenants.is_empty() => Err(unknown()),
        _ => Ok(Duration::MAX),
    }
}

fn not_permitted() -> Refusal {
    Refusal::new(Reason::ClaimsMissing, 401, "endpoint not permitted")
}

fn verify(
    request: &RequestHead<'_>,
    open: &Admitted,
    (service, tokens): (&TunnelService, &Tokens),
    endpoint: &str,
) -> Result<Duration, Refusal> {
    let bearer =
        open.worker.verify(tokens, &String::from_utf8_lossy(sent_token(request)?)).map_err(|reason| {
            match reason {
                // After 401, agents of Piko would give up.
                Reason::KeysMissing => Refusal::new(reason, 503, "the keys for tokens are not known yet"),
                Reason::TokenExpired => Refusal::new(reason, 401, "expired token"),
                _ => Refusal::new(reason, 401, "invalid token"),
            }
        })?;
    let is_for_all = bearer.claims.is_empty(ENDPOINTS) && !service.requires_endpoints;
    if !bearer.is_entitled
        || !(is_for_all || bearer.claims.values(ENDPOINTS).iter().any(|name| name == endpoint))
    {
        return Err(not_permitted());
    }
    let end =
        bearer.claims.expires().map_or(Duration::MAX, |end| end.saturating_add(tokens.config.rules.leeway));
    Ok(end.saturating_sub(UNIX_EPOCH.elapsed().unwrap_or_default()))
}

/// The token in Piko's own header, or else in the standard one.
fn sent_token<'r>(request: &RequestHead<'r>) -> Result<&'r [u8], Refusal> {
    let refuse = |told: &str| Refusal::new(Reason::AgentRefused, 401, told);
    let sent = request.fields.find("x-piko-authorization").or_else(|| request.fields.find("authorization"));
    let sent = sent.ok_or_else(|| refuse("missing authorization"))?;
    let space = sent.iter().position(|byte| *byte == b' ').ok_or_else(|| refuse("invalid authorization"))?;
    let (scheme, token) = sent.split_at(space);
    if scheme.eq_ignore_ascii_case(b"bearer") {
        Ok(token.trim_ascii())
    } else {
        Err(refuse("unsupported auth type"))
    }
}
