//! The operator's programs: `check` and `on_change`. The election never waits for them.

use std::convert::Infallible;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use evenkeel_config::{BoxError, VirtualRouter};
use evenkeel_state::RouterRole;
use evenkeel_types::Backoff;
use tokio::sync::{Notify, watch};
use tokio::time::{sleep, timeout};
use tracing::warn;

/// How long `on_change` may take: the APIs of clouds need several seconds.
const HOOK_TIMEOUT: Duration = Duration::from_secs(60);
/// The pauses before it is run again after a failure.
const HOOK_BACKOFF: Backoff = Backoff::doubling(Duration::from_secs(1), HOOK_TIMEOUT);

type HookFuture = Pin<Box<dyn Future<Output = Result<(), BoxError>> + Send>>;
type ConfigReceiver = watch::Receiver<Arc<VirtualRouter>>;

/// Runs the operator's programs.
#[derive(Debug, Clone)]
pub struct HookRunner {
    /// Runs a program with its arguments, and returns why it failed. Dropping the future kills it.
    pub run: fn(Vec<String>) -> HookFuture,
}

impl HookRunner {
    /// Runs `check` periodically and keeps `check_error` up to date. The first result counts at
    /// once; after that, two equal results in a row are needed.
    pub(crate) async fn check(
        &self,
        mut configs: ConfigReceiver,
        check_error: watch::Sender<Option<String>>,
    ) -> Infallible {
        let mut has_failed = None;
        loop {
            let router = Arc::clone(&configs.borrow_and_update());
            let next = sleep(router.check_interval);
            let error =
                self.run_with_timeout(router.check_interval, router.check.clone()).await.err();
            if has_failed.replace(error.is_some()).is_none_or(|last| last == error.is_some()) {
                check_error.send_replace(error.map(|error| format!("check: {error}")));
            }
            tokio::select! {
                () = next => {}
                Ok(()) = configs.changed() => has_failed = None,
            }
        }
    }

    /// Runs `on_change` with the latest role until it succeeds. Only one runs at a time, so the
    /// last to finish had the current role. Notifies `outdated` if a run for the active role ends
    /// after that role was lost. `claim_error` is set from the second failed run for the active role
    /// until one succeeds.
    pub(crate) async fn run_on_change(
        &self,
        configs: ConfigReceiver,
        mut roles: watch::Receiver<RouterRole>,
        outdated: &Notify,
        claim_error: watch::Sender<Option<String>>,
    ) {
        while roles.changed().await.is_ok() {
            let mut pause = HOOK_BACKOFF.first;
            let mut has_claim_failed = false;
            loop {
                let router = Arc::clone(&configs.borrow());
                let role = *roles.borrow_and_update();
                let was_active = role == RouterRole::Active;
                let role = role.as_str();
                let fill_in = |word: &String| {
                    word.replace("{role}", role).replace("{name}", router.name.as_str())
                };
                let argv = router.on_change.iter().map(fill_in).collect();
                let outcome = self.run_with_timeout(HOOK_TIMEOUT, argv).await;
                if was_active && *roles.borrow() != RouterRole::Active {
                    outdated.notify_one();
                }
                if was_active && (outcome.is_ok() || has_claim_failed) {
                    let error = outcome.as_ref().err();
                    claim_error.send_replace(error.map(|error| format!("on_change: {error}")));
                }
                has_claim_failed = was_active && outcome.is_err();
                let Err(error) = outcome else { break };
                warn!(
                    "vrrp {}: on_change has failed for {role}, and is tried again: {error}",
                    router.name
                );
                let _ = timeout(pause, roles.changed()).await;
                pause = HOOK_BACKOFF.after(pause);
            }
        }
    }

    async fn run_with_timeout(&self, time: Duration, argv: Vec<String>) -> Result<(), String> {
        let Some(timeout_message) =
            argv.first().map(|program| format!("{program:?} took longer than {time:?}"))
        else {
            return Ok(());
        };
        let outcome = timeout(time, (self.run)(argv)).await.or(Err(timeout_message))?;
        outcome.map_err(|error| error.to_string())
    }
}
