//! Translates the labels `evenkeel.*` of one container.

use std::collections::BTreeMap;

use evenkeel_config::contribution::{ContributedRoute, GuardPrecedence};
use evenkeel_config::{Listener, key};
use evenkeel_translation::fail_closed::rejecting;
use serde_json::Value as Json;

use crate::containers::label;
use crate::definition::Definition;

/// The route keys that take the place of the container's own pool.
const ACTIONS: [&str; 4] = [key!("pool"), key!("split"), key!("respond"), key!("redirect")];

/// The routes of the labels `evenkeel.route.NAME.KEY`. All of them reject their requests if the
/// container may have a guard that cannot be assigned to any.
pub(crate) fn definitions<'c>(
    container: &'c Json,
    listeners: &[&'c Listener],
    unknown_label: Option<&str>,
) -> Vec<Definition<'c>> {
    let mut keys_by_route: BTreeMap<&str, Vec<(&str, &str)>> = BTreeMap::new();
    for (key, value) in labels_below(container, "evenkeel.route.") {
        let (route, key) = key.split_once('.').unwrap_or((key, ""));
        keys_by_route.entry(route).or_default().push((key, value));
    }

    let mut all: Vec<_> = keys_by_route
        .iter()
        .map(|(name, keys)| definition(container, name, keys, listeners))
        .collect();
    // Of two routes with the same conditions, the first wins.
    all.sort_by_key(|one| !one.routes.iter().any(ContributedRoute::may_restrict_access));

    let unknown = unknown_label.map(|label| format!("the label {label:?} is unknown"));
    if let Some(why) = unknown.or_else(|| unassigned_guard(&all)) {
        for route in all.iter_mut().flat_map(|one| &mut one.routes) {
            let is_incomplete = route.may_restrict_access();
            *route = rejecting(route.clone(), "labels", &format!("{why}, and may restrict access"))
                .guard_precedence(GuardPrecedence { is_incomplete, ..GuardPrecedence::default() });
        }
    }
    all
}

/// The first label that seems to be meant for us, but that we do not read.
pub(crate) fn unknown_label(container: &Json) -> Option<&str> {
    let is_own_route = |name: &str| {
        labels_below(container, "evenkeel.route.")
            .any(|(key, _)| key.split('.').next() == Some(name))
    };
    let is_unknown = |label: &&str| match label.split('.').collect::<Vec<_>>()[..] {
        ["evenkeel", "port" | "network" | "weight" | "sleep"]
        | ["evenkeel", "label", _, ..]
        | ["evenkeel", "pool", ..]
        | ["evenkeel", "route", _, _, ..] => false,
        // The prefix itself is misspelt.
        [_, "route", name, _, ..] if is_own_route(name) => true,
        _ => label.trim_start().to_ascii_lowercase().starts_with("evenkeel"),
    };
    labels_below(container, "").map(|(label, _)| label).find(is_unknown)
}

fn definition<'c>(
    container: &'c Json,
    name: &str,
    keys: &[(&'c str, &'c str)],
    listeners: &[&'c Listener],
) -> Definition<'c> {
    let mut route = ContributedRoute::new("", "").guard_precedence(GuardPrecedence::default());
    let mut definition = Definition {
        name: name.to_owned(),
        listeners: listeners.to_vec(),
        port: label(container, "port"),
        pool_keys: labels_below(container, "evenkeel.pool.").collect(),
        ..Definition::default()
    };

    let mut outer_keys = keys.iter().filter_map(|(key, _)| key.split('.').next());
    definition.has_action = outer_keys.clone().any(|key| ACTIONS.contains(&key));
    if !outer_keys.any(|key| key == "when") {
        // A misspelt condition must not make it the route of all requests.
        route = route.invalid(
            key!("when.host"),
            "a route from labels needs a condition; for all requests, write when.path=/**",
        );
    }

    for &(key, value) in keys {
        match key {
            "port" => definition.port = Some(value),
            "listener" => match listeners.iter().find(|one| one.name.as_str() == value) {
                Some(listener) => definition.listeners = vec![listener],
                // Any of them may be meant, so a guarded route rejects its requests on all.
                None => {
                    let message = format!("there is no listener {value:?} for routes from labels");
                    route = route.invalid("listener", &message);
                }
            },
            _ => route = route.set_word(key, value),
        }
    }

    definition.routes.push(route);
    definition
}

/// Describes a route that may have lost its conditions, or a part of its labels.
fn unassigned_guard(all: &[Definition<'_>]) -> Option<String> {
    all.iter().find_map(|Definition { name, routes, .. }| {
        if routes.iter().any(ContributedRoute::guards_unknown_requests) {
            return Some(format!("the route {name:?} has no valid condition"));
        }

        let is_guarded = routes.iter().any(ContributedRoute::may_restrict_access);
        let is_split =
            all.iter().any(|other| other.name != *name && other.name.eq_ignore_ascii_case(name));
        (is_guarded && is_split).then(|| format!("the route {name:?} is spelt in two ways"))
    })
}

fn labels_below<'c>(
    container: &'c Json,
    prefix: &'c str,
) -> impl Iterator<Item = (&'c str, &'c str)> {
    let labels = container["Labels"].as_object().into_iter().flatten();
    labels.filter_map(move |(key, value)| Some((key.strip_prefix(prefix)?, value.as_str()?)))
}
