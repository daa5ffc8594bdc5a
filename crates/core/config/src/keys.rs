//! The single definition of every key. The reader, its advice, the JSON schema and the manual all
//! use it.
//!
//! Each table is a constant with its keys as fields, such as `LIMITS.pending`, so a key's name is
//! written only once. The key's type says which table it belongs to and what it holds: a misspelt
//! key, one of another table, or a number read as a duration does not compile. A test of `load`
//! ensures that every key is read.

mod keyword;
mod listener;
mod process;

pub(crate) use crate::schema::definition::{
    DefaultValue, KeyDefinition, RATIONALE_MARKER, Section, Table, ValueKind, quoted,
};
pub(crate) use crate::schema::keyword::Keyword;
pub(crate) use crate::schema::table::Key;
pub(crate) use crate::schema::value_spec::{
    List, NamedTables, SubTable, TableArray, Text, UnsignedInt,
};
pub(crate) use crate::sections::pool::affinity::AffinitySecretKeys as AffinitySecret;
pub(crate) use crate::sections::pool::pools::{POOL, PoolKeys as Pool};
pub(crate) use crate::sections::pool::retry::RETRY;
pub(crate) use crate::sections::pool::targets::{LISTING, ListingKeys as Listing, TARGET};
pub(crate) use crate::sections::route::policies::{ROUTE, RouteKeys as Route};
pub(crate) use crate::sections::route::policy::headers::HeadersKeys as Headers;
pub(crate) use crate::sections::secret::{SECRET, SecretKeys as Secret};
pub(crate) use keyword::ProxyMode;
pub(crate) use listener::dns::*;
pub(crate) use listener::dsr::*;
pub(crate) use listener::listeners::*;
pub(crate) use listener::tunnel::*;
pub(crate) use process::telemetry::*;
pub(crate) use process::top_level::*;

/// All sections, parents before children, in the order of the manual. One that several tables have
/// appears once.
pub(crate) fn sections() -> Vec<&'static Section> {
    let mut all = vec![Top::SECTION];
    let mut next = 0;
    while let Some(section) = all.get(next) {
        // Tables that listeners share with routes are described with the routes.
        let is_borrowed = |inner: &Section| {
            section.path == "listener.NAME" && inner.path.starts_with("listener.NAME.route.")
        };
        let is_new = |inner: &&Section| {
            !is_borrowed(inner) && !all.iter().any(|known| known.path == inner.path)
        };
        let children: Vec<_> =
            section.keys.iter().filter_map(|key| key.kind.section()).filter(is_new).collect();
        // Depth first: a table is followed by its inner tables.
        all.splice(next + 1..next + 1, children);
        next += 1;
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_default_has_its_reason() {
        let mut checked = 0;
        let mut missing = Vec::new();
        for section in sections() {
            for key in section.keys {
                if matches!(key.default_value, DefaultValue::Required | DefaultValue::Absent) {
                    continue;
                }
                let has_reason = match key.kind.section() {
                    // A table that can be switched on or off is documented in its own section.
                    Some(table) if key.doc.is_empty() => table.doc.contains(" by default "),
                    _ => key.default_rationale().is_some_and(|reason| reason.ends_with('.')),
                };
                if !has_reason {
                    missing.push(format!("[{}] {}", section.path, key.name));
                }
                checked += 1;
            }
        }
        assert!(checked > 150, "only {checked} keys have a default");
        assert_eq!(missing, [""; 0], "end their doc comments with `{RATIONALE_MARKER} …`");
    }

    #[test]
    fn the_reason_is_not_part_of_the_description() {
        let key = KeyDefinition {
            needs_restart: true,
            ..KeyDefinition::later("key", "The meaning. Why this default: The reason.")
        };
        assert_eq!(key.description(), "The meaning. A change takes effect only after a restart.");
        assert_eq!(key.default_rationale(), Some("The reason."));
    }
}
