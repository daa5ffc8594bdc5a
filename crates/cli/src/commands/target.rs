//! `evenkeel target`: change the targets of a pool while it serves.

pub(super) mod last_target;
use std::io::IsTerminal;
use std::time::{Duration, Instant};

use evenkeel_admin_api::{
    Duty, EditTarget, FailedProbe, NewTarget, Outlasts, Pool, SleepStatus, Target as ApiTarget,
    TargetState, drain_path, pool_path, target_path, targets_path,
};
use evenkeel_telemetry::humanize::plural;
use evenkeel_types::Reason;

use crate::cli::{
    DrainAction, GlobalArgs, SaveArgs, Target, TargetArgs, TargetIdentityArgs, TargetSettingsArgs,
};
use crate::client::{ApiClient, ApiError, ChangeRequest};
use crate::commands::drain::{Drain, DrainReporter, POLL_INTERVAL, WaitOptions, drain_report};
use crate::exit::Exit;
use crate::output::{self, CliError};

/// Makes the change and prints the result.
pub(crate) fn run(global: &GlobalArgs, target: &Target) -> Result<Exit, CliError> {
    let mut nodes = ApiClient::for_each_api(global)?;
    for (client, prefix) in &mut nodes {
        check_last_target(client, prefix, target)?;
        if let Target::Enable { place, timeout } = target
            && !timeout.is_zero()
        {
            await_server(client, place, *timeout)?;
        }
    }

    // No node may go on sending work while the command waits for another one.
    let mut changes = Vec::new();
    for (client, _) in &mut nodes {
        changes.push(execute(client, target)?);
    }

    let mut reported = String::new();
    for ((client, prefix), change) in nodes.iter_mut().zip(changes) {
        let is_unsaved = client.outlasts() == Some(Outlasts::Nothing);
        let mut report = drain_report(std::io::stdout().is_terminal(), output::print_more);
        reported += prefix;
        reported += &complete(client, target, change, &mut report)?;
        if is_unsaved {
            reported += super::route::UNSAVED;
        }

        // A wait has named them already.
        if !matches!(target, Target::Drain { wait: true, .. }) {
            super::fleet::warn_of_other_nodes(client);
        }
    }
    output::print(&reported)
}

/// Refuses to drain the last working target, and warns of any other change that takes it out.
fn check_last_target(
    client: &mut ApiClient,
    prefix: &str,
    change: &Target,
) -> Result<(), CliError> {
    let Some(TargetArgs { pool, address }) = taken_out(change) else { return Ok(()) };
    let Some(text) = last_target::warning(client, pool.as_str(), &address.to_string()) else {
        return Ok(());
    };

    if matches!(change, Target::Drain { force: false, .. }) {
        return Err(CliError::failed(format!(
            "{prefix}{text}; add --force to drain it all the same"
        )));
    }
    output::warning(&format!("{prefix}{text}"));
    Ok(())
}

/// The target that this change takes out of service.
fn taken_out(change: &Target) -> Option<&TargetArgs> {
    match change {
        Target::Remove { place, .. } | Target::Drain { place, .. } | Target::Disable { place } => {
            Some(place)
        }
        Target::Set { place, share, .. } => (share.weight == Some(0)).then_some(place),
        Target::Add { .. } | Target::Enable { .. } => None,
    }
}

/// Makes the change, and describes it.
fn execute(client: &mut ApiClient, target: &Target) -> Result<String, CliError> {
    match target {
        Target::Add { place, identity, share, save } => add(client, place, identity, share, *save),
        Target::Remove { place, save } => remove(client, place, *save),
        Target::Set { place, share, save } => set(client, place, share, *save),
        Target::Drain { place, .. } => drain(client, place),
        Target::Enable { place, .. } => set_admin_state(client, place, Duty::Enabled, "enabled"),
        Target::Disable { place } => set_admin_state(client, place, Duty::Disabled, "disabled"),
    }
}

/// Waits for what follows a change, and returns the final message. `report` receives the progress of a drain.
fn complete(
    client: &mut ApiClient,
    target: &Target,
    change: String,
    report: &mut DrainReporter<'_>,
) -> Result<String, CliError> {
    match target {
        Target::Drain { place, wait: true, timeout, idle, then, .. } => {
            let options = WaitOptions { timeout: *timeout, idle: *idle, then: *then };
            Drain::Target(place).wait(client, options, report)
        }
        Target::Drain { place, then: Some(DrainAction::Close), .. } => {
            Ok(change + &Drain::Target(place).close(client)?)
        }
        Target::Enable { place, timeout } if !timeout.is_zero() => {
            let seen = await_probe(client, place, *timeout)?;
            Ok(format!("enabled {} in {}: {}\n", place.address, place.pool, describe_status(&seen)))
        }
        _ => Ok(change),
    }
}

/// In a pool without probes, an enabled target gets traffic at once. So this waits before the change
/// until its server responds.
fn await_server(
    client: &mut ApiClient,
    place: &TargetArgs,
    timeout: Duration,
) -> Result<(), CliError> {
    // For a pool or a target that is away, the change ends the order that waits for it.
    let is_away = |error: &ApiError| error.is(Reason::NotFound) || error.is(Reason::BadInput);
    let pool: Pool = match client.read(&pool_path(place.pool.as_str())) {
        Err(error) if is_away(&error) => return Ok(()),
        pool => pool?,
    };
    // The next client starts an application that sleeps.
    if pool.check.is_some() || pool.sleep.is_some_and(|sleep| sleep != SleepStatus::Awake) {
        return Ok(());
    }

    let begun = Instant::now();
    let FailedProbe { target, probe, reason, .. } = loop {
        match probe_once(client, &path(place)) {
            Err(error) if is_away(&error) => return Ok(()),
            Err(error) => return Err(error.into()),
            Ok(None) => return Ok(()),
            Ok(Some(failure)) if begun.elapsed() >= timeout => break failure,
            Ok(Some(_)) => std::thread::sleep(POLL_INTERVAL),
        }
    };

    // Some applications never serve the path of the probe, which nobody has chosen.
    let problem =
        format!("{} in {} has not passed a probe ({probe}: {reason})", place.address, place.pool);
    if reason == Reason::ProbeStatus.as_str() && !another_passes(client, &pool.name, &target)? {
        output::warning(&format!("{problem}, but it responds, and no other target does better"));
        return Ok(());
    }
    Err(CliError::failed(format!("{problem}; add `--timeout 0` to enable it all the same")))
}

/// Probes the target with this path in the API. Returns the failure, if there is one.
fn probe_once(client: &mut ApiClient, path: &str) -> Result<Option<FailedProbe>, ApiError> {
    let failures: Vec<FailedProbe> =
        client.submit(ChangeRequest::post(&format!("{path}/probe")))?;
    Ok(failures.into_iter().next())
}

/// Whether a regular target of the pool passes a probe, other than the one at `address`.
fn another_passes(client: &mut ApiClient, pool: &str, address: &str) -> Result<bool, ApiError> {
    let targets: Vec<ApiTarget> = client.read(&targets_path(pool))?;
    for other in targets.iter().filter(|other| !other.emergency && other.address != address) {
        if probe_once(client, &target_path(pool, &other.address))?.is_none() {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Waits until an enabled target has passed a probe, if its pool has any.
fn await_probe(
    client: &mut ApiClient,
    place: &TargetArgs,
    timeout: Duration,
) -> Result<ApiTarget, CliError> {
    let begun = Instant::now();
    loop {
        let seen: ApiTarget = client.read(&path(place))?;
        let is_down = seen.state == TargetState::Down && !seen.standby;
        if !seen.pending && !is_down {
            return Ok(seen);
        }

        if begun.elapsed() >= timeout {
            return Err(CliError::failed(format!(
                "{} in {} is enabled, but has not passed a probe: {}",
                place.address,
                place.pool,
                describe_status(&seen)
            )));
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

fn add(
    client: &mut ApiClient,
    place: &TargetArgs,
    identity: &TargetIdentityArgs,
    share: &TargetSettingsArgs,
    save: SaveArgs,
) -> Result<String, CliError> {
    let new = NewTarget {
        address: place.address.to_string(),
        name: identity.name.as_ref().map(ToString::to_string),
        labels: identity.labels.iter().cloned().collect(),
        weight: share.weight,
        priority: share.priority,
        max_connections: share.max_connections.and_then(|limit| limit.0),
        save: save.save,
    };
    let response =
        client.change(ChangeRequest::post(&targets_path(place.pool.as_str())).with_json(&new))?;
    Ok(describe_change(place, "added", save.save, &response))
}

fn remove(client: &mut ApiClient, place: &TargetArgs, save: SaveArgs) -> Result<String, CliError> {
    let query = if save.save { "?save=1" } else { "" };
    client.change(ChangeRequest::delete(&format!("{}{query}", path(place))))?;
    Ok(describe_change(place, "removed", save.save, &[]))
}

fn set(
    client: &mut ApiClient,
    place: &TargetArgs,
    share: &TargetSettingsArgs,
    save: SaveArgs,
) -> Result<String, CliError> {
    let edit = EditTarget {
        weight: share.weight,
        priority: share.priority,
        max_connections: share.max_connections.map(|limit| limit.0),
        state: None,
        save: save.save,
    };
    let response = client.change(ChangeRequest::patch(&path(place)).with_json(&edit))?;
    Ok(describe_change(place, "changed", save.save, &response))
}

fn set_admin_state(
    client: &mut ApiClient,
    place: &TargetArgs,
    admin_state: Duty,
    done: &str,
) -> Result<String, CliError> {
    let edit = EditTarget { state: Some(admin_state), ..EditTarget::default() };
    let response = client.change(ChangeRequest::patch(&path(place)).with_json(&edit))?;
    Ok(describe_change(place, done, false, &response))
}

fn drain(client: &mut ApiClient, place: &TargetArgs) -> Result<String, CliError> {
    let path = drain_path(place.pool.as_str(), &place.address.to_string());
    let response = client.change(ChangeRequest::post(&path))?;
    Ok(describe_change(place, "draining", false, &response))
}

fn path(place: &TargetArgs) -> String {
    target_path(place.pool.as_str(), &place.address.to_string())
}

/// One line: what was done, and the target's new state if the response includes it.
fn describe_change(place: &TargetArgs, done: &str, saved: bool, response: &[u8]) -> String {
    let saved = if saved { ", and saved" } else { "" };
    let status_text =
        serde_json::from_slice::<ApiTarget>(response).map(|seen| describe_status(&seen));
    // Avoid saying it twice, as in "disabled …: disabled".
    let status_text =
        status_text.map(|text| text.strip_prefix(&format!("{done}, ")).unwrap_or(&text).to_owned());
    let status_text = status_text.map_or(String::new(), |text| format!(": {text}"));
    format!("{done} {} in {}{saved}{status_text}\n", place.address, place.pool)
}

fn describe_status(seen: &ApiTarget) -> String {
    let mut text = seen.state.to_string();
    match (seen.state, &seen.reason) {
        (TargetState::Draining, _) if seen.weight == 0 => text.push_str(" (its weight is 0)"),
        (state, Some(reason)) if TargetState::UNHEALTHY.contains(&state) => {
            text.push_str(&format!(" ({})", output::sanitize(reason)));
        }
        _ => {}
    }
    text.push_str(&format!(", weight {}", seen.weight));
    if seen.priority > 0 {
        text.push_str(&format!(", priority {}", seen.priority));
    }
    if let Some(max) = seen.max_connections {
        text.push_str(&format!(", at most {}", plural(max as usize, "connection")));
    }
    text.push_str(&format!(", {} in flight", seen.in_flight));
    text
}

#[cfg(test)]
pub(super) mod tests;
