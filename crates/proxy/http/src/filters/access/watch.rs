//! Notices that the client of a WebSocket or of a streamed response has lost access. Such a connection
//! sends no further credentials, and may be a terminal.
//!
//! It ends once its route would reject its address or the credentials that it began with. The end of the
//! session's or the token's lifetime does not count, since it would interrupt a user who is welcome.

mod route;
pub(super) mod token;

use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll};
use std::time::{Duration, SystemTime};

use evenkeel_auth::login::{Session, SessionRecord};
use evenkeel_config::{Admission, Config, Route, RouteLogin};
use evenkeel_http1::Head;
use evenkeel_net::rt::{self, Instant};
use evenkeel_state::{AdmittedConnection, ListenerView, Worker};
use evenkeel_types::{HandoverRecord, Reason};

use self::route::{AdmittedRoute, Scheme};
use self::token::{AcceptedToken, TokenCheck};
use super::basic_auth::verified_user;
use super::login::admitted_proof;
use super::login::proof::{Proof, Secret, SessionId};
use crate::filters::FilterState;
use crate::message::event_stream::is_stream_type;
use crate::message::lasting_request::LastingRequest;
use crate::message::request_context::{RequestClient, RouteMatch};
use crate::type_map::WorkerState;

const POLL_INTERVAL: Duration = Duration::from_secs(2);

const LOGIN: &str = "session.login";
const HOST: &str = "session.host";
const COOKIE: &str = "session.cookie";
const IS_SECURE: &str = "session.is_secure";
const ID: &str = "session.id";
const USER: &str = "session.user";
const HASH: &str = "session.hash";

/// The credentials of a request, with the route that has admitted it.
pub(crate) struct SessionWatch {
    route: AdmittedRoute,
    guard: Option<Guard>,
}

/// What a watch needs to know of a request.
#[derive(Clone, Copy)]
pub(crate) struct WatchedRequest<'r> {
    pub(crate) view: &'r ListenerView,
    pub(crate) route_match: RouteMatch,
    pub(crate) client: RequestClient,
    pub(crate) state: &'r FilterState,
    pub(crate) lasting: Option<&'r LastingRequest>,
}

/// The watch of a response without a known length. Most such responses end at once, so only an event
/// stream or a response that lasts gets the allocations of a [`SessionWatch`].
pub(crate) struct ResponseWatch<'a> {
    admitted: &'a AdmittedConnection,
    begun: Instant,
    ended: Option<Pin<Box<dyn Future<Output = Reason> + 'a>>>,
}

/// The credentials with which a route has admitted a request, before it has handed the request over.
pub(crate) struct EarlierGuard(Guard);

#[derive(Clone)]
enum Guard {
    Login(Proof),
    BasicAuth { user: String, hash: String },
    Token(AcceptedToken),
}

/// A session whose claims change with its refresh token.
#[derive(Default)]
struct RenewedSession {
    /// Its latest version.
    record: Option<SessionRecord>,
    /// One of them must admit it. Empty if the session does not change.
    rules: Vec<Arc<RouteLogin>>,
}

impl SessionWatch {
    pub(crate) fn new(request: WatchedRequest<'_>, admitted: &AdmittedConnection) -> Self {
        let WatchedRequest { view, route_match, client, lasting, .. } = request;
        let client = client.addr(admitted.live.client).ip();
        let guard = Guard::of(request);
        let scheme = guard.as_ref().map(Guard::scheme);
        Self { route: AdmittedRoute::new(view, route_match, lasting, client, scheme), guard }
    }

    /// Adds the fields for the new process of an upgrade.
    pub(crate) fn describe(&self, record: &mut HandoverRecord) {
        self.route.describe(record);
        self.guard.iter().for_each(|guard| guard.describe(record));
    }

    /// The reverse of [`describe`](Self::describe).
    pub(crate) fn resume(record: &HandoverRecord) -> Self {
        Self { route: AdmittedRoute::resume(record), guard: Guard::resume(record) }
    }

    /// Waits until the client has lost access.
    pub(crate) async fn ended(&self, admitted: &AdmittedConnection) -> Reason {
        let worker = &*admitted.worker;
        let mut checked = Weak::new();
        let mut renewed = RenewedSession::default();
        let mut tokens = TokenCheck::default();

        loop {
            let rejection = self.check_rules(admitted, &mut checked, &mut renewed, &mut tokens);
            if let Some(reason) = rejection {
                return reason;
            }

            // A logout, the expiry of a refresh token and fetched keys are no changes of the rules.
            match &self.guard {
                Some(Guard::Login(proof)) => {
                    if proof.is_logged_out(worker) || renewed.is_rejected(worker) {
                        return Reason::LoginRequired;
                    }
                    rt::sleep(POLL_INTERVAL).await;
                }
                Some(Guard::Token(token)) => {
                    if tokens.is_revoked(token) {
                        return Reason::TokenUntrusted;
                    }
                    rt::sleep(POLL_INTERVAL).await;
                }
                Some(Guard::BasicAuth { .. }) | None => worker.rules_changed().await,
            }
        }
    }

    /// Why the current rules reject the request. `checked` is the configuration of the last call.
    fn check_rules(
        &self,
        admitted: &AdmittedConnection,
        checked: &mut Weak<Config>,
        renewed: &mut RenewedSession,
        tokens: &mut TokenCheck,
    ) -> Option<Reason> {
        let worker = &*admitted.worker;
        let config = worker.config();
        let is_new = !std::mem::replace(checked, Arc::downgrade(&config)).ptr_eq(checked);
        if !is_new && !config.has_address_sources() {
            return None;
        }

        let mut view = admitted.view.clone();
        worker.refresh(&mut view);
        let peer = admitted.live.client.ip();
        if view.config.access.surely_rejects(peer) {
            return Some(Reason::AddressDenied);
        }
        let current = self.route.current(&view, peer);
        if let Some(reason) = current.iter().find_map(|route| route.rejection(&view)) {
            return Some(reason);
        }
        if !is_new {
            return None;
        }

        // If the route is unknown, a change may have given it another label.
        let is_known = !current.is_empty();
        let routes: Vec<&Route> = if is_known {
            current.iter().filter_map(|route| route.route_match.route(&view)).collect()
        } else {
            all_routes(&config).collect()
        };
        match self.guard.as_ref()? {
            Guard::Token(_) => {
                tokens.follow(&view, &current);
                None
            }
            Guard::BasicAuth { user, hash } => {
                // A request that is handed over passes the guards of both routes.
                let is_removed = is_known && routes.iter().any(|route| lacks_user(route, user));
                let is_refused = is_removed || has_lost_password(&routes, user, hash);
                is_refused.then_some(Reason::CredentialsRefused)
            }
            Guard::Login(proof) => {
                let logins = routes.iter().filter_map(|route| {
                    if is_known {
                        route.policies.access_control.login.as_ref()
                    } else {
                        route.login_at(&proof.login, &proof.host)
                    }
                });
                let is_admitted = renewed.reopen(proof, &logins.collect::<Vec<_>>(), worker);
                (!is_admitted).then_some(Reason::LoginRequired)
            }
        }
    }
}

impl EarlierGuard {
    /// `None` unless the request is a WebSocket or an event stream, and has a user.
    pub(crate) fn of(request: WatchedRequest<'_>) -> Option<Self> {
        request.lasting?;
        Guard::of(request).map(Self)
    }

    /// Adds it to the state of the next route.
    pub(crate) fn keep(self, state: &mut FilterState, worker: &WorkerState) {
        state.insert(worker, self);
    }
}

impl Guard {
    /// `None` unless a login, `basic_auth` or `jwt` has admitted the request.
    fn of(WatchedRequest { view, route_match, state, .. }: WatchedRequest<'_>) -> Option<Self> {
        if let Some(proof) = admitted_proof(state) {
            return Some(Self::Login(proof.clone()));
        }
        if let Some(token) = state.get::<AcceptedToken>() {
            return Some(Self::Token(token.clone()));
        }

        let Some(user) = verified_user(state) else {
            return state.get::<EarlierGuard>().map(|earlier| earlier.0.clone());
        };
        let users = &route_match.route(view)?.policies.access_control.basic_auth.as_ref()?.users;
        Some(Self::BasicAuth { user: user.to_owned(), hash: users.hash_of(user)?.to_owned() })
    }

    fn scheme(&self) -> Scheme {
        match self {
            Self::Login(_) => Scheme::Login,
            Self::BasicAuth { .. } => Scheme::BasicAuth,
            Self::Token(_) => Scheme::Token,
        }
    }

    fn describe(&self, record: &mut HandoverRecord) {
        if let Self::Login(proof) = self {
            record.set(LOGIN, &proof.login);
            record.set(HOST, &proof.host);
        }

        match self {
            Self::Login(Proof { secret: Secret::Cookie { cookie, is_secure, id }, .. }) => {
                record.set(COOKIE, cookie);
                record.set(IS_SECURE, is_secure);
                record.set(ID, &id.text);
            }
            Self::Login(Proof { secret: Secret::Password { user, hash }, .. })
            | Self::BasicAuth { user, hash } => {
                record.set(USER, user);
                record.set(HASH, hash);
            }
            Self::Token(token) => token.describe(record),
        }
    }

    fn resume(record: &HandoverRecord) -> Option<Self> {
        if let Some(token) = AcceptedToken::resume(record) {
            return Some(Self::Token(token));
        }
        let Some(login) = record.get(LOGIN) else {
            return Some(Self::BasicAuth { user: record.get(USER)?, hash: record.get(HASH)? });
        };

        let secret = match record.get(COOKIE) {
            Some(cookie) => {
                let id = SessionId::new(record.get(ID)?);
                Secret::Cookie { cookie, is_secure: record.get(IS_SECURE)?, id }
            }
            None => Secret::Password { user: record.get(USER)?, hash: record.get(HASH)? },
        };
        Some(Self::Login(Proof { login, host: record.get(HOST)?, secret }))
    }
}

impl<'a> ResponseWatch<'a> {
    /// `begun` is when the head of the response became available.
    #[inline]
    pub(crate) fn new(admitted: &'a AdmittedConnection, begun: Instant) -> Self {
        Self { admitted, begun, ended: None }
    }

    /// Whether the request asks for an event stream, or a login or `basic_auth` has admitted it.
    #[inline]
    pub(crate) fn applies(WatchedRequest { state, lasting, .. }: WatchedRequest<'_>) -> bool {
        lasting.is_some() || admitted_proof(state).is_some() || verified_user(state).is_some()
    }

    /// Ready once the client has lost access. Call it whenever the response waits.
    pub(crate) fn poll(
        &mut self,
        cx: &mut Context<'_>,
        request: WatchedRequest<'_>,
        head: &Head,
    ) -> Poll<Reason> {
        if self.ended.is_none() && self.is_lasting(head) {
            let admitted = self.admitted;
            let watch = SessionWatch::new(request, admitted);
            self.ended = Some(Box::pin(async move { watch.ended(admitted).await }));
        }
        self.ended.as_mut().map_or(Poll::Pending, |ended| ended.as_mut().poll(cx))
    }

    fn is_lasting(&self, head: &Head) -> bool {
        head.get_all("content-type").any(is_stream_type) || self.begun.elapsed() >= POLL_INTERVAL
    }
}

impl RenewedSession {
    /// Checks the credentials against the logins of a new configuration. Returns false if none of them
    /// can admit the user. A route that has lost its login admits everyone.
    fn reopen(&mut self, proof: &Proof, logins: &[&Arc<RouteLogin>], worker: &Worker) -> bool {
        self.rules.clear();
        for rules in logins {
            let Some(session) = proof.session(rules, worker) else { continue };
            if session.grant.is_some() {
                let lifetime = rules.provider.lifetime;
                let first = || SessionRecord::new(&proof.login, &proof.host, session, lifetime);
                self.record.get_or_insert_with(first);
                self.rules.push(Arc::clone(rules));
            } else if admits(rules, &session) {
                return true;
            }
        }
        logins.is_empty() || !self.rules.is_empty()
    }

    /// Also has the token renewed when it is due, since the browser may send no further request.
    fn is_rejected(&mut self, worker: &Worker) -> bool {
        let Some(record) = &mut self.record else { return false };
        if self.rules.is_empty() {
            return false;
        }

        if let Some(known) = worker.renewals.get(record.id())
            && !record.session.succeeds(&known.session)
        {
            *record = known;
        }
        if record.is_ended || !self.rules.iter().any(|rules| admits(rules, &record.session)) {
            return true;
        }

        let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
        if record.session.grant.as_ref().is_some_and(|grant| grant.expires() <= now) {
            worker.renewals.handle_request(record.clone());
        }
        false
    }
}

fn admits(rules: &RouteLogin, session: &Session) -> bool {
    matches!(rules.admit(session), Admission::Admitted(_))
}

fn lacks_user(route: &Route, user: &str) -> bool {
    let guard = route.policies.access_control.basic_auth.as_ref();
    guard.is_some_and(|guard| guard.users.hash_of(user).is_none())
}

/// Whether some of the routes have `basic_auth`, and none of those has this password for the user.
fn has_lost_password(routes: &[&Route], user: &str, hash: &str) -> bool {
    let guards =
        routes.iter().filter_map(|route| route.policies.access_control.basic_auth.as_ref());
    let mut guards = guards.peekable();
    guards.peek().is_some() && guards.all(|guard| guard.users.hash_of(user) != Some(hash))
}

fn all_routes(config: &Config) -> impl Iterator<Item = &Route> {
    config.listeners.iter().flat_map(|listener| listener.routes()).map(Arc::as_ref)
}
