//! Moves times and counts into the ranges that our keys allow.

use std::time::Duration;

use evenkeel_config::ValueKind;

use crate::draft::{DraftConfig, Pool};
use crate::output::{Owner, definition};
use crate::statement::Status;
use crate::table::Table;
use crate::values::{duration, milliseconds};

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
    table.replace_values(|key, value, line| {
        // A port or a status names something, and the counts of a route may be guards.
        let kind = &definition(owner, key)?.kind;
        let is_amount =
            !matches!(owner, Owner::Route) && !key.ends_with("port") && !key.ends_with("status");
        if !is_amount && !matches!(kind, ValueKind::Duration { .. }) {
            return None;
        }

        let nearest = nearest(kind, key, value)?;

        line.note(Status::Changed, &format!("`{key}` cannot be {value}; {nearest} is used"));
        Some(nearest)
    });
}

/// `None` if the value is in its range.
fn nearest(kind: &ValueKind, key: &str, value: &str) -> Option<String> {
    match *kind {
        ValueKind::Duration { min, max, zero } => {
            let written = Duration::from_millis(milliseconds(value.trim_matches('"'), 1)?);
            let is_timeout = key.contains("timeout")
                && !key.contains("keep_alive")
                && !key.starts_with("health.");
            let nearest = match written {
                Duration::ZERO if zero.is_some() => written,
                // In the originals, such a timeout has no limit.
                Duration::ZERO if is_timeout => max,
                _ => written.clamp(min, max),
            };
            Some(duration(nearest.as_millis().try_into().ok()?)).filter(|_| nearest != written)
        }
        ValueKind::Count { min, max } | ValueKind::CountOr { min, max, .. } => {
            let written: u64 = value.parse().ok()?;
            (!(min..=max).contains(&written)).then(|| written.clamp(min, max).to_string())
        }
        _ => None,
    }
}
