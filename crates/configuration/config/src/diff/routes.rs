//! The keys in which two versions of a route differ.

use std::mem::discriminant;
use std::slice;

use super::{Changes, action_text, transition};
use crate::Route;
use evenkeel_policy::route_keys::ROUTE;
use evenkeel_schema::entries::{Value, key_text};

/// The keys that [`action_text`] covers.
const ACTION_KEYS: [&str; 5] = [
    ROUTE.pool.name(),
    ROUTE.endpoint.name(),
    ROUTE.split.name(),
    ROUTE.respond.name(),
    ROUTE.redirect.name(),
];

type Members = [(String, Value)];

impl Changes {
    /// Adds one line for each key that has changed.
    pub(super) fn route(&mut self, old: &Route, new: &Route) {
        let prefix = format!("route {}: ", new.shown_label());
        let mut old_keys = written_keys(old);
        let mut new_keys = written_keys(new);

        // Another kind of action is one change, although it removes one key and adds another.
        if discriminant(&old.action) != discriminant(&new.action) {
            let was = action_text(&old.action);
            self.push(format!("{prefix}{was} → {}", action_text(&new.action)));
            for keys in [&mut old_keys, &mut new_keys] {
                keys.retain(|(name, _)| !ACTION_KEYS.contains(&name.as_str()));
            }
        }

        self.members(&prefix, &[], &old_keys, &new_keys);
    }

    /// `keys` lead from the route to the table.
    fn members(&mut self, prefix: &str, keys: &[&str], old: &Members, new: &Members) {
        let removed = old.iter().filter(|(name, _)| member(new, name).is_none());
        for (name, _) in new.iter().chain(removed) {
            let path = format!("{prefix}{}", key_text(name));
            let keys = [keys, &[name.as_str()]].concat();
            self.value(&path, &keys, member(old, name), member(new, name));
        }
    }

    fn value(&mut self, path: &str, keys: &[&str], old: Option<&Value>, new: Option<&Value>) {
        match (old, new) {
            _ if old == new => {}
            (Some(Value::Table(old)), Some(Value::Table(new))) => {
                let before = self.list.len();
                self.members(&format!("{path}."), keys, old, new);
                if self.list.len() == before {
                    self.push(format!("{path} reordered"));
                }
            }
            // A list with one entry may be printed as that entry.
            (Some(old), Some(new))
                if matches!(old, Value::List(_)) || matches!(new, Value::List(_)) =>
            {
                self.lists(path, keys, entries(old), entries(new), false);
            }
            // `allow none` would read as a rule.
            _ => self.push(format!("{path} {}", transition(keys, old, new, "unset"))),
        }
    }
}

/// The keys of a route, without those that have their defaults.
fn written_keys(route: &Route) -> Vec<(String, Value)> {
    let written = route.table("").entries.into_iter().filter(|entry| !entry.is_default);
    written.map(|entry| (entry.key.name.to_owned(), entry.value)).collect()
}

fn member<'m>(members: &'m Members, name: &str) -> Option<&'m Value> {
    members.iter().find(|(known, _)| known == name).map(|(_, value)| value)
}

fn entries(value: &Value) -> &[Value] {
    match value {
        Value::List(list) => list,
        single => slice::from_ref(single),
    }
}
