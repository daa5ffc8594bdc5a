//! Rolls back to an earlier configuration, when an operator requests it or fails to confirm a new
//! one.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use evenkeel_admin::ApiRejection;
use evenkeel_config::Config;
use evenkeel_net::task::spawn;
use evenkeel_telemetry::humanize::plural;
use evenkeel_types::Reason;
use tokio::time::{Instant, sleep_until};

use crate::balancer::{Balancer, Reloaded};
use crate::config::file_watcher::run_in_background;
use crate::config::loader::load_revision;
use crate::config::reload_error::{ReloadError, no_thread};
use crate::config::revisions::{Revision, UnconfirmedReload};

/// The delay before retrying a failed rollback, for example if another program holds one of the
/// ports.
const RETRY_INTERVAL: Duration = Duration::from_secs(10);

/// The configuration from `steps` revisions ago, with the current content of the files that it
/// names, except for scripts. `[admin]` is not rolled back, because that could restore API access that has been
/// revoked.
pub(crate) async fn earlier(balancer: &Balancer, steps: usize) -> Result<Config, ApiRejection> {
    let revision = revision(balancer, steps).ok_or_else(|| {
        let kept = plural(balancer.revisions().earlier.len(), "earlier configuration");
        ApiRejection::new(Reason::NotFound, format!("this process has {kept}")).at("steps")
    })?;
    // Use the file's folder, where relative paths start, but another name, because line numbers
    // differ from the file's.
    let path = balancer
        .file
        .clone()
        .unwrap_or_else(|| PathBuf::from("config"))
        .with_file_name("<earlier>");
    let now = balancer.registry.snapshot().running_config();
    let admin = now.admin.clone();
    let loaded = run_in_background(move || load_revision(&revision, &path, &now)).await;
    let loaded = loaded
        .ok_or_else(|| ApiRejection::new(Reason::Overloaded, "no thread could be started"))?;
    Ok(Config { admin, ..loaded.map_err(ReloadError::from)?.0 })
}

/// The text that [`earlier`] loads.
pub(crate) async fn earlier_text(
    balancer: &Balancer,
    steps: usize,
) -> Result<Option<String>, ApiRejection> {
    let Some(kept) = revision(balancer, steps) else { return Ok(None) };
    let text = run_in_background(move || kept.text.to_toml()).await.ok_or_else(no_thread)?;
    Ok(Some(text))
}

fn revision(balancer: &Balancer, steps: usize) -> Option<Revision> {
    balancer.revisions().earlier.get(steps.saturating_sub(1)).cloned()
}

/// Reloads the file, and rolls back after `time` unless the reload is confirmed. A second such
/// reload in the meantime resets the deadline, but keeps the original rollback target.
pub(crate) async fn reload_until_confirmed(
    balancer: Arc<Balancer>,
    time: Duration,
) -> Result<Reloaded, ApiRejection> {
    let guard = balancer.registry.lock_changes().await;
    let before = balancer.registry.snapshot().running_config();
    if before.watch {
        let message = "with watch = true, the file is applied as soon as it is written; turn that off, or use rollback";
        return Err(ApiRejection::new(Reason::BadInput, message).at("confirm"));
    }
    let reloaded = balancer.reload_locked(&guard).await?;
    balancer.reloaded.notify_one();
    let before = balancer.revisions().confirm().unwrap_or(before);
    let deadline = Instant::now() + time;
    let timer = spawn(roll_back_at(Arc::clone(&balancer), deadline)).abort_handle();
    balancer.revisions().unconfirmed = Some(UnconfirmedReload { before, deadline, timer });
    balancer.store_rollback().await;
    Ok(reloaded)
}

/// Only holders of the change lock abort this task, so it is never aborted in the middle of a
/// rollback.
async fn roll_back_at(balancer: Arc<Balancer>, mut deadline: Instant) {
    loop {
        sleep_until(deadline).await;
        let _alone = balancer.registry.lock_changes().await;
        let before =
            balancer.revisions().unconfirmed.as_ref().map(|waiting| Config::clone(&waiting.before));
        let Some(before) = before else { return };
        let applied = balancer.roll_back(before).await;
        let report = |outcome: String| {
            balancer.registry.report_rejected(vec![outcome], Reason::NotConfirmed);
        };
        let Err(rejected) = applied else {
            balancer.revisions().unconfirmed = None;
            return report(
                "the previous one is in use again; correct the file before the next reload".into(),
            );
        };
        report(format!("the previous one was rejected, and will be tried again: {rejected}"));
        deadline = Instant::now() + RETRY_INTERVAL;
    }
}
