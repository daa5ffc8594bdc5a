//! What workers and the control plane share about a login provider.
//!
//! Workers open cookies by themselves. Everything that needs the provider is a call to the control
//! plane, so a provider that is down cannot affect a user who has a session.

use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use arc_swap::{ArcSwap, ArcSwapOption};
use evenkeel_auth::login::{
    Attempt, Callback, Client, CompletedLogin, LoginError, Metadata, SessionRecord,
};
use evenkeel_config::{Config, OpenIdClient};
use evenkeel_types::Reason;
use parking_lot::Mutex;
use tokio::sync::{Notify, mpsc, oneshot, watch};

use crate::clock::uptime;

/// A browser is redirected only to a provider that has responded this recently.
const MAX_STATUS_AGE: Duration = Duration::from_secs(1);
const MAX_WAITING_CALLS: usize = 256;
/// On a route without a host, clients choose the redirect address.
const MAX_TRIED_ADDRESSES: usize = 1_024;

/// The state of the provider of one `[login.NAME]`. A reload keeps it unless the client changes.
#[derive(Debug)]
pub struct LoginState {
    /// As configured.
    pub config: Arc<OpenIdClient>,
    status: ArcSwap<ProviderStatus>,
    check_wanted: Notify,
    checks: watch::Sender<()>,
    calls: mpsc::Sender<LoginCall>,
    receiver: Mutex<Option<mpsc::Receiver<LoginCall>>>,
    failure: ArcSwapOption<LoginError>,
    tried_addresses: ArcSwap<HashSet<String>>,
    /// The provider sends refresh tokens only for the scope `offline_access`.
    is_offline: AtomicBool,
}

/// The result of the last request for a provider's metadata.
#[derive(Debug, Default)]
pub struct ProviderStatus {
    /// The last that was valid.
    pub metadata: Option<Arc<Metadata>>,
    /// Why the last request has failed.
    pub error: Option<LoginError>,
    checked: Option<Duration>,
}

/// What a worker asks of the control plane.
pub enum LoginCall {
    /// Exchange the code of a browser that has returned.
    Finish(Box<ReturnedLogin>, oneshot::Sender<Result<CompletedLogin, LoginError>>),
    /// Spend the refresh token of a session. There is no reply if the provider fails.
    Renew(Box<SessionRecord>, oneshot::Sender<SessionRecord>),
    /// Find out whether this redirect address is registered. If it is not, no browser returns.
    TryAddress(String),
}

/// A browser that has returned from the provider.
pub struct ReturnedLogin {
    /// What it has brought.
    pub callback: Callback,
    /// What it has begun.
    pub attempt: Attempt,
    /// As in the authorization request.
    pub redirect_uri: String,
    /// Without its port. The session gets the claims that the routes of this host use.
    pub host: String,
}

/// For workers.
impl LoginState {
    /// What is known about the provider.
    pub fn status(&self) -> Arc<ProviderStatus> {
        self.status.load_full()
    }

    /// The client for an authorization request.
    pub fn client(&self) -> Client<'_> {
        Client { is_offline: self.is_offline.load(Relaxed), ..self.config.client() }
    }

    /// Unless the status is recent, has it renewed, and returns a future that ends when it is.
    pub fn renew_status(&self) -> Option<impl Future<Output = ()> + use<>> {
        let mut checks = self.checks.subscribe();
        if self.status.load().is_recent() {
            return None;
        }

        self.check_wanted.notify_one();
        Some(async move { _ = checks.changed().await })
    }

    /// Has a redirect address tried, the first time that it is used.
    pub fn try_address(&self, address: &str) {
        let tried = self.tried_addresses.load();
        if tried.len() < MAX_TRIED_ADDRESSES && !tried.contains(address) {
            self.tried_addresses
                .rcu(|all| all.iter().cloned().chain([address.to_owned()]).collect::<HashSet<_>>());
            // It is only a diagnosis, so it may be dropped.
            let _ = self.calls.try_send(LoginCall::TryAddress(address.to_owned()));
        }
    }

    /// Completes a login at the provider.
    ///
    /// # Errors
    /// Why there is no session.
    pub async fn finish(&self, login: ReturnedLogin) -> Result<CompletedLogin, LoginError> {
        let (reply, result) = oneshot::channel();
        let unavailable = |detail| LoginError::new(Reason::LoginUnavailable, detail);

        let sent = self.calls.try_send(LoginCall::Finish(Box::new(login), reply));
        sent.map_err(|_| unavailable("too many logins are waiting for the provider"))?;
        result.await.unwrap_or_else(|_| Err(unavailable("its configuration has just changed")))
    }
}

/// For the control plane.
impl LoginState {
    fn new(config: &Arc<OpenIdClient>) -> Self {
        let (calls, receiver) = mpsc::channel(MAX_WAITING_CALLS);
        Self {
            config: Arc::clone(config),
            status: ArcSwap::default(),
            check_wanted: Notify::new(),
            checks: watch::Sender::new(()),
            calls,
            receiver: Mutex::new(Some(receiver)),
            failure: ArcSwapOption::empty(),
            tried_addresses: ArcSwap::default(),
            is_offline: AtomicBool::new(false),
        }
    }

    /// The next version of a session; `None` if the provider has given no answer about its user.
    pub async fn renew(&self, record: SessionRecord) -> Option<SessionRecord> {
        let (reply, result) = oneshot::channel();
        self.calls.try_send(LoginCall::Renew(Box::new(record), reply)).ok()?;
        result.await.ok()
    }

    /// Has the following logins ask for the scope `offline_access`.
    pub fn ask_for_offline_access(&self) {
        self.is_offline.store(true, Relaxed);
    }

    /// The calls of workers; `None` after the first time.
    pub fn take_calls(&self) -> Option<mpsc::Receiver<LoginCall>> {
        self.receiver.lock().take()
    }

    /// Waits until a worker needs a newer status.
    pub async fn check_wanted(&self) {
        self.check_wanted.notified().await;

        // Workers that have asked during the last check have got its result.
        while self.status.load().is_recent() {
            self.check_wanted.notified().await;
        }
    }

    /// Records the result of a request for the metadata, and wakes the workers that wait.
    pub fn record_check(&self, result: Result<Metadata, LoginError>) {
        let (metadata, error) = match result {
            Ok(metadata) => (Some(Arc::new(metadata)), None),
            Err(error) => (self.status().metadata.clone(), Some(error)),
        };
        self.status.store(Arc::new(ProviderStatus { metadata, error, checked: Some(uptime()) }));
        self.checks.send_replace(());
    }

    /// Records why the last login has failed, or that it has succeeded.
    pub fn record_login(&self, failure: Option<LoginError>) {
        self.failure.store(failure.map(Arc::new));
    }

    /// What keeps users from logging in, as far as it is known.
    pub fn problem(&self) -> Option<LoginError> {
        self.status().error.clone().or_else(|| self.failure.load().as_deref().cloned())
    }
}

impl ProviderStatus {
    /// The metadata of a provider that works.
    ///
    /// # Errors
    /// Why no browser should be sent there.
    pub fn usable(&self) -> Result<&Arc<Metadata>, Reason> {
        match &self.error {
            Some(error) => Err(error.reason),
            None => self.metadata.as_ref().ok_or(Reason::LoginUnavailable),
        }
    }

    fn is_recent(&self) -> bool {
        self.checked.is_some_and(|at| uptime().saturating_sub(at) < MAX_STATUS_AGE)
    }
}

impl std::fmt::Debug for LoginCall {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("LoginCall(…)")
    }
}

/// The states for a new configuration, with those of `before` whose tables are unchanged.
pub(crate) fn states_for(config: &Config, before: &[Arc<LoginState>]) -> Vec<Arc<LoginState>> {
    let clients = config.logins.iter().filter_map(|login| login.client.as_ref());
    clients.map(|client| state_of(client, before)).collect()
}

pub(crate) fn state_of(provider: &Arc<OpenIdClient>, known: &[Arc<LoginState>]) -> Arc<LoginState> {
    let same = known.iter().find(|state| state.config == *provider);
    same.map_or_else(|| Arc::new(LoginState::new(provider)), Arc::clone)
}
