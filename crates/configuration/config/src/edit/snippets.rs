//! Keeps the references to snippets when a route is saved.
//!
//! A loaded route has the keys of its snippets as its own. Only the keys that a change has touched are
//! written, so the route follows later changes to those snippets.

use std::collections::BTreeSet;

use evenkeel_policy::route_keys::ROUTE;
use serde_json::{Map, Value as Json};

use super::EditError;
use super::routes::RouteKeys;
use super::waivers::Surroundings;
use crate::load::snippets::merge::JOINED_LISTS;

/// The forms of one key. Null stands for a key that is absent.
#[derive(Clone, Copy)]
struct Versions<'j> {
    written: &'j Json,
    loaded: &'j Json,
    changed: &'j Json,
    /// How it would be saved without snippets.
    complete: &'j Json,
}

/// Reduces the `complete` keys of a route to those that are `written`, and those that have changed.
pub(super) fn keep_references(
    complete: RouteKeys,
    changed: &RouteKeys,
    loaded: &RouteKeys,
    written: &Json,
    surroundings: Surroundings<'_>,
) -> Result<RouteKeys, EditError> {
    if written.get(ROUTE.snippets.name()).is_none() {
        return Ok(complete);
    }

    let [complete, changed, loaded] =
        &[&complete, changed, loaded].map(|keys| Json::from(keys.json().clone()));
    let mut keys = own_keys(Versions { written, loaded, changed, complete })?;
    for name in JOINED_LISTS {
        // The snippet would add such an entry again.
        let is_lost =
            |entry: &Json| !has_entry(&written[name], entry) && !has_entry(&changed[name], entry);
        let keeps_some = changed[name].as_array().is_some_and(|list| !list.is_empty());
        if keeps_some && loaded[name].as_array().is_some_and(|list| list.iter().any(is_lost)) {
            return Err(EditError::FromSnippet(name.to_owned()));
        }
    }
    if let Some(written) = written.as_object() {
        surroundings.keep_checks(written, &mut keys);
    }

    // A route that was named after its path keeps that name when the path changes.
    if let Some(name) = complete.get(ROUTE.name.name()) {
        keys.insert(ROUTE.name.name().to_owned(), name.clone());
    }
    Ok(RouteKeys::of_json(keys))
}

fn has_entry(list: &Json, entry: &Json) -> bool {
    list.as_array().map_or(list == entry, |entries| entries.contains(entry))
}

fn own_keys(table: Versions<'_>) -> Result<Map<String, Json>, EditError> {
    let tables =
        [table.written, table.loaded, table.changed].into_iter().filter_map(Json::as_object);
    let names: BTreeSet<&String> = tables.flat_map(Map::keys).collect();
    let mut own = table.written.as_object().cloned().unwrap_or_default();

    for name in names {
        let key = Versions {
            written: &table.written[name],
            loaded: &table.loaded[name],
            changed: &table.changed[name],
            complete: &table.complete[name],
        };
        if key.changed == key.loaded {
            continue;
        }

        // Header names are loaded in lower case.
        let count = own.len();
        own.retain(|written, _| !written.eq_ignore_ascii_case(name));
        if key.changed.is_null() && own.len() == count {
            return Err(EditError::FromSnippet(name.clone()));
        }

        let is_table = key.loaded.is_object() && (key.changed.is_object() || key.changed.is_null());
        let value = if is_table { own_keys(key)?.into() } else { key.complete.clone() };
        if !key.changed.is_null() && !value.is_null() {
            own.insert(name.clone(), value);
        }
    }
    Ok(own)
}
