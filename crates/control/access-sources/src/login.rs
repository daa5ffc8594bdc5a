//! Serves the calls that workers make to a login provider, and keeps its status up to date.

mod client;
mod renewal;
mod trial;

use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Once};
use std::time::Duration;

use evenkeel_auth::login::{CompletedLogin, LoginError, Metadata, SessionRecord};
use evenkeel_discovery::NameResolver;
use evenkeel_net::task::spawn;
use evenkeel_state::{LoginCall, LoginState, ReturnedLogin};
use evenkeel_types::Reason;
use tokio::sync::Semaphore;
use tokio::time::timeout;
use tracing::{info, warn};

use self::client::{AddressTrial, ProviderClient};
pub use self::trial::{LoginTrial, try_logins};
use crate::refresh::{Retry, Schedule, Source, keep_fresh};

/// Between checks that no browser has asked for. They keep `evenkeel status` true.
const CHECK_INTERVAL: Duration = Duration::from_secs(300);
const RETRY_INTERVAL: Duration = Duration::from_secs(10);
const MAX_CONCURRENT_CALLS: usize = 64;

/// Runs until it is aborted. Calls in progress still finish then.
pub(super) async fn serve(state: Arc<LoginState>, names: NameResolver) {
    let client = Arc::new(ProviderClient::new(Arc::clone(&state.config), names));
    let metadata = MetadataSource { state: Arc::clone(&state), client: Arc::clone(&client) };
    tokio::join!(keep_fresh(metadata, None), serve_calls(&state, &client));
}

/// The metadata of a provider. Fetching it also shows whether the provider responds.
struct MetadataSource {
    state: Arc<LoginState>,
    client: Arc<ProviderClient>,
}

impl Source for MetadataSource {
    type Content = Metadata;
    type Error = LoginError;

    async fn fetch(&mut self) -> Result<Option<Metadata>, LoginError> {
        self.client.metadata().await.map(Some)
    }

    fn apply(&mut self, metadata: Metadata) {
        if self.state.status().error.is_some() {
            let name = &self.state.config.name;
            info!("login {name}: the provider responds again");
        }
        self.state.record_check(Ok(metadata));
    }

    fn report(&mut self, error: LoginError, _failures: u32) {
        if self.state.status().error.is_none() {
            let name = &self.state.config.name;
            warn!("login {name}: nobody can log in: {error}");
        }
        self.state.record_check(Err(error));
    }

    fn schedule(&self) -> Schedule {
        Schedule { interval: CHECK_INTERVAL, retry: Retry::After(RETRY_INTERVAL) }
    }

    /// A worker may request an earlier check for a browser.
    async fn wait(&mut self, delay: Duration) {
        let _ = timeout(delay, self.state.check_wanted()).await;
    }
}

async fn serve_calls(state: &Arc<LoginState>, client: &Arc<ProviderClient>) {
    let Some(mut calls) = state.take_calls() else { return };
    let permits = Arc::new(Semaphore::new(MAX_CONCURRENT_CALLS));

    while let Ok(permit) = Arc::clone(&permits).acquire_owned().await
        && let Some(call) = calls.recv().await
    {
        let (state, client) = (Arc::clone(state), Arc::clone(client));
        spawn(async move {
            match call {
                LoginCall::Finish(login, reply) if !reply.is_closed() => {
                    // The browser may have left meanwhile.
                    let _ = reply.send(finish(&state, &client, &login).await);
                }
                LoginCall::Finish(..) => {}
                LoginCall::Renew(record, reply) => {
                    if let Some(next) = renew(&state, &client, *record).await {
                        let _ = reply.send(next);
                    }
                }
                LoginCall::TryAddress(address) => try_address(&state, &client, &address).await,
            }
            drop(permit);
        });
    }
}

async fn finish(
    state: &LoginState,
    client: &ProviderClient,
    login: &ReturnedLogin,
) -> Result<CompletedLogin, LoginError> {
    let metadata = metadata_of(state, client).await?;
    let was_offline = state.client().is_offline || state.config.has_offline_scope();

    let result = client.finish(&metadata, login).await;
    if result.as_ref().is_ok_and(|login| login.session.grant.is_none()) {
        let may_ask = !was_offline && metadata.offers_offline_access && !login.attempt.is_retry;
        if may_ask && client.accepts_offline_access(&metadata, &login.redirect_uri).await {
            state.ask_for_offline_access();
            // For this reason, the worker begins the login again.
            return Err(LoginError::new(Reason::LoginMismatch, "it has sent no refresh token"));
        }
        warn_of_missing_token(&client.missing_token_warning, state);
    }

    match &result {
        Ok(CompletedLogin { session, .. }) => {
            state.record_login(client.missing_claim(&login.host, session));
        }
        // Any client can cause the others.
        Err(error) if error.reason.is_failure() => state.record_login(Some(error.clone())),
        Err(_) => {}
    }
    result
}

fn warn_of_missing_token(warning: &Once, state: &LoginState) {
    warning.call_once(|| {
        warn!(
            "login {}: the provider sends no refresh token, so a user whom it disables keeps the session \
             for up to {} s; allow refresh tokens for the client, or choose a short `lifetime`",
            state.config.name,
            state.config.lifetime.as_secs()
        );
    });
}

async fn renew(
    state: &LoginState,
    client: &ProviderClient,
    record: SessionRecord,
) -> Option<SessionRecord> {
    let renewing = async { client.renew(&*metadata_of(state, client).await?, record).await };
    let result = renewing.await;

    let has_failed_before = client.is_renewal_failing.swap(result.is_err(), Relaxed);
    if !has_failed_before && let Err(error) = &result {
        warn!(
            "login {}: sessions go on without a check of their users: {error}",
            state.config.name
        );
    }
    result.ok()
}

/// Another node, or an earlier process, may have begun a login, so none may be known yet.
async fn metadata_of(
    state: &LoginState,
    client: &ProviderClient,
) -> Result<Arc<Metadata>, LoginError> {
    match state.status().metadata.clone() {
        Some(known) => Ok(known),
        None => client.metadata().await.map(Arc::new),
    }
}

async fn try_address(state: &LoginState, client: &ProviderClient, address: &str) {
    let Some(metadata) = state.status().metadata.clone() else { return };

    // On other routes, any client could cause this warning with a host of its choice.
    let snapshot = client.names.registry().snapshot();
    let origins = trial::origins(&snapshot.config, &state.config);
    if origins.iter().flatten().all(|origin| state.config.redirect_uri(origin) != address) {
        return;
    }

    if let AddressTrial::Rejected(detail) = client.try_address(&metadata, address).await {
        let error = LoginError::new(Reason::LoginAddressRejected, detail);
        warn!("login {}: {}: {error}", state.config.name, error.reason);
        state.record_login(Some(error));
    }
}
