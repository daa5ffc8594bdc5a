//! Describes what a configuration changes, or would change.

use evenkeel_admin::ApiRejection;
use evenkeel_admin_api::Plan;
use evenkeel_config::{Change, Config, Hints};
use evenkeel_net::task::spawn_blocking;
use evenkeel_state::Snapshot;

use crate::balancer::Balancer;
use crate::config::check::unwritable;
use crate::config::file_watcher::run_in_background;
use crate::config::impact::{effects, summary, wider_access};
use crate::config::reload_error::{ReloadError, no_thread};
use crate::config::{mounts, warnings};

/// What applying a configuration would change, or why it would be rejected.
pub(crate) async fn dry_run(
    balancer: &Balancer,
    config: &Config,
    hints: &Hints,
) -> Result<Plan, ApiRejection> {
    check(balancer, config).await?;

    // With thousands of sites this takes seconds, during which probes and `/health` must go on.
    let (now, config, hints) = (balancer.registry.snapshot(), config.clone(), hints.clone());
    let described = run_in_background(move || describe(&now, &config, &hints)).await;
    let mut plan = described.ok_or_else(no_thread)?;

    plan.warnings.splice(..0, mount_warnings(balancer).await);
    Ok(plan)
}

/// Finds why applying a configuration would be rejected.
pub(crate) async fn check(balancer: &Balancer, config: &Config) -> Result<(), ApiRejection> {
    balancer.check_fleet(config)?;
    balancer.lifecycle()?.check(config).await?;

    let (now, config) = (balancer.registry.snapshot(), config.clone());
    let checked = run_in_background(move || check_writable(&now.config, &config)).await;
    Ok(checked.ok_or_else(no_thread)??)
}

fn check_writable(running: &Config, config: &Config) -> Result<(), ReloadError> {
    let bad_already = unwritable(running);
    let mut rejected = unwritable(config);
    rejected.retain(|one| !bad_already.contains(one));
    if !rejected.is_empty() {
        let lines: Vec<_> = rejected.into_iter().map(|(_, message)| message).collect();
        return Err(ReloadError::File(lines.join("; ")));
    }
    Ok(())
}

fn describe(now: &Snapshot, config: &Config, hints: &Hints) -> Plan {
    let running = now.running_config();
    let changes = evenkeel_config::diff(&running, config);
    Plan {
        summary: summary(&running, config, &changes),
        effects: effects(now, &now.with_deployed(config)),
        wider_access: wider_access(&now.base, config),
        warnings: warnings::of_plan(now, config),
        ..of_changes(&changes, hints)
    }
}

pub(crate) async fn mount_warnings(balancer: &Balancer) -> Vec<String> {
    let Some(file) = balancer.file.clone() else { return Vec::new() };
    spawn_blocking(move || mounts::warnings(&file)).await.unwrap_or_default()
}

pub(crate) fn of_changes(changes: &[Change], hints: &Hints) -> Plan {
    Plan {
        needs_restart: changes.iter().any(Change::needs_restart),
        changes: changes.iter().map(ToString::to_string).collect(),
        hints: hints.lines(),
        ..Plan::default()
    }
}
