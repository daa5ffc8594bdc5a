//! Moves times and counts into the ranges that our keys allow.

use std::time::Duration;

use evenkeel_config::{Data, KeyDefinition, Value, ValueKind, duration_text};

use crate::draft::{DraftConfig, Pool};
use crate::output::{Owner, definition};
use crate::statement::Status;
use crate::table::{Entry, Table};
use crate::values::milliseconds;
use crate::values::toml::printed;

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
            line.note(Status::Changed, &why);
            *value = nearest;
        }
    }
}

/// `None` if the value is in its range.
fn nearest(kind: &ValueKind, key: &str, value: &Value) -> Option<Value> {
    match *kind {
        ValueKind::Duration { min, max, zero } => {
            let written = Duration::from_millis(milliseconds(value.data.as_str()?, 1)?);
            let is_timeout = key.contains("timeout")
                && !key.contains("keep_alive")
                && !key.starts_with(key!("health"));
            let nearest = match written {
                Duration::ZERO if zero.is_some() => written,
                // In the originals, such a timeout has no limit.
                Duration::ZERO if is_timeout => max,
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
