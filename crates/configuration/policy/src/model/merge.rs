//! Completes the written keys of a route with those of a site, a snippet or an attached policy.
//!
//! Tables are merged key by key, and the route's own value wins. `true` only switches a table on, so it
//! takes all the outer keys: `cache = true` keeps an outer `cache.session_cookies`. `false` takes none.

use std::collections::BTreeSet;

use evenkeel_schema::tree::{Data, Member, Table};

/// Where the outer keys come from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Layer {
    /// An empty inner table stays empty, so that a route can clear one of its site's maps.
    Site,
    /// The keys count as if they were written in place.
    Snippet,
    /// Another object's policy, whose lists of headers to `remove` cannot be replaced.
    AttachedPolicy,
}

/// Adds the keys of `outer` that `own` lacks.
pub fn add_missing(own: &mut Table, outer: &Table, layer: Layer) {
    add_missing_names(own, outer, layer, false);
}

/// Whether the maps in and below a key with this name have the names of header fields, whose case
/// does not matter.
pub fn has_header_names(key: &str) -> bool {
    matches!(key, "header" | "headers")
}

fn add_missing_names(own: &mut Table, outer: &Table, layer: Layer, ignores_case: bool) {
    for Member { name, value, .. } in outer.members() {
        let has_other_spelling = ignores_case
            && own
                .members()
                .iter()
                .any(|key| key.name.eq_ignore_ascii_case(name) && !outer.contains_key(&key.name));
        if has_other_spelling {
            continue;
        }

        match (own.get(name).map(|written| &written.data), &value.data) {
            (None, _) | (Some(Data::Boolean(true)), Data::Table(_)) => {
                own.remove(name);
                *own = std::mem::take(own).with_members(outer, |other| other == name);
            }
            (Some(Data::Table(written)), _)
                if layer == Layer::Site && written.members().is_empty() => {}
            (Some(Data::Table(_)), Data::Table(inner)) => {
                // Under `add`, each spelling adds a value, and none replaces another.
                let ignores_case = (ignores_case && name != "add") || has_header_names(name);
                add_missing_names(own.table_mut(name), inner, layer, ignores_case);
            }
            (Some(written), further) if layer == Layer::AttachedPolicy && name == "remove" => {
                let names = written.strings().chain(further.strings());
                let all: BTreeSet<String> = names.map(str::to_ascii_lowercase).collect();
                *own.value_mut(name) = all.into_iter().collect();
            }
            (Some(_), _) => {}
        }
    }
}
