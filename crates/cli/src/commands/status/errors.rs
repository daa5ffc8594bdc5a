//! `evenkeel status errors` and `events`.

use std::cmp::Reverse;
use std::collections::HashSet;

use evenkeel_admin_api::{
    Event, Listener, PREFIX, Pool, RecordedRequest, Slow, Target, TargetState, slow_path,
};
use evenkeel_types::{PoolName, Reason};
use serde::Serialize;

use super::{PageError, json, matches_pool_filter, pools, render, targets_of};
use crate::client::ApiClient;
use crate::table::errors::ReasonCount;
use crate::table::{self, TableStyle};
use crate::{cli, slow_requests};

/// Everything that has failed.
#[derive(Debug, Serialize)]
struct Errors {
    /// The most frequent first. Empty for a single pool, since listeners count them.
    reasons: Vec<ReasonCount>,
    targets: Vec<Target>,
    /// The newest first.
    failed: Vec<RecordedRequest>,
}

pub(super) fn page(
    client: &mut ApiClient,
    args: &cli::Status,
    table_style: TableStyle,
) -> Result<String, PageError> {
    let pools = pools(client, args)?;
    let mut targets = targets_of(client, &pools)?;
    targets.retain(has_errors);
    let listeners: Vec<Listener> =
        if args.pool.is_none() { client.read(&format!("{PREFIX}/listeners"))? } else { Vec::new() };
    let slow: Slow = client.read(&slow_path(args.pool.as_ref().map(PoolName::as_str)))?;
    let mut errors = Errors { reasons: reasons(&listeners), targets, failed: slow.failed };
    if args.json {
        return Ok(json(args, &errors));
    }
    // A rejected request often ends its connection too. The larger count comes first.
    let mut seen = HashSet::new();
    errors.reasons.retain(|one| seen.insert((one.listener.clone(), one.reason.clone())));
    let Errors { reasons, targets, failed } = &errors;
    let mut sections = Vec::new();
    if !reasons.is_empty() {
        let counts = table::errors::reasons(reasons, table_style);
        sections.push(format!("Failed or rejected since the start:\n{counts}"));
    }
    if !targets.is_empty() {
        let rows = table::targets(targets, table_style);
        let details = table::target_errors(targets, table_style);
        sections.push(format!("Targets with errors:\n{rows}{details}"));
    }
    if !failed.is_empty() {
        let requests = slow_requests::list(failed, table_style);
        sections.push(format!("Failed, the newest first:\n{requests}"));
    }
    Ok(if sections.is_empty() { "no errors\n".to_owned() } else { sections.join("\n") })
}

pub(super) fn events(
    client: &mut ApiClient,
    args: &cli::Status,
    table_style: TableStyle,
) -> Result<String, PageError> {
    pools(client, args)?;
    let mut events: Vec<Event> = client.read(&format!("{PREFIX}/events?follow=0"))?;
    events.retain(|event| matches_pool_filter(args, event.pool.as_deref()));
    Ok(render(args, &events, table_style, table::events::events))
}

/// The part of the overview: the errors of targets that are still in use. Only pools with such a
/// recent failure are read.
pub(super) fn of_targets_in_use(
    client: &mut ApiClient,
    pools: &[Pool],
    table_style: TableStyle,
) -> Result<String, PageError> {
    let slow: Slow = client.read_or_default(&slow_path(None))?;
    let has_failed = |pool: &&Pool| {
        slow.failed.iter().any(|request| request.pool == pool.name && request.detail.is_some())
    };
    let mut failed = targets_of(client, pools.iter().filter(has_failed))?;
    let mut text = String::new();
    for pool in pools.iter().filter(has_failed) {
        let mut targets: Vec<_> =
            failed.extract_if(.., |target| target.pool == pool.name).collect();
        // In such a pool, the overview already lists all that are not up.
        let is_listed = pool.available + pool.standby < pool.targets || pool.stale > 0;
        targets.retain(|target| !target.standby && (!is_listed || target.state == TargetState::Up));
        text += &table::target_errors(&targets, table_style);
    }
    Ok(if text.is_empty() { text } else { format!("\nIn use, but with errors:\n{text}") })
}

fn has_errors(target: &Target) -> bool {
    (target.fault.is_some() && !target.standby)
        || target.failures > 0
        || target.answers.server_error > 0
        || target.is_unhealthy()
}

fn reasons(listeners: &[Listener]) -> Vec<ReasonCount> {
    // A reason of a newer version may be an error.
    let is_error = |name: &str| name.parse::<Reason>().ok().is_none_or(Reason::is_error);
    let mut counts = Vec::new();
    for listener in listeners {
        for (ended, ends) in
            [("requests", &listener.requests_ended), ("connections", &listener.connections_ended)]
        {
            counts.extend(ends.iter().filter(|(name, _)| is_error(name)).map(|(name, count)| {
                let listener = listener.name.clone();
                ReasonCount { listener, ended, reason: name.clone(), count: *count }
            }));
        }
    }
    counts.sort_by_key(|one| Reverse(one.count));
    counts
}
