//! Serves the calls that workers make to a login provider, and keeps its status up to date.

mod client;
mod trial;

use std::sync::Arc;
use std::time::Duration;

use evenkeel_auth::login::{CompletedLogin, LoginError};
use evenkeel_discovery::NameResolver;
use evenkeel_state::{LoginCall, LoginState, ReturnedLogin};
use evenkeel_types::Reason;
use tokio::sync::Semaphore;
use tokio::time::timeout;
use tracing::{info, warn};

use self::client::{AddressTrial, ProviderClient};
pub use self::trial::{LoginTrial, try_logins};

/// The name of this module in released log filters.
const LOG_TARGET: &str = "evenkeel_discovery::sources::login";
/// Between checks that no browser has asked for. They keep `evenkeel status` true.
const CHECK_INTERVAL: Duration = Duration::from_secs(300);
const RETRY_INTERVAL: Duration = Duration::from_secs(10);
const MAX_CONCURRENT_CALLS: usize = 64;

/// Runs until it is aborted. Calls in progress still finish then.
pub(super) async fn serve(state: Arc<LoginState>, names: NameResolver) {
    let client = Arc::new(ProviderClient::new(Arc::clone(&state.config), names));
    tokio::join!(keep_checking(&state, &client), serve_calls(&state, &client));
}

async fn keep_checking(state: &LoginState, client: &ProviderClient) {
    let name = &state.config.name;
    loop {
        let result = client.metadata().await;
        match (&state.status().error, &result) {
            (None, Err(error)) => {
                warn!(target: LOG_TARGET, "login {name}: nobody can log in: {error}")
            }
            (Some(_), Ok(_)) => {
                info!(target: LOG_TARGET, "login {name}: the provider responds again")
            }
            _ => {}
        }

        let interval = if result.is_ok() { CHECK_INTERVAL } else { RETRY_INTERVAL };
        state.record_check(result);
        let _ = timeout(interval, state.check_wanted()).await;
    }
}

async fn serve_calls(state: &Arc<LoginState>, client: &Arc<ProviderClient>) {
    let Some(mut calls) = state.take_calls() else { return };
    let permits = Arc::new(Semaphore::new(MAX_CONCURRENT_CALLS));

    while let Ok(permit) = Arc::clone(&permits).acquire_owned().await
        && let Some(call) = calls.recv().await
    {
        let (state, client) = (Arc::clone(state), Arc::clone(client));
        tokio::spawn(async move {
            match call {
                LoginCall::Finish(login, reply) if !reply.is_closed() => {
                    // The browser may have left meanwhile.
                    let _ = reply.send(finish(&state, &client, &login).await);
                }
                LoginCall::Finish(..) => {}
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
    // Another node, or an earlier process, may have begun this login.
    let metadata = match state.status().metadata.clone() {
        Some(known) => known,
        None => Arc::new(client.metadata().await?),
    };

    let result = client.finish(&metadata, login).await;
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

async fn try_address(state: &LoginState, client: &ProviderClient, address: &str) {
    let Some(metadata) = state.status().metadata.clone() else { return };

    // On other routes, any client could cause this warning with a host of its choice.
    let snapshot = client.names.registry().snapshot();
    let origins = trial::origins(&snapshot.base, &state.config);
    if origins.iter().flatten().all(|origin| state.config.redirect_uri(origin) != address) {
        return;
    }

    if let AddressTrial::Rejected(detail) = client.try_address(&metadata, address).await {
        let error = LoginError::new(Reason::LoginAddressRejected, detail);
        warn!(target: LOG_TARGET, "login {}: {}: {error}", state.config.name, error.reason);
        state.record_login(Some(error));
    }
}
