//! Finds the named tables that a part of a configuration refers to.
//!
//! The definition of a key decides whether its value is a reference, so `protocol = "http"` does not
//! refer to a pool named `http`.

use std::collections::BTreeSet;
use std::sync::LazyLock;

use evenkeel_config::{KeyDefinition, Section, ValueKind, all_sections};
use toml_edit::{DocumentMut, Item, TableLike, Value};

pub(super) const SNIPPET: &str = "snippet";
const LIST: &str = "list";
const POOL: &str = "pool";
const SITE: &str = "site";

/// How the definition of a key describes a reference, and the kind of table that it leads to.
const REFERENCE_TYPES: [(&str, &str); 9] = [
    ("the name of a firewall", "firewall"),
    ("the name of an issuer", "issuer"),
    ("list:NAME", LIST),
    ("the name of a listener", "listener"),
    ("the name of a login provider", "login"),
    ("the name of a pool", POOL),
    ("the name of a script", "script"),
    ("the name of a site", SITE),
    ("the name of a snippet", SNIPPET),
];

/// What some tables use, including through their snippets.
#[derive(Default, PartialEq)]
pub(super) struct References {
    /// The kind and the name of each table.
    tables: BTreeSet<(&'static str, String)>,
    pub(super) has_command: bool,
    pub(super) has_automatic_tls: bool,
}

impl References {
    /// Those of `parts`, which were taken from `files`. An unused snippet refers to nothing.
    pub(super) fn of_files(parts: &[DocumentMut], files: &[DocumentMut]) -> Self {
        let mut walk = Walk { files, found: Self::default() };
        for (name, item) in parts.iter().flat_map(DocumentMut::iter) {
            if name != SNIPPET
                && let Some(key) = top_level_key(name)
            {
                walk.item(key, item);
            }
        }
        walk.found
    }

    /// Those of one table in `files`, such as a `pool`.
    pub(super) fn of_table(kind: &str, table: &Item, files: &[DocumentMut]) -> Self {
        let mut walk = Walk { files, found: Self::default() };
        walk.named_table(kind, table);
        walk.found
    }

    pub(super) fn contains(&self, kind: &str, name: &str) -> bool {
        self.tables.contains(&(kind, name.to_owned()))
    }
}

struct Walk<'f> {
    files: &'f [DocumentMut],
    found: References,
}

impl<'f> Walk<'f> {
    fn named_table(&mut self, kind: &str, table: &Item) {
        if let Some(section) = section_of(kind)
            && let Some(table) = table.as_table_like()
        {
            self.section(section, table);
        }
    }

    fn section(&mut self, section: &Section, table: &dyn TableLike) {
        for (name, item) in table.iter() {
            // Snippets and the routes of sites also take the keys that a site has for its pool.
            let Some(key) = section.key(name).or_else(|| section_of(SITE)?.key(name)) else {
                continue;
            };

            self.found.has_command |= name == "command";
            self.found.has_automatic_tls |= name == "automatic";
            self.item(key, item);
        }
    }

    fn item(&mut self, key: &KeyDefinition, item: &Item) {
        match item {
            Item::Value(value) => self.value(key, value),
            Item::Table(table) => self.table(key, table),
            Item::ArrayOfTables(tables) => tables.iter().for_each(|table| self.table(key, table)),
            Item::None => {}
        }
    }

    fn value(&mut self, key: &KeyDefinition, value: &Value) {
        match value {
            Value::String(text) => self.text(key, text.value()),
            Value::Array(entries) => entries.iter().for_each(|entry| self.value(key, entry)),
            Value::InlineTable(table) => self.table(key, table),
            _ => {}
        }
    }

    fn table(&mut self, key: &KeyDefinition, table: &dyn TableLike) {
        let items = table.iter().map(|(_, item)| item);
        match (key.kind, key.name) {
            (ValueKind::Named(section), _) => {
                items.filter_map(Item::as_table_like).for_each(|one| self.section(section, one));
            }
            (ValueKind::Counts { .. }, "split") => {
                table.iter().for_each(|(pool, _)| self.add(POOL, pool));
            }
            // `script.NAME.clusters` and `listener.NAME.dns.names`.
            (ValueKind::Map, "clusters" | "names") => {
                items.filter_map(Item::as_str).for_each(|pool| self.add(POOL, pool));
            }
            (kind, _) if let Some(section) = kind.section() => self.section(section, table),
            _ => {}
        }
    }

    fn text(&mut self, key: &KeyDefinition, text: &str) {
        let expected = key.kind.expects();
        match REFERENCE_TYPES.into_iter().find(|(phrase, _)| expected.contains(phrase)) {
            Some((_, LIST)) if let Some(name) = text.strip_prefix("list:") => self.add(LIST, name),
            Some((_, LIST)) | None => {}
            Some((_, kind)) => self.add(kind, text),
        }
    }

    fn add(&mut self, kind: &'static str, name: &str) {
        let table = self.find(kind, name);

        // A pool without a table is that of the site with this name.
        let kind = if kind == POOL && table.is_none() { SITE } else { kind };
        let is_new = self.found.tables.insert((kind, name.to_owned()));

        if is_new
            && kind == SNIPPET
            && let Some(snippet) = table
        {
            self.named_table(SNIPPET, snippet);
        }
    }

    fn find(&self, kind: &str, name: &str) -> Option<&'f Item> {
        self.files.iter().find_map(|file| file.get(kind)?.get(name))
    }
}

fn top_level_key(name: &str) -> Option<&'static KeyDefinition> {
    static TOP_LEVEL: LazyLock<Option<&Section>> =
        LazyLock::new(|| all_sections().first().copied());
    (*TOP_LEVEL)?.key(name)
}

fn section_of(kind: &str) -> Option<&'static Section> {
    top_level_key(kind)?.kind.section()
}
