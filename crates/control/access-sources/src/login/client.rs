//! The requests that go to a login provider directly, and not through a browser.

use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Once};
use std::time::{Duration, SystemTime};

use evenkeel_auth::jwt::VerifyingKeys;
use evenkeel_auth::login::{
    Attempt, AuthMethod, Callback, Client, CompletedLogin, Grant, Identity, LoginError, Metadata,
    Prompt, Seed, Session, TokenRequest, Tokens,
};
use evenkeel_config::{
    Admission, JsonBudget, OpenIdClient, RouteLogin, ServiceUrl, redirected_url,
};
use evenkeel_discovery::{NameResolver, RemoteService};
use evenkeel_http_client::{Bytes, Error, Request, Response};
use evenkeel_state::ReturnedLogin;
use evenkeel_types::{Reason, decode_text};
use parking_lot::Mutex;
use tokio::time::{Instant, timeout};
use tracing::warn;

use crate::document;

/// For each request. A browser waits meanwhile.
const TIMEOUT: Duration = Duration::from_secs(5);
/// How long a key that the provider has withdrawn is still trusted.
const MAX_KEY_AGE: Duration = Duration::from_secs(300);
const MAX_RESPONSE_BYTES: usize = 1 << 20;
/// The beginning of a JSON object in Base64.
const JWT_PREFIX: &[u8] = b"ey";
const FORM: &str = "application/x-www-form-urlencoded";

pub(super) struct ProviderClient {
    pub(super) config: Arc<OpenIdClient>,
    pub(super) names: NameResolver,
    /// The provider's keys, and when they were fetched.
    keys: Mutex<Option<(Arc<VerifyingKeys>, Instant)>>,
    /// The method that the provider has accepted after it rejected the other one.
    auth_method: Mutex<Option<AuthMethod>>,
    refusal_warning: Once,
    pub(super) missing_token_warning: Once,
    pub(super) is_renewal_failing: AtomicBool,
}

/// What a provider does with a redirect address.
pub(super) enum AddressTrial {
    Accepted,
    /// With a sentence for the operator.
    Rejected(String),
    Unknown,
}

/// A complete response.
pub(super) struct Reply {
    pub(super) status: u16,
    pub(super) date: Option<String>,
    pub(super) body: Bytes,
    location: Option<String>,
}

impl ProviderClient {
    pub(super) fn new(config: Arc<OpenIdClient>, names: NameResolver) -> Self {
        Self {
            config,
            names,
            keys: Mutex::default(),
            auth_method: Mutex::default(),
            refusal_warning: Once::new(),
            missing_token_warning: Once::new(),
            is_renewal_failing: AtomicBool::new(false),
        }
    }

    pub(super) async fn metadata(&self) -> Result<Metadata, LoginError> {
        let body = self.get(self.config.url.clone()).await?;
        let text = decode_text(&body).map_err(|error| LoginError::invalid(error.to_string()))?;
        Metadata::parse(&text, &self.config.issuers, self.config.internal_url().as_deref())
    }

    /// Exchanges the code, and makes a session for the routes of the login's host.
    pub(super) async fn finish(
        &self,
        metadata: &Metadata,
        login: &ReturnedLogin,
    ) -> Result<CompletedLogin, LoginError> {
        let ReturnedLogin { callback, attempt, redirect_uri, host } = login;
        let reply = self.redeem(metadata, attempt, callback.code(metadata)?, redirect_uri).await?;
        let tokens = Tokens::parse(reply.status, &reply.body)?;
        let identity = self.verify(metadata, &tokens, Some(attempt)).await?;

        let no_seed = || LoginError::new(Reason::Internal, "there are no random numbers");
        let seed = Seed::generate().ok_or_else(no_seed)?;
        let mut grant = Grant::new(&tokens.terms, &identity, self.holder(), unix_time(), seed);
        if let Some(grant) = &mut grant {
            grant.has_userinfo = self.describes_user(metadata, &tokens).await == Some(true);
        }

        let mut session = self.session_of(metadata, &tokens, identity, host, unix_time()).await?;
        session.grant = grant;
        Ok(CompletedLogin { session, logout_hint: tokens.into_logout_hint(metadata) })
    }

    /// See [`Grant::holder`].
    pub(super) fn holder(&self) -> u64 {
        self.names.registry().snapshot().secret.fingerprint()
    }

    /// A session without a grant, with the claims that the routes of the host use.
    pub(super) async fn session_of(
        &self,
        metadata: &Metadata,
        tokens: &Tokens,
        mut identity: Identity,
        host: &str,
        issued: Duration,
    ) -> Result<Session, LoginError> {
        let rules = self.rules_of(host);
        let lacks_claim = rules.iter().flat_map(|rule| rule.claims()).any(|own| !identity.has(own));
        let mut refusal = None;
        if let Some(endpoint) = &metadata.userinfo_endpoint
            && (lacks_claim || !identity.has_name())
        {
            match self.userinfo(endpoint, tokens).await {
                Ok(body) => identity.add_userinfo(&body)?,
                // A session would keep the gap long after the outage.
                Err(error) if lacks_claim && error.reason == Reason::LoginUnavailable => {
                    return Err(error);
                }
                Err(error) if lacks_claim => refusal = Some(error),
                // The name is only for display.
                Err(_) => {}
            }
        }

        let mut session = Session::new(&identity, issued);
        rules.iter().for_each(|rule| rule.prepare(&identity, &mut session));
        session.keep_user(&identity);
        session.set_scopes(&self.config.scopes);

        // ADFS refuses all requests for userinfo, so the user gets the routes that the ID token opens.
        if let Some(error) = refusal {
            if self.missing_claim(host, &session).is_some() {
                return Err(error);
            }
            self.refusal_warning.call_once(|| {
                warn!("login {}: {error}; only the claims of ID tokens are used", self.config.name);
            });
        }
        Ok(session)
    }

    /// The fault in the set-up, if a missing claim keeps this user from all routes of the host.
    pub(super) fn missing_claim(&self, host: &str, session: &Session) -> Option<LoginError> {
        let missing = |rule: &Arc<RouteLogin>| match rule.admit(session) {
            Admission::Rejected(Reason::LoginClaimMissing, claim) => Some(claim),
            _ => None,
        };
        let claim = self.rules_of(host).iter().map(missing).collect::<Option<Vec<_>>>()?.pop()?;

        let detail = format!("the provider has sent no claim {claim:?} for the last user");
        Some(LoginError::new(Reason::LoginClaimMissing, detail))
    }

    /// Exchanges a code.
    pub(super) async fn redeem(
        &self,
        metadata: &Metadata,
        attempt: &Attempt,
        code: &str,
        redirect_uri: &str,
    ) -> Result<Reply, LoginError> {
        let client = self.config.client();
        let request = |method| TokenRequest::new(method, client, attempt, code, redirect_uri);
        self.request_as_client(metadata, &request, TIMEOUT).await
    }

    /// Sends the secret the other way if the provider rejects the client. The metadata cannot tell which
    /// method a client is registered for, and LemonLDAP::NG does not decode a secret in `Authorization`.
    pub(super) async fn request_as_client(
        &self,
        metadata: &Metadata,
        request: &(dyn Fn(AuthMethod) -> TokenRequest + Sync),
        within: Duration,
    ) -> Result<Reply, LoginError> {
        let accepted = *self.auth_method.lock();
        let method = accepted.unwrap_or(metadata.auth_method);

        let first = self.request_tokens(metadata, request(method), within).await?;
        if self.config.client_secret.is_none() || !first.may_reject_client() {
            return Ok(first);
        }

        let second = self.request_tokens(metadata, request(method.other()), within).await?;

        // The first request may have used up the code. That excuses a failure only once, so that a wrong
        // secret is still reported as such.
        let is_excused = accepted.is_none() && second.status < 500;
        if second.may_reject_client() || second.status != 200 && !is_excused {
            return Ok(first);
        }

        *self.auth_method.lock() = Some(method.other());
        Ok(second)
    }

    async fn request_tokens(
        &self,
        metadata: &Metadata,
        TokenRequest { authorization, body }: TokenRequest,
        within: Duration,
    ) -> Result<Reply, LoginError> {
        let mut headers = vec![("content-type", FORM)];
        headers.extend(authorization.as_deref().map(|value| ("authorization", value)));
        self.send("POST", &metadata.token_endpoint, &headers, body.into(), within).await
    }

    /// The keys that sign its ID tokens, as they are now.
    pub(super) async fn fetch_keys(
        &self,
        metadata: &Metadata,
    ) -> Result<Arc<VerifyingKeys>, LoginError> {
        let Some(location) = &metadata.jwks_uri else { return self.secret_key().map(Arc::new) };

        let keys = VerifyingKeys::jwks(&self.get(self.url(location)?).await?);
        let unusable = |error| LoginError::invalid(format!("its keys cannot be used: {error}"));
        let keys = Arc::new(keys.map_err(unusable)?);

        let mut known = self.keys.lock();
        *known = Some((Arc::clone(&keys), Instant::now()));
        Ok(keys)
    }

    /// The client's secret as the key of ID tokens.
    pub(super) fn secret_key(&self) -> Result<VerifyingKeys, LoginError> {
        let secret = self.config.client().secret.unwrap_or_default();
        VerifyingKeys::secret(secret.as_bytes()).map_err(|error| {
            LoginError::invalid(format!(
                "it signs ID tokens with the client's secret, but {error}; choose a longer one, or \
                 let the provider sign with RS256"
            ))
        })
    }

    /// With `prompt=none`, a provider redirects at once to an address that it knows, and never to
    /// another one (Core §3.1.2.6).
    pub(super) async fn try_address(&self, metadata: &Metadata, address: &str) -> AddressTrial {
        let Ok(reply) = self.try_authorization(metadata, self.config.client(), address).await
        else {
            return AddressTrial::Unknown;
        };

        match reply.location {
            Some(location) if location.starts_with(address) => AddressTrial::Accepted,
            None if reply.status == 400 => AddressTrial::Rejected(format!(
                "the provider rejects the redirect address {address} for the client {:?}; register it there, or correct `client_id`",
                self.config.client_id
            )),
            _ => AddressTrial::Unknown,
        }
    }

    /// Whether this client may ask for `offline_access`. If not, such a request would fail every login.
    pub(super) async fn accepts_offline_access(&self, metadata: &Metadata, address: &str) -> bool {
        let client = Client { is_offline: true, ..self.config.client() };
        let reply = self.try_authorization(metadata, client, address).await;

        let location = reply.ok().and_then(|reply| reply.location).unwrap_or_default();
        let query = location.strip_prefix(address).and_then(|rest| rest.strip_prefix('?'));
        query.and_then(Callback::parse).is_some_and(|callback| callback.only_needs_user())
    }

    async fn try_authorization(
        &self,
        metadata: &Metadata,
        client: Client<'_>,
        address: &str,
    ) -> Result<Reply, LoginError> {
        let url = trial_attempt().url(metadata, client, address, TRIAL, Prompt::Never);
        self.send("GET", &metadata.direct_url(&url), &[], Bytes::new(), TIMEOUT).await
    }

    pub(super) async fn verify(
        &self,
        metadata: &Metadata,
        tokens: &Tokens,
        attempt: Option<&Attempt>,
    ) -> Result<Identity, LoginError> {
        let verify = |keys: &VerifyingKeys| {
            tokens.verify(keys, metadata, self.config.client(), attempt, unix_time())
        };

        if metadata.offers_hmac && tokens.is_signed_with_secret() {
            return verify(&self.secret_key()?);
        }

        let known = self.keys.lock().clone();
        if let Some((keys, fetched)) = known
            && fetched.elapsed() < MAX_KEY_AGE
            && let Ok(identity) = verify(&keys)
        {
            return Ok(identity);
        }

        // Only the provider can send us a token, so clients cannot cause this request at will.
        let keys = self.fetch_keys(metadata).await?;
        verify(&keys)
    }

    /// A browser sends the cookie to all ports of the host, so all listeners count.
    pub(super) fn rules_of(&self, host: &str) -> Vec<Arc<RouteLogin>> {
        let snapshot = self.names.registry().snapshot();
        let routes = snapshot.config.listeners.iter().flat_map(|listener| listener.routes());
        routes
            .filter_map(|route| route.login_at(self.config.name.as_str(), host))
            .cloned()
            .collect()
    }

    /// Whether the userinfo endpoint describes the user of these tokens; `None` if it fails or is missing.
    pub(super) async fn describes_user(
        &self,
        metadata: &Metadata,
        tokens: &Tokens,
    ) -> Option<bool> {
        let endpoint = metadata.userinfo_endpoint.as_ref()?;
        let reply = self.request_userinfo(endpoint, tokens).await.ok()?;
        match reply.status {
            200 => Some(!reply.body.trim_ascii_start().starts_with(b"<")),
            401 | 403 => Some(false),
            _ => None,
        }
    }

    async fn request_userinfo(&self, endpoint: &str, tokens: &Tokens) -> Result<Reply, LoginError> {
        let bearer = format!("Bearer {}", tokens.access_token);
        self.send("GET", endpoint, &[("authorization", &bearer)], Bytes::new(), TIMEOUT).await
    }

    pub(super) async fn userinfo(
        &self,
        endpoint: &str,
        tokens: &Tokens,
    ) -> Result<Bytes, LoginError> {
        let reply = self.request_userinfo(endpoint, tokens).await?;
        let reason = match reply.status {
            200 if reply.body.starts_with(JWT_PREFIX) => {
                let detail = "its userinfo is a JWT; turn off signing and encryption for it";
                return Err(LoginError::invalid(detail));
            }
            200 => return Ok(reply.body),
            429 | 500.. => Reason::LoginUnavailable,
            _ => Reason::LoginInvalid,
        };
        let detail = format!("its userinfo endpoint responds with status {}", reply.status);
        Err(LoginError::new(reason, detail))
    }

    fn url(&self, location: &str) -> Result<ServiceUrl, LoginError> {
        redirected_url(&self.config.url, location, self.config.redirect_tls.as_ref())
            .map_err(|error| LoginError::invalid(error.to_string()))
    }

    async fn get(&self, url: ServiceUrl) -> Result<Vec<u8>, LoginError> {
        let place = place_of(&url);
        let getting =
            document::get_json(url, self.config.redirect_tls.as_ref(), &self.names, &|_, _| "");

        let result = timeout(TIMEOUT, getting).await;
        let result = result.unwrap_or_else(|_| Err(Error::Timeout.to_string().into()));
        result.map(|document| document.body).map_err(|error| unavailable(&place, &error.message))
    }

    /// Follows no redirect, which could carry credentials elsewhere.
    async fn send(
        &self,
        method: &str,
        location: &str,
        headers: &[(&str, &str)],
        body: Bytes,
        within: Duration,
    ) -> Result<Reply, LoginError> {
        let url = self.url(location)?;
        let exchange = async {
            let client = RemoteService::of(&url, self.names.clone()).client().await?;
            let request = Request::builder().method(method).uri(&url.path);
            let request = request.header("accept", "application/json");
            Reply::read(client.request(request, headers, body, Duration::ZERO).await?).await
        };

        let result = timeout(within, exchange).await.unwrap_or(Err(Error::Timeout));
        result.map_err(|error| unavailable(&place_of(&url), &error.to_string()))
    }
}

impl Reply {
    /// Whether a token endpoint may have failed to authenticate the client. Some call that an invalid
    /// request.
    fn may_reject_client(&self) -> bool {
        match Tokens::parse(self.status, &self.body) {
            Err(error) if error.reason == Reason::LoginInvalid => self.status >= 400,
            Err(error) => error.reason == Reason::LoginClientRejected,
            Ok(_) => false,
        }
    }

    async fn read(response: Response) -> Result<Self, Error> {
        let status = response.status.as_u16();
        let [date, location] =
            ["date", "location"].map(|name| response.header(name).map(str::to_owned));
        let body = response.body(MAX_RESPONSE_BYTES).await?;
        JsonBudget::for_messages().spend(&body).map_err(|error| Error::Body(error.into()))?;
        Ok(Self { status, date, location, body })
    }
}

/// The code and the state of requests that cannot lead to a session.
pub(super) const TRIAL: &str = "evenkeel-trial";

pub(super) fn trial_attempt() -> Attempt {
    Attempt::new("/", b"", unix_time(), Seed::generate().unwrap_or(Seed([0; 32])))
}

pub(super) fn unix_time() -> Duration {
    SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default()
}

/// The URL that is requested, without its query.
fn place_of(url: &ServiceUrl) -> String {
    let origin: Vec<_> = url.url.split(['/', '?']).take(3).collect();
    origin.join("/") + url.path.split('?').next().unwrap_or_default()
}

fn unavailable(place: &str, what: &str) -> LoginError {
    LoginError::new(Reason::LoginUnavailable, format!("{place}: {what}"))
}
