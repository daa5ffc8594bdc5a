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

use crate::fitness::FAULT_TIME;

/// How long `on_change` may take: the APIs of clouds need several seconds.
const HOOK_TIMEOUT: Duration = Duration::from_secs(60);
/// The pauses before it is run again after a failure.
const HOOK_BACKOFF: Backoff = Backoff::doubling(Duration::from_secs(1), HOOK_TIMEOUT);

type HookFuture = Pin<Box<dyn Future<Output = Result<(), BoxError>> + Send>>;
type ConfigReceiver = watch::Receiver<Arc<VirtualRouter>>;

/// Whether `on_change` can make this machine active.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) enum Claim {
    #[default]
    Works,
    /// With the error.
    Fails(String),
    /// It has failed with this error, but [`FAULT_TIME`] has passed, and a backup cannot try it again.
    Unproven(String),
}

impl Claim {
    pub(crate) fn is_fault(&self) -> bool {
        matches!(self, Self::Fails(_))
    }

    pub(crate) fn error(&self) -> Option<&str> {
        match self {
            Self::Fails(error) | Self::Unproven(error) => Some(error),
            Self::Works => None,
        }
    }
}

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
    /// after that role was lost. `claim` fails from the second failed run for the active role.
    pub(crate) async fn run_on_change(
        &self,
        configs: ConfigReceiver,
        mut roles: watch::Receiver<RouterRole>,
        outdated: &Notify,
        claim: watch::Sender<Claim>,
    ) {
        let mut fault_time = Duration::ZERO;
        while next_role(&mut roles, &claim, &mut fault_time).await.is_ok() {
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
                    claim.send_replace(match &outcome {
                        Ok(()) => Claim::Works,
                        Err(error) => Claim::Fails(format!("on_change: {error}")),
                    });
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

/// Waits until the role changes. Meanwhile, a failed claim ceases to be a fault. `fault_time` is how long the
/// previous one has counted.
async fn next_role(
    roles: &mut watch::Receiver<RouterRole>,
    claim: &watch::Sender<Claim>,
    fault_time: &mut Duration,
) -> Result<(), watch::error::RecvError> {
    let current = claim.borrow().clone();
    match current {
        Claim::Works => *fault_time = Duration::ZERO,
        Claim::Fails(error) => {
            *fault_time = FAULT_TIME.after(*fault_time);
            if let Ok(changed) = timeout(*fault_time, roles.changed()).await {
                return changed;
            }
            claim.send_replace(Claim::Unproven(error));
        }
        Claim::Unproven(_) => {}
    }
    roles.changed().await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_failed_claim_is_a_fault_of_a_backup_for_a_time_that_doubles() {
        let (_role, mut roles) = watch::channel(RouterRole::Backup);
        for (previous, seconds, is_fault) in
            [(0, 59, true), (0, 61, false), (60, 119, true), (60, 121, false)]
        {
            let claim = watch::Sender::new(Claim::Fails("no".into()));
            let mut fault_time = Duration::from_secs(previous);
            let waiting = next_role(&mut roles, &claim, &mut fault_time);

            assert!(timeout(Duration::from_secs(seconds), waiting).await.is_err());
            assert_eq!((claim.borrow().is_fault(), claim.borrow().error()), (is_fault, Some("no")));
        }
    }
}
