//! Moves times and counts into the ranges that our keys allow.

use std::time::Duration;

use evenkeel_config::{Data, KeyDefinition, Value, ValueKind, duration_text};

use crate::draft::{DraftConfig, Pool};
use crate::output::{Owner, definition};
use crate::statement::Status;
use crate::table::{Entry, MAX_TIMEOUT_MS, Table};
use crate::values::milliseconds;
use crate::values::toml::printed;

/// From this count on, a limit stands for "no limit".
const UNLIMITED_COUNT: i128 = 1_000_000;

/// Parts of the keys whose lower values only change how soon or how cheaply something happens.
const TUNING_KEYS: [&str; 8] =
    ["health", "passive", "slow_start", "keep_alive", "max_idle", "weight", "backlog", "workers"];

/// Replaces each by the nearest valid value, with a note.
pub(super) fn fit_all(draft: &mut DraftConfig) {
    fit(&mut draft.top, Owner::Process);

    for Pool { table, targets, .. } in &mut draft.pools {
        fit(table, Owner::Pool);
        targets.iter_mut().for_each(|target| fit(target, Owner::Target));
    }

    for listener in &mut draft.listeners {
        fit(&mut listener.table, Owner::Listener);
        listener.routes_mut().for_each(|route| fit(&mut route.table, Owner::Route));
    }
}

fn fit(table: &mut Table, owner: Owner) {
    for Entry { key, value, line } in table.entries_mut() {
        let key = key.path;
        let Some(KeyDefinition { kind, .. }) = definition(owner, key) else { continue };

        // A port or a status names something, and the counts of a route may be guards.
        let is_amount =
            !matches!(owner, Owner::Route) && !key.ends_with("port") && !key.ends_with("status");
        if !is_amount && !matches!(kind, ValueKind::Duration { .. }) {
            continue;
        }

        if let Some(nearest) = nearest(kind, key, value) {
            let why =
                format!("`{key}` cannot be {}; {} is used", printed(value), printed(&nearest));
            let is_required = may_fail_requests(key, value, &nearest);
            line.note(if is_required { Status::Required } else { Status::Changed }, &why);
            *value = nearest;
        }
    }
}

/// Whether `used` is a lower limit than the original's, and one that requests can reach.
fn may_fail_requests(key: &str, written: &Value, used: &Value) -> bool {
    if TUNING_KEYS.iter().any(|part| key.contains(part)) {
        return false;
    }
    if let (Data::Integer(written), Data::Integer(used)) = (&written.data, &used.data) {
        return used < written && *used < UNLIMITED_COUNT;
    }

    let times_ms = [written, used].map(|time| milliseconds(time.data.as_str()?, 1));
    let [Some(written), Some(used)] = times_ms else { return true };
    let was_unlimited = written == 0 && is_timeout(key);
    (was_unlimited || used < written) && used < MAX_TIMEOUT_MS
}

fn is_timeout(key: &str) -> bool {
    key.contains("timeout") && !key.contains("keep_alive") && !key.starts_with(key!("health"))
}

/// `None` if the value is in its range.
fn nearest(kind: &ValueKind, key: &str, value: &Value) -> Option<Value> {
    match *kind {
        ValueKind::Duration { min, max, zero } => {
            let written = Duration::from_millis(milliseconds(value.data.as_str()?, 1)?);
            let nearest = match written {
                Duration::ZERO if zero.is_some() => written,
                // In the originals, such a timeout has no limit.
                Duration::ZERO if is_timeout(key) => max,
                _ => written.clamp(min, max),
            };
            (nearest != written).then(|| duration_text(nearest).into())
        }
        ValueKind::Count { min, max } | ValueKind::CountOr { min, max, .. } => {
            let Data::Integer(written) = value.data else { return None };
            let written = u64::try_from(written).ok()?;
            (!(min..=max).contains(&written)).then(|| written.clamp(min, max).into())
        }
        _ => None,
    }
}
