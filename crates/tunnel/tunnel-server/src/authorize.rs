//! Authorizes a token and a certificate for an endpoint, with Piko's rules and error messages.

use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use evenkeel_config::TunnelService;
use evenkeel_http1::RequestHead;
use evenkeel_net::{Stream, rt};
use evenkeel_state::{KeyFetch, KeyRefresh, ListenerView, TokenVerifier, Worker};
use evenkeel_tls::{ClientIdentity, is_same_hash, sha256};
use evenkeel_tunnel_transport::TENANT_HEADER;
use evenkeel_types::{Reason, is_unsafe_char};

use crate::rejection::Rejection;

/// How much of the owner of a signed token is shown.
const MAX_OWNER_CHARS: usize = 128;

/// The credentials presented in a handshake. An agent's are kept, since they may have to be checked
/// against new keys later.
pub(crate) struct Credentials {
    tenant: Option<Box<[u8]>>,
    /// The token, or what is wrong with its header.
    token: Result<Box<[u8]>, &'static str>,
    /// The alternative names in the client certificate. Kept even if the configuration ignores
    /// them, since a reload can change that.
    names: Box<[String]>,
}

impl Credentials {
    pub(crate) fn of(request: &RequestHead<'_>, sender: &Stream) -> Self {
        let tenant = request.fields.find(TENANT_HEADER).filter(|id| !id.is_empty());
        let identity =
            sender.negotiated_tls().and_then(|agreed| ClientIdentity::read(&agreed.certificate?));
        let names = identity.map(|identity| identity.names.into_boxed_slice()).unwrap_or_default();
        Self { tenant: tenant.map(Box::from), token: bearer_token(request).map(Box::from), names }
    }

    /// The same tenant and certificate with another token.
    pub(crate) fn with_token(&self, token: &str) -> Self {
        Self {
            tenant: self.tenant.clone(),
            token: Ok(Box::from(token.as_bytes())),
            names: self.names.clone(),
        }
    }

    /// One line each for the tenant, the token and every name, for another process.
    pub(crate) fn to_lines(&self) -> String {
        let secrets =
            [self.tenant.as_deref(), self.token.as_deref().ok()].map(Option::unwrap_or_default);
        let fields = secrets.into_iter().chain(self.names.iter().map(String::as_bytes));
        // An agent must not be able to add fields or records.
        let lines = fields.map(|field| String::from_utf8_lossy(field).replace(['\n', '\0'], " "));
        lines.collect::<Vec<_>>().join("\n")
    }

    /// Reads [`Credentials::to_lines`].
    pub(crate) fn from_lines<'l>(mut lines: impl Iterator<Item = &'l str>) -> Self {
        let mut field =
            || lines.next().filter(|line| !line.is_empty()).map(|line| line.as_bytes().into());
        let tenant = field();
        let token = field().ok_or("missing authorization");
        Self { tenant, token, names: lines.map(str::to_owned).collect() }
    }

    fn token(&self) -> Result<&[u8], Rejection> {
        self.token.as_deref().map_err(|message| Rejection::new(Reason::AgentRefused, *message))
    }
}

/// The permission to use an endpoint.
#[derive(Clone)]
pub(crate) struct Permission {
    /// The expiry, as time since the Unix epoch.
    until: Duration,
    /// `None` if no signature was needed.
    inputs: Option<VerificationInputs>,
    /// Whose token it was given for, if that is known.
    pub(crate) owner: Option<Arc<str>>,
}

impl Permission {
    fn unlimited(owner: Option<&str>) -> Self {
        Self { until: Duration::MAX, inputs: None, owner: owner.map(Arc::from) }
    }

    /// The remaining validity.
    pub(crate) fn valid_for(&self) -> Duration {
        self.until.saturating_sub(UNIX_EPOCH.elapsed().unwrap_or_default())
    }

    /// Whether it was given for a signed token.
    pub(crate) fn is_signed(&self) -> bool {
        self.inputs.is_some()
    }

    /// Whether its keys have been replaced since, which needs no reload.
    pub(crate) fn keys_changed(&self) -> bool {
        self.inputs.as_ref().is_some_and(|inputs| inputs.tokens.keys().version() != inputs.keys)
    }
}

/// Everything that the verification of a signed token depends on, except the time.
#[derive(Clone)]
struct VerificationInputs {
    tokens: Arc<TokenVerifier>,
    /// The version of the keys.
    keys: Option<u64>,
    requires_endpoints: bool,
}

impl VerificationInputs {
    fn is_same_as(&self, other: &Self) -> bool {
        (self.keys, self.requires_endpoints) == (other.keys, other.requires_endpoints)
            && self.tokens.config == other.tokens.config
    }
}

/// Checks whether these credentials allow using the endpoint. If they had a permission `before`,
/// the signature is only verified again if the result could differ.
pub(crate) fn authorize(
    credentials: &Credentials,
    worker: Option<&Worker>,
    view: &ListenerView,
    service: &TunnelService,
    endpoint: &str,
    before: Option<&Permission>,
) -> Result<Permission, Rejection> {
    // Check the certificate first, since a token check is deferred while its keys are missing.
    if !service.certifies(&credentials.names, endpoint) {
        return Err(not_permitted());
    }
    let unknown = || Rejection::new(Reason::AgentRefused, "unknown tenant");
    let signed = |tokens: &Arc<TokenVerifier>| -> Result<Permission, Rejection> {
        let keys = tokens.keys().version();
        // The tokens of a tenant are limited to its own endpoints anyway.
        let requires_endpoints = service.requires_endpoints.unwrap_or(credentials.tenant.is_none());
        let inputs = VerificationInputs { tokens: Arc::clone(tokens), keys, requires_endpoints };
        let verified = match before {
            Some(same @ Permission { inputs: Some(previous), .. })
                if previous.is_same_as(&inputs) =>
            {
                same.clone()
            }
            _ => verify(credentials, worker, &inputs, endpoint)?,
        };
        Ok(Permission { inputs: Some(inputs), ..verified })
    };
    if let Some(id) = credentials.tenant.as_deref() {
        let mut tenants = service.tenants.iter().zip(&*view.tenants);
        let (tenant, tokens) =
            tenants.find(|(tenant, _)| tenant.id.as_bytes() == id).ok_or_else(unknown)?;
        let permission = signed(tokens)?;
        return if tenant.owns(endpoint) { Ok(permission) } else { Err(not_permitted()) };
    }
    let has_static = service.token.is_some() || service.tokens.is_some();
    let result =
        if has_static { check_static_token(credentials.token()?, service, endpoint) } else { None };
    match (result, &view.tokens) {
        (Some(result), _) => result,
        (None, Some(tokens)) => signed(tokens),
        (None, None) if has_static => Err(Rejection::new(Reason::AgentRefused, "invalid token")),
        (None, None) if !service.tenants.is_empty() => Err(unknown()),
        (None, None) => Ok(Permission::unlimited(None)),
    }
}

/// The listener's service, if it accepts agents or, with `is_client`, the clients of `forward`.
pub(crate) fn service_for(view: &ListenerView, is_client: bool) -> Option<&TunnelService> {
    let service = view.config.tunnel()?;
    let is_accepted = if is_client { service.forwards } else { service.accepts_agents };
    is_accepted.then_some(service)
}

/// Requests newer keys, if they might verify a token that was rejected for this reason.
pub(crate) fn refresh_keys(
    credentials: &Credentials,
    view: &ListenerView,
    reason: Reason,
) -> KeyRefresh {
    let tokens = match (credentials.tenant.as_deref(), view.config.tunnel()) {
        (Some(id), Some(service)) => {
            let mut tenants = service.tenants.iter().zip(&*view.tenants);
            tenants.find(|(tenant, _)| tenant.id.as_bytes() == id).map(|(_, tokens)| tokens)
        }
        _ => view.tokens.as_ref(),
    };
    match (tokens, credentials.token()) {
        (Some(tokens), Ok(token)) => tokens.refresh_keys(&String::from_utf8_lossy(token), reason),
        _ => KeyRefresh::Pointless,
    }
}

/// Runs `check`, and again if `refresh` brings keys that might change its result.
///
/// Piko's agents exit after 401. So if the latest keys cannot be fetched in time, the rejection has
/// status 503.
pub(crate) async fn with_latest_keys<T, F: Future<Output = Result<T, Rejection>>>(
    check: impl Fn() -> F,
    refresh: impl FnOnce(Reason) -> KeyRefresh,
) -> Result<T, Rejection> {
    let rejection = match check().await {
        Ok(accepted) => return Ok(accepted),
        Err(rejection) => rejection,
    };
    let (result, are_keys_latest) = match refresh(rejection.reason) {
        KeyRefresh::Pointless => return Err(rejection),
        KeyRefresh::Postponed => (Err(rejection), false),
        KeyRefresh::Fetching(fetch) => {
            let are_keys_latest = rt::timeout(KeyFetch::TIMEOUT, fetch.wait()).await == Some(true);
            (check().await, are_keys_latest)
        }
    };
    result.map_err(|rejection| match rejection.reason {
        reason @ Reason::TokenKeyUnknown if !are_keys_latest => {
            Rejection::new(reason, "the key of the token is not known yet").with_status(503)
        }
        _ => rejection,
    })
}

/// Whether a static token is valid for the endpoint; `None` if the listener does not have this
/// token. A token that is listed twice is valid for the endpoints of both entries.
fn check_static_token(
    token: &[u8],
    service: &TunnelService,
    endpoint: &str,
) -> Option<Result<Permission, Rejection>> {
    let hash = sha256(token);
    if service.token.as_ref().is_some_and(|own| is_same_hash(&hash, &sha256(own.0.as_bytes()))) {
        return Some(Ok(Permission::unlimited(Some("shared"))));
    }

    let entries = service.tokens.iter().flatten().enumerate();
    let matching = entries.filter(|(_, entry)| is_same_hash(&hash, &entry.sha256.0));
    let (index, entry) = matching.max_by_key(|(_, entry)| entry.permits(endpoint))?;
    if !entry.permits(endpoint) {
        return Some(Err(not_permitted()));
    }

    let owner = entry.name.as_ref().map_or_else(|| format!("#{}", index + 1), ToString::to_string);
    Some(Ok(Permission::unlimited(Some(&owner))))
}

fn not_permitted() -> Rejection {
    Rejection::new(Reason::EndpointDenied, "endpoint not permitted")
}

/// Verifies a signed token for the endpoint.
fn verify(
    credentials: &Credentials,
    worker: Option<&Worker>,
    inputs: &VerificationInputs,
    endpoint: &str,
) -> Result<Permission, Rejection> {
    let token = String::from_utf8_lossy(credentials.token()?);
    let verified = match worker {
        Some(worker) => worker.verify(&inputs.tokens, &token),
        None => inputs.tokens.verify_uncached(&token),
    };
    let bearer = verified.map_err(|reason| {
        match reason {
            // After 401, agents of Piko would give up.
            Reason::KeysMissing => Rejection::new(reason, "the keys for tokens are not known yet"),
            Reason::TokenExpired => Rejection::new(reason, "expired token"),
            _ => Rejection::new(reason, "invalid token"),
        }
    })?;
    if !bearer.is_for(None) {
        return Err(Rejection::new(Reason::TokenMisdirected, "invalid token"));
    }
    let lacks_endpoints = inputs.requires_endpoints && bearer.endpoints.is_none();
    if !bearer.is_entitled || lacks_endpoints || !bearer.permits(endpoint.as_bytes()) {
        return Err(not_permitted());
    }
    let leeway = inputs.tokens.config.rules.leeway;
    let until = bearer.claims.expires().map_or(Duration::MAX, |end| end.saturating_add(leeway));
    Ok(Permission {
        until,
        inputs: None,
        owner: signed_owner(credentials, bearer.claims.subject()),
    })
}

/// `TENANT/SUBJECT`, or the one of them that exists, safe to print.
fn signed_owner(credentials: &Credentials, subject: Option<&str>) -> Option<Arc<str>> {
    let tenant = credentials.tenant.as_deref().and_then(|id| str::from_utf8(id).ok());
    let parts: Vec<_> = tenant.into_iter().chain(subject).collect();
    let owner = parts.join("/").replace(is_unsafe_char, " ");
    (!owner.is_empty()).then(|| format!("{owner:.MAX_OWNER_CHARS$}").into())
}

/// The token in Piko's own header, or else in the standard one.
fn bearer_token<'r>(request: &RequestHead<'r>) -> Result<&'r [u8], &'static str> {
    let credentials = request
        .fields
        .find("x-piko-authorization")
        .filter(|credentials| !credentials.is_empty())
        .or_else(|| request.fields.find("authorization"));
    let credentials = credentials.ok_or("missing authorization")?;
    let space = credentials.iter().position(|byte| *byte == b' ').ok_or("invalid authorization")?;
    let (scheme, token) = credentials.split_at(space);
    if scheme.eq_ignore_ascii_case(b"bearer") {
        Ok(token.trim_ascii())
    } else {
        Err("unsupported auth type")
    }
}
