//! `evenkeel target`: change the targets of a pool while it serves.

use std::io::IsTerminal;
use std::thread;
use std::time::{Duration, Instant};

use evenkeel_admin_api::{
    Duty, EditTarget, NewTarget, Target as ApiTarget, TargetState, drain_path, target_path,
    targets_path,
};
use evenkeel_telemetry::humanize::plural;
use evenkeel_types::TargetName;

use crate::cli::{DrainAction, GlobalArgs, SaveArgs, Target, TargetArgs, TargetSettingsArgs};
use crate::client::{ApiClient, ChangeRequest};
use crate::commands::connection::close_served;
use crate::commands::last_target;
use crate::exit::Exit;
use crate::output::{self, CliError};
use crate::progress::Progress;

/// How often to check a draining target.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Makes the change and prints the result.
pub(crate) fn run(global: &GlobalArgs, target: &Target) -> Result<Exit, CliError> {
    let mut client = ApiClient::new(global)?;
    if let Some(TargetArgs { pool, address }) = taken_out(target)
        && let Some(text) = last_target::warning(&mut client, pool.as_str(), &address.to_string())
    {
        output::warning(&text);
    }
    let reported = execute(
        &mut client,
        target,
        &mut drain_report(std::io::stdout().is_terminal(), output::print_more),
    )?;
    output::print(&reported)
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

/// Called at each poll with the amount in flight and the time left, if limited.
pub(super) type DrainReporter<'r> = dyn FnMut(u64, Option<Duration>) -> Result<(), CliError> + 'r;

/// A bar on a terminal, and otherwise a line for each change.
pub(super) fn drain_report<'r>(
    is_terminal: bool,
    mut print: impl FnMut(&str) -> Result<bool, CliError> + 'r,
) -> Box<DrainReporter<'r>> {
    let mut shown = None;
    let mut reported = None;
    Box::new(move |in_flight, left| {
        let first =
            || (in_flight, is_terminal.then(|| Progress::bar("draining", in_flight)).flatten());
        if let (at_first, Some(bar)) = shown.get_or_insert_with(first) {
            let left =
                left.map_or(String::new(), |left| format!(", at most {}s left", left.as_secs()));
            bar.report(at_first.saturating_sub(in_flight), format!("{in_flight} in flight{left}"));
        } else if reported.replace(in_flight) != Some(in_flight) {
            // Wait for the end of a drain even if the output is no longer read.
            print(&format!("{in_flight} in flight\n"))?;
        }
        Ok(())
    })
}

/// Returns the final message; `report` receives the progress of an awaited drain.
fn execute(
    client: &mut ApiClient,
    target: &Target,
    report: &mut DrainReporter<'_>,
) -> Result<String, CliError> {
    match target {
        Target::Add { place, name, share, save } => add(client, place, name.as_ref(), share, *save),
        Target::Remove { place, save } => remove(client, place, *save),
        Target::Set { place, share, save } => set(client, place, share, *save),
        Target::Drain { place, wait: true, timeout, then } => {
            drain(client, place)?;
            wait_for_drain(client, place, *timeout, *then, POLL_INTERVAL, report)
        }
        Target::Drain { place, then: Some(DrainAction::Close), .. } => {
            Ok(drain(client, place)? + &close(client, place)?)
        }
        Target::Drain { place, .. } => drain(client, place),
        Target::Enable { place } => set_admin_state(client, place, Duty::Enabled, "enabled"),
        Target::Disable { place } => set_admin_state(client, place, Duty::Disabled, "disabled"),
    }
}

fn add(
    client: &mut ApiClient,
    place: &TargetArgs,
    name: Option<&TargetName>,
    share: &TargetSettingsArgs,
    save: SaveArgs,
) -> Result<String, CliError> {
    let new = NewTarget {
        address: place.address.to_string(),
        name: name.map(ToString::to_string),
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

fn close(client: &mut ApiClient, place: &TargetArgs) -> Result<String, CliError> {
    close_served(client, Some(place.pool.as_str()), Some(&place.address.to_string()))
}

/// Reports how much is in flight, until nothing is left, or until the time is up and connections
/// are to be closed.
fn wait_for_drain(
    client: &mut ApiClient,
    place: &TargetArgs,
    timeout: Option<Duration>,
    then: Option<DrainAction>,
    poll_interval: Duration,
    report: &mut DrainReporter<'_>,
) -> Result<String, CliError> {
    let begun = Instant::now();
    loop {
        let Some(target) = fetch_target(client, place)? else {
            return Ok(format!("{} is no longer in {}\n", place.address, place.pool));
        };
        if target.state == TargetState::Up {
            return Err(CliError::failed(format!(
                "{} in {} is no longer draining: it was enabled; {} in flight",
                place.address, place.pool, target.in_flight
            )));
        }
        let left = timeout.map(|timeout| timeout.saturating_sub(begun.elapsed()));
        report(target.in_flight, left)?;
        if target.in_flight == 0 {
            return Ok(format!("drained {} in {}\n", place.address, place.pool));
        }
        if left.is_some_and(|left| left.is_zero()) {
            if then == Some(DrainAction::Close) {
                return close(client, place);
            }
            return Err(CliError::failed(format!(
                "{} in {} still has {} in flight, and continues to drain; wait longer, or add --then close",
                place.address, place.pool, target.in_flight
            )));
        }
        thread::sleep(left.map_or(poll_interval, |left| left.min(poll_interval)));
    }
}

fn fetch_target(client: &mut ApiClient, place: &TargetArgs) -> Result<Option<ApiTarget>, CliError> {
    let targets: Vec<ApiTarget> = client.read(&targets_path(place.pool.as_str()))?;
    Ok(targets.into_iter().find(|target| !target.emergency && place.address.matches(target)))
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
