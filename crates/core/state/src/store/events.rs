//! Which events a change causes: compares two snapshots, target by target.

use std::collections::HashSet;
use std::sync::Arc;

use evenkeel_config::contribution::Rejection;
use evenkeel_config::{CertificateChange, certificate_changes};
use evenkeel_health::Transition;
use evenkeel_types::{IdMap, PoolName, Reason, TargetId};

use crate::events::EventKind;
use crate::pools::pool::Pool;
use crate::pools::target::{Target, TargetStatus};
use crate::snapshot::view::Snapshot;
use crate::status::error_detail::ErrorDetail;

pub(crate) type PendingEvent = (EventKind, Reason);

/// Events for every regular member that was added, was removed or changed its status. `transition`
/// returns a member's health transition since `before`; those events come first.
pub(super) fn changes<'v>(
    before: &Snapshot,
    after: &Snapshot,
    transition: impl Fn(&str, TargetId) -> Option<&'v Transition<TargetId>>,
) -> Vec<PendingEvent> {
    let gone = changed_pools(before, after);
    let new = changed_pools(after, before);
    let old = statuses(gone.iter().flat_map(|pool| members(pool)));
    let now = statuses(new.iter().flat_map(|pool| members(pool)));
    let mut health_events = Vec::new();
    let mut others = Vec::new();
    for pool in gone {
        for target in members(pool).filter(|target| !now.contains_key(&target.id)) {
            others.push(target_event(
                pool,
                target,
                Some(target.status().as_str()),
                None,
                Reason::Removed,
            ));
        }
    }
    for pool in new {
        for target in members(pool) {
            let current = target.status();
            let Some((previous, was_stale)) = old.get(&target.id) else {
                others.push(target_event(
                    pool,
                    target,
                    None,
                    Some(current.as_str()),
                    Reason::Added,
                ));
                continue;
            };
            let transition = transition(pool.name().as_str(), target.id);
            // Turning probes on or off may cause a transition while the status stays unknown, which
            // is not worth an event.
            if let Some(transition) = transition
                .filter(|_| (*previous, current) != (TargetStatus::Unknown, TargetStatus::Unknown))
            {
                let reason = if let TargetStatus::Failing(reason) = current {
                    reason
                } else {
                    transition.reason
                };
                health_events.push(target_event(
                    pool,
                    target,
                    Some(previous.as_str()),
                    Some(current.as_str()),
                    reason,
                ));
            } else if *previous != current
                && !matches!(
                    (previous, current),
                    (TargetStatus::Failing(_), TargetStatus::Failing(_))
                )
            {
                let reason = reason_of(*previous, current);
                others.push(target_event(
                    pool,
                    target,
                    Some(previous.as_str()),
                    Some(current.as_str()),
                    reason,
                ));
            } else if *was_stale != target.stale.is_some() {
                // Its status is the same, but its addresses have gone stale or are confirmed again.
                let reason = target.stale.map_or(Reason::Resolved, |stale| stale.reason);
                others.push(target_event(
                    pool,
                    target,
                    Some(previous.as_str()),
                    Some(current.as_str()),
                    reason,
                ));
            }
        }
    }
    health_events.append(&mut others);
    health_events
}

/// Every certificate that was renewed, and every file that is broken.
pub(super) fn certificates(before: &Snapshot, after: &Snapshot) -> Vec<PendingEvent> {
    if before.certificates.is_same(&after.certificates) {
        return Vec::new();
    }
    let mut changes =
        certificate_changes(&before.certificates.files(), &after.certificates.files());
    for now in after.certificates.listeners() {
        let was = before.listeners.get(&now.files.listener);
        let was = was.and_then(|view| view.certificates.as_ref());
        for name in was.map(|was| now.renewed_since(was)).unwrap_or_default() {
            changes.push(CertificateChange { file: name.to_owned(), error: None });
        }
    }
    let event = |CertificateChange { file, error }| {
        let reason =
            if error.is_some() { Reason::CertificateBroken } else { Reason::CertificateRenewed };
        (EventKind::Certificate { file, error }, reason)
    };
    changes.into_iter().map(event).collect()
}

/// Every contributed object that was not rejected with the same problems before.
pub(super) fn rejections(before: &Snapshot, after: &Snapshot) -> Vec<PendingEvent> {
    if Arc::ptr_eq(&before.rejected, &after.rejected) {
        return Vec::new();
    }
    let lines = |rejection: &Rejection| -> Vec<String> {
        rejection.problems.iter().map(ToString::to_string).collect()
    };
    let mut reported: HashSet<_> = before.rejected.iter().map(lines).collect();
    let new = after.rejected.iter().map(lines).filter(|lines| reported.insert(lines.clone()));
    new.map(|lines| (EventKind::Contribution { lines }, Reason::BadConfig)).collect()
}

fn target_event(
    pool: &Pool,
    target: &Target,
    from: Option<&'static str>,
    to: Option<&'static str>,
    reason: Reason,
) -> PendingEvent {
    // An error is reported only for a target that is down, ejected or failing, not for one that an
    // operator disabled, for example.
    let error = match target.status() {
        _ if to.is_none() => None,
        TargetStatus::Down(_) | TargetStatus::Ejected(_) | TargetStatus::Open(_) => {
            target.live.error()
        }
        TargetStatus::Failing(reason) => Some(Arc::new(still_used(pool, target, reason))),
        _ => None,
    };
    let pool = pool.name().clone();
    let name = target.name.clone();
    let target = target.address.clone();
    (EventKind::Target { pool, target, name, from, to, error }, reason)
}

/// Describes a failing target: its error, if one is known, followed by why it is not ejected.
fn still_used(pool: &Pool, target: &Target, reason: Reason) -> ErrorDetail {
    let is_used = |other: &&Arc<Target>| {
        let status = other.status();
        other.id != target.id
            && matches!(
                status,
                TargetStatus::Available | TargetStatus::Unknown | TargetStatus::Failing(_)
            )
    };
    let passive = pool.config.passive.as_ref();
    let why = if passive.is_none() {
        "because the pool has `passive = false`"
    } else if !matches!(reason, Reason::ErrorShare | Reason::SlowAnswers)
        && passive.is_some_and(|passive| passive.connect_errors == 0)
    {
        "because `passive.connect_errors` is 0"
    } else if members(pool).any(|other| is_used(&other)) {
        "because no other target is known to work"
    } else {
        "because no other target is left"
    };
    let previous = target.live.error().map_or(String::new(), |error| format!("{}; ", error.what));
    ErrorDetail { reason, what: format!("{previous}it is still used, {why}") }
}

/// The event for a target's error, whether or not its status changes.
/// Without `reported`, that is its current error.
pub(crate) fn error_event(
    pool: &PoolName,
    target: &Target,
    reported: Option<ErrorDetail>,
) -> Option<PendingEvent> {
    let error = reported.map(Arc::new).or_else(|| target.live.error())?;
    let reason = error.reason;
    let as_before = Some(target.status().as_str());
    let pool = pool.clone();
    let name = target.name.clone();
    let target = target.address.clone();
    Some((
        EventKind::Target {
            pool,
            target,
            name,
            from: as_before,
            to: as_before,
            error: Some(error),
        },
        reason,
    ))
}

fn reason_of(before: TargetStatus, now: TargetStatus) -> Reason {
    now.reason().unwrap_or(match before {
        TargetStatus::Disabled | TargetStatus::Draining => Reason::Enabled,
        TargetStatus::Unresolved => Reason::Resolved,
        TargetStatus::Asleep => Reason::Awake,
        // Transitions caused by probes have their own reasons.
        TargetStatus::Unknown => Reason::Served,
        _ => Reason::WeightChanged,
    })
}

/// The pools that differ from those in `other`, sorted by name.
fn changed_pools<'s>(snapshot: &'s Snapshot, other: &Snapshot) -> Vec<&'s Arc<Pool>> {
    let is_changed = |pool: &&Arc<Pool>| {
        other.pools.get(pool.name()).is_none_or(|same| !Arc::ptr_eq(pool, same))
    };
    let mut pools: Vec<_> = snapshot.pools.values().filter(is_changed).collect();
    pools.sort_by_key(|pool| pool.name().as_str());
    pools
}

fn members(pool: &Pool) -> impl Iterator<Item = &Arc<Target>> {
    pool.targets.iter().filter(|target| !target.emergency)
}

/// Each target's status, and whether its addresses are stale.
fn statuses<'t>(
    targets: impl Iterator<Item = &'t Arc<Target>>,
) -> IdMap<TargetId, (TargetStatus, bool)> {
    targets.map(|target| (target.id, (target.status(), target.stale.is_some()))).collect()
}
