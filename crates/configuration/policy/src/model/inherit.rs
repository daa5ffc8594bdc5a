//! What a route inherits from its site.
//!
//! This takes two steps. Before the route is read, each of its tables gets the keys that only the
//! site's table has, so that the usual reader checks the whole. Afterwards, it gets the policies that
//! it does not mention.

use super::description::{Comparison, Role};
use super::list::{Entry, POLICIES, policy_of};
use super::merge::{Layer, add_missing};
use crate::route_keys::{Policies, SiteGuard};
use evenkeel_schema::prelude::{TableEntries, Value, ValueKind};
use evenkeel_schema::read::TableReader;
use evenkeel_schema::tree::{Data, Table};

/// A route's keys, completed with those of its site.
pub(crate) struct MergedKeys {
    pub table: Table,
    pub written: WrittenTables,
}

/// The tables that a route shares with its site, as the route has written them. Only these keys are
/// printed and saved, so that the route follows later changes to the site.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct WrittenTables(Vec<(&'static str, Option<Value>)>);

impl WrittenTables {
    /// Replaces the complete tables in a printed route.
    pub(crate) fn print(&self, out: &mut TableEntries) {
        for Entry { key, .. } in POLICIES {
            let Some((_, written)) = self.0.iter().find(|(name, _)| *name == key.name) else {
                continue;
            };

            out.entries.retain(|entry| entry.key.name != key.name);
            if let Some(value) = written {
                out.put_written(key, value.clone());
            }
        }
    }
}

/// A site's policies without the guards that a route skips.
pub(crate) fn without(mut site: Policies, skipped: &[SiteGuard]) -> Policies {
    for remove in skipped.iter().filter_map(|guard| policy_of(guard.as_str())?.remover()) {
        remove(&mut site);
    }
    site
}

/// The first step. `None` if the route has no table that its site has too.
pub(crate) fn merge_tables(
    route: &Table,
    site: &Table,
    skipped: &[SiteGuard],
) -> Option<MergedKeys> {
    let mut merged = None;

    for Entry { key, policy } in POLICIES {
        let Some(own) = route.get(key.name) else { continue };
        let is_table = key.kind.section().is_some() && policy.merges_written_tables();
        if !is_table
            || !policy.is_inherited_by(route)
            || skipped.iter().any(|guard| guard.as_str() == key.name)
        {
            continue;
        }
        let Some(inherited) = site.get(key.name) else { continue };

        let MergedKeys { table, written } = merged.get_or_insert_with(|| MergedKeys {
            table: route.clone(),
            written: WrittenTables::default(),
        });
        written.0.push((key.name, Some(Value::from(&own.data))));

        // `true` stands for a table without keys, and `false` switches the policy off.
        let no_keys = Table::new();
        let own_keys = match &own.data {
            Data::Table(keys) => keys,
            Data::Boolean(true) if matches!(key.kind, ValueKind::Switch { .. }) => &no_keys,
            _ => continue,
        };

        // The site may be in another file, so problems point at the route's table.
        if let Data::Table(inherited) = inherited.clone().placed_at(&own.span).data {
            let wanted =
                Table::new().with_members(&inherited, |name| policy.inherits_key(name, own_keys));
            add_missing(table.table_mut(key.name), &wanted, Layer::Site);
        }

        for name in policy.depends_on().iter().filter(|name| !route.contains_key(name)) {
            if let Some(value) = site.get(name) {
                table.insert_at(name, value.clone().placed_at(&own.span));
                written.0.push((name, None));
            }
        }
    }

    merged
}

/// The second step. `route` has the keys as they are written. Reports those that would replace a
/// guard of the site.
pub(crate) fn complete(own: &Policies, site: &Policies, route: &TableReader<'_>) -> Policies {
    let mut all = own.clone();
    let Some(written) = route.table else { return all };

    for Entry { key, policy } in POLICIES {
        // Its value is complete already, even if it is empty or switched off.
        let is_decided = policy.role() == Role::Action && written.contains_key(key.name);
        if policy.is_inherited_by(written) && !is_decided {
            policy.inherit(&mut all, site);
        }
    }

    let comparison =
        Comparison { taken: &all, other: site, listener_jwt: None, listener_body_bytes: None };
    for Entry { key, policy } in POLICIES.iter().filter(|entry| entry.policy.role() == Role::Guard)
    {
        if let Some(replacing) = policy.replacing_key(key.name, written, comparison) {
            let guard = key.name;
            let message =
                format!("this `{replacing}` cannot apply together with the site's `{guard}`");
            let advice =
                format!("to replace the site's guard, add skip_guards = \"{guard}\" to this route");
            route.problem_at(replacing, message, advice);
        }
    }

    all
}
