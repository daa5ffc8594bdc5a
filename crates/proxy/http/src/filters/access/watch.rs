//! Notices that the user of a WebSocket or of a streamed response has lost access. Such a connection
//! sends no further credentials, and may be a terminal.
//!
//! It ends once its route would reject the credentials that it began with. The end of the session's
//! lifetime does not count, since it would interrupt a user who is welcome.

use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll};
use std::time::{Duration, SystemTime};

use evenkeel_auth::login::{Session, SessionRecord};
use evenkeel_config::{Admission, Config, Route, RouteLogin};
use evenkeel_http1::Head;
use evenkeel_net::rt::{self, Instant};
use evenkeel_state::{AdmittedConnection, Worker};
use evenkeel_types::{HandoverRecord, Reason};

use super::basic_auth::verified_user;
use super::login::admitted_proof;
use super::login::proof::{Proof, Secret, SessionId};
use crate::filters::FilterState;
use crate::message::event_stream::is_stream_type;

const POLL_INTERVAL: Duration = Duration::from_secs(2);

const ROUTE: &str = "session.route";
const LOGIN: &str = "session.login";
const HOST: &str = "session.host";
const COOKIE: &str = "session.cookie";
const IS_SECURE: &str = "session.is_secure";
const ID: &str = "session.id";
const USER: &str = "session.user";
const HASH: &str = "session.hash";

/// The credentials of a request, with the route that has admitted them.
pub(crate) struct SessionWatch {
    /// The label of the route.
    route: String,
    guard: Guard,
}

/// The watch of a response without a known length. Most such responses end at once, so only an event
/// stream or a response that lasts gets the allocations of a [`SessionWatch`].
pub(crate) struct ResponseWatch<'a> {
    admitted: &'a AdmittedConnection,
    begun: Instant,
    ended: Option<Pin<Box<dyn Future<Output = Reason> + 'a>>>,
}

enum Guard {
    Login(Proof),
    BasicAuth { user: String, hash: String },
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
    /// `None` unless a login or `basic_auth` has admitted the request.
    pub(crate) fn of(route: Option<&Route>, state: &FilterState) -> Option<Self> {
        let route = route?;
        let guard = if let Some(proof) = admitted_proof(state) {
            Guard::Login(proof.clone())
        } else {
            let user = verified_user(state)?;
            let users = &route.policies.access_control.basic_auth.as_ref()?.users;
            Guard::BasicAuth { user: user.to_owned(), hash: users.hash_of(user)?.to_owned() }
        };
        Some(Self { route: route.label.to_string(), guard })
    }

    /// Adds the fields for the new process of an upgrade.
    pub(crate) fn describe(&self, record: &mut HandoverRecord) {
        record.set(ROUTE, &self.route);
        if let Guard::Login(proof) = &self.guard {
            record.set(LOGIN, &proof.login);
            record.set(HOST, &proof.host);
        }

        match &self.guard {
            Guard::Login(Proof { secret: Secret::Cookie { cookie, is_secure, id }, .. }) => {
                record.set(COOKIE, cookie);
                record.set(IS_SECURE, is_secure);
                record.set(ID, &id.text);
            }
            Guard::Login(Proof { secret: Secret::Password { user, hash }, .. })
            | Guard::BasicAuth { user, hash } => {
                record.set(USER, user);
                record.set(HASH, hash);
            }
        }
    }

    /// The reverse of [`describe`](Self::describe).
    pub(crate) fn resume(record: &HandoverRecord) -> Option<Self> {
        let route = record.get(ROUTE)?;
        let Some(login) = record.get(LOGIN) else {
            let guard = Guard::BasicAuth { user: record.get(USER)?, hash: record.get(HASH)? };
            return Some(Self { route, guard });
        };

        let secret = match record.get(COOKIE) {
            Some(cookie) => {
                let id = SessionId::new(record.get(ID)?);
                Secret::Cookie { cookie, is_secure: record.get(IS_SECURE)?, id }
            }
            None => Secret::Password { user: record.get(USER)?, hash: record.get(HASH)? },
        };
        Some(Self { route, guard: Guard::Login(Proof { login, host: record.get(HOST)?, secret }) })
    }

    /// Waits until the user has lost access.
    pub(crate) async fn ended(&self, admitted: &AdmittedConnection) -> Reason {
        let worker = &*admitted.worker;
        let mut checked = Weak::new();
        let mut renewed = RenewedSession::default();

        loop {
            rt::sleep(POLL_INTERVAL).await;
            let config = worker.config();
            let is_new = !std::mem::replace(&mut checked, Arc::downgrade(&config)).ptr_eq(&checked);
            if is_new && self.needs_other_guard(&config, admitted) {
                return Reason::LoginRequired;
            }

            match &self.guard {
                Guard::BasicAuth { user, hash } => {
                    if is_new && self.has_lost_password(&config, admitted, (user, hash)) {
                        return Reason::CredentialsRefused;
                    }
                }
                Guard::Login(proof) => {
                    if proof.is_logged_out(worker)
                        || is_new
                            && !renewed.reopen(
                                proof,
                                &self.logins(&config, admitted, proof),
                                worker,
                            )
                        || renewed.is_rejected(worker)
                    {
                        return Reason::LoginRequired;
                    }
                }
            }
        }
    }

    fn own_route<'c>(
        &self,
        config: &'c Config,
        admitted: &AdmittedConnection,
    ) -> Option<&'c Route> {
        let name = &admitted.view.config.name;
        let listener = config.listeners.iter().find(|listener| listener.name == *name)?;
        listener.routes().iter().find(|route| *route.label == *self.route).map(Arc::as_ref)
    }

    /// Whether the route has replaced `basic_auth` by a login, or the reverse.
    fn needs_other_guard(&self, config: &Config, admitted: &AdmittedConnection) -> bool {
        let Some(route) = self.own_route(config, admitted) else { return false };
        let guards = &route.policies.access_control;
        match self.guard {
            Guard::BasicAuth { .. } => guards.basic_auth.is_none() && guards.login.is_some(),
            Guard::Login(_) => guards.login.is_none() && guards.basic_auth.is_some(),
        }
    }

    /// The login of the route. If a change has given the route another label, any login of the host.
    fn logins<'c>(
        &self,
        config: &'c Config,
        admitted: &AdmittedConnection,
        proof: &Proof,
    ) -> Vec<&'c Arc<RouteLogin>> {
        match self.own_route(config, admitted) {
            Some(route) => route.policies.access_control.login.iter().collect(),
            None => all_routes(config)
                .filter_map(|route| route.login_at(&proof.login, &proof.host))
                .collect(),
        }
    }

    /// If a change has given the route another label, any route with `basic_auth` may have the user.
    fn has_lost_password(
        &self,
        config: &Config,
        admitted: &AdmittedConnection,
        (user, hash): (&str, &str),
    ) -> bool {
        let routes = match self.own_route(config, admitted) {
            Some(route) => vec![route],
            None => all_routes(config).collect(),
        };
        let guards =
            routes.iter().filter_map(|route| route.policies.access_control.basic_auth.as_ref());
        let mut guards = guards.peekable();
        guards.peek().is_some() && guards.all(|guard| guard.users.hash_of(user) != Some(hash))
    }
}

impl<'a> ResponseWatch<'a> {
    /// `begun` is when the head of the response became available.
    #[inline]
    pub(crate) fn new(admitted: &'a AdmittedConnection, begun: Instant) -> Self {
        Self { admitted, begun, ended: None }
    }

    /// Whether a login or `basic_auth` has admitted the request.
    #[inline]
    pub(crate) fn applies(state: &FilterState) -> bool {
        admitted_proof(state).is_some() || verified_user(state).is_some()
    }

    /// Ready once the user has lost access. Call it whenever the response waits.
    pub(crate) fn poll(
        &mut self,
        cx: &mut Context<'_>,
        route: Option<&Route>,
        state: &FilterState,
        head: &Head,
    ) -> Poll<Reason> {
        if self.ended.is_none()
            && self.is_lasting(head)
            && let Some(watch) = SessionWatch::of(route, state)
        {
            let admitted = self.admitted;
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

    /// Also has the token renewed when it is due. Only its holder may do that: the browser may have had it
    /// renewed by an unconnected node, and this connection would not learn of that.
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
        if let Some(grant) = &record.session.grant
            && grant.expires() <= now
            && grant.holder == worker.secret_fingerprint()
        {
            worker.renewals.handle_request(record.clone());
        }
        false
    }
}

fn admits(rules: &RouteLogin, session: &Session) -> bool {
    matches!(rules.admit(session), Admission::Admitted(_))
}

fn all_routes(config: &Config) -> impl Iterator<Item = &Route> {
    config.listeners.iter().flat_map(|listener| listener.routes()).map(Arc::as_ref)
}
