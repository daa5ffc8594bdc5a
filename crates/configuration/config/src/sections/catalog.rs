//! The definitions of all tables.

use super::top_level::TopKeys;
use evenkeel_schema::definition::{Section, Table};

/// All sections, parents before children, in the order of the manual. One that several tables have
/// appears once.
pub fn all_sections() -> Vec<&'static Section> {
    let mut all = vec![TopKeys::SECTION];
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
    use evenkeel_schema::definition::{DefaultValue, KeyDefinition, RATIONALE_MARKER};

    #[test]
    fn every_default_has_its_reason() {
        let mut checked = 0;
        let mut missing = Vec::new();
        for section in all_sections() {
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
