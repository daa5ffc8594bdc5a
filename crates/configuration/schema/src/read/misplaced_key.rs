//! Advice for keys in the wrong table.
//!
//! The advice that assumes the least comes first: the exact key in a table nearby, then a similar key of
//! this table, then the exact key anywhere. So `rise` in `[pool.app]` "belongs in" that pool's `health`,
//! and `algoritm` gets "did you mean".

use super::TableReader;
use crate::definition::{KeyDefinition, Section, ValueKind};
use crate::diagnostics::suggest::{nearest, rewritten};
use crate::tree::{self, Data, Member};

impl<'a> TableReader<'a> {
    /// Reports a key that this table does not have, and where it belongs.
    pub(super) fn unknown(&self, key: &Member) {
        let word = &*key.name;
        let position = self.at(&key.span);
        if self.cx.is_full() {
            return self.cx.problem(&position, "", None);
        }

        let sections = (self.cx.catalog)();
        let is_misspelt = nearest(word, self.known()).is_some();
        if !is_misspelt && let Some(later) = unsupported_key(word, &sections) {
            return self.cx.problem(
                &position,
                later.unsupported_message(),
                Some(later.doc.to_owned()),
            );
        }

        let advice =
            self.certain_advice(key, &sections).unwrap_or_else(|| self.guess(word, &sections));
        self.cx.problem(&position, format!("unknown key {word:?}{}", self.within()), Some(advice));
    }

    fn certain_advice(&self, key: &Member, sections: &[&'static Section]) -> Option<String> {
        let number = match key.value.data {
            Data::Integer(number) => Some(number.to_string()),
            _ => None,
        };

        rewritten(&key.name, number.as_deref(), self.known())
            .or_else(|| self.unquoted_host(key))
            .or_else(|| self.of_listener(&key.name, sections))
            .or_else(|| self.inside(&key.name))
            .or_else(|| self.outside(&key.name, sections))
    }

    fn guess(&self, word: &str, sections: &[&'static Section]) -> String {
        if let Some(near) = nearest(word, self.known()) {
            format!("did you mean `{near}`?")
        } else if let Some(path) = only_section_with(word, sections) {
            format!("`{word}` belongs in [{path}]")
        } else {
            format!("the keys here are {}", self.known().collect::<Vec<_>>().join(", "))
        }
    }

    /// Advice for `[site.example.com]`, which TOML reads as the table `com` of the site `example`.
    fn unquoted_host(&self, key: &Member) -> Option<String> {
        let label = self.title.strip_prefix("site.")?;
        let is_only_key = self.table?.members().len() == 1;

        (is_only_key && key.value.data.is_table() && !label.contains('.'))
            .then(|| "write a host with dots in quotes: [site.\"example.com\"]".to_owned())
    }

    /// Advice for a listener's key in a site, whose file may have no listener.
    fn of_listener(&self, word: &str, sections: &[&'static Section]) -> Option<String> {
        let (header, inner) = self.title.strip_prefix("site.\"")?.split_once('"')?;
        let has = |table: &&str| {
            let path = format!("listener.NAME{table}");
            sections.iter().any(|section| section.path == path && supports(section, word))
        };
        let tables: &[&str] = match inner {
            "" => &["", ".http"],
            ".tls" | ".timeouts" => &[inner],
            _ => return None,
        };
        let key = format!("{}.{word}", tables.iter().copied().find(has)?);
        let key = key.trim_start_matches('.');

        let is_plain = header.starts_with("http://");
        let (name, usual_port, tls) =
            if is_plain { ("http", 80, "") } else { ("https", 443, ", tls.automatic = true") };
        let written_port = header.rsplit(':').next()?.parse::<u16>();
        let port = written_port.unwrap_or(usual_port);
        Some(format!(
            "`{key}` belongs to the site's listener; if the file has none, add [listener.{name}] \
             with bind = \":{port}\", protocol = \"http\"{tls} and this key"
        ))
    }

    fn known(&self) -> impl Iterator<Item = &'static str> + Clone {
        self.section
            .all_keys()
            .filter(|key| !matches!(key.kind, ValueKind::Unsupported))
            .map(|key| key.name)
    }

    /// Advice for a key that belongs in one or more inner tables of this one.
    fn inside(&self, word: &str) -> Option<String> {
        let has =
            |key: &&KeyDefinition| key.kind.section().is_some_and(|inner| supports(inner, word));
        let position = |key: &'static KeyDefinition| match key.kind {
            ValueKind::List { .. } => format!("{} = [{{ … }}]", key.name),
            ValueKind::Named(section) => format!("[{}]", section.path),
            _ => format!("[{}]", self.title_of(key.name)),
        };
        let places: Vec<String> = self.section.all_keys().filter(has).map(position).collect();
        (!places.is_empty()).then(|| format!("`{word}` belongs in {}", places.join(" or ")))
    }

    /// Advice for a key that belongs in an enclosing table. In TOML, everything after a header
    /// belongs to it, so the key was probably meant to be above the header.
    fn outside(&self, word: &str, sections: &[&'static Section]) -> Option<String> {
        let (outer, _) = self.section.path.rsplit_once('.').unwrap_or_default();
        let mut parents = sections.iter().filter(|section| section.path == outer);
        if !outer.is_empty() && parents.any(|parent| self.could_move_to(parent, word)) {
            let title = self.title.rsplit_once('.').map_or("", |(title, _)| title);
            return Some(format!("`{word}` belongs in [{title}]: write it above [{}]", self.title));
        }

        let top_level = sections.first()?;
        self.could_move_to(top_level, word).then(|| {
            format!("`{word}` belongs at the top of the file: write it above the first [table]")
        })
    }

    /// Whether moving the line with this key to an enclosing table is likely to correct it.
    fn could_move_to(&self, section: &Section, word: &str) -> bool {
        let Some(key) = section.key(word) else { return false };
        match key.kind {
            // These keys have headers of their own, or no effect.
            ValueKind::Tables(_) | ValueKind::Named(_) | ValueKind::Unsupported => false,
            // `headers = "1s"` among timeouts is a misspelt `header`, not a table in the wrong place.
            ValueKind::Table(_) => {
                let written = self.table.and_then(|table| table.get(word));
                written.is_some_and(|value| value.data.is_table())
                    || nearest(word, self.known()).is_none()
            }
            _ => true,
        }
    }

    /// Whether the key of this name is misspelt, or in an inner table.
    pub(super) fn has_elsewhere(&self, wanted: &str) -> bool {
        let mut unknown = self.unknown_keys();
        let inner = self.section.keys.iter().filter_map(|inner| {
            let section = inner.kind.section().filter(|section| section.key(wanted).is_none());
            section.and_then(|_| self.table?.get(inner.name)?.data.as_table())
        });
        unknown.any(|(name, _)| nearest(name, self.known()) == Some(wanted))
            || inner.into_iter().any(|table| table.contains_key(wanted))
    }

    /// Whether an unknown table contains this name, as in a misspelt `[pools.app]`. That is
    /// reported there.
    pub fn has_stray_table(&self, name: &str) -> bool {
        let mut unknown = self.unknown_keys();
        unknown.any(|(_, value)| value.as_table().is_some_and(|table| table.contains_key(name)))
    }

    fn unknown_keys(&self) -> impl Iterator<Item = (&'a str, &'a Data)> {
        let all = self.table.into_iter().flat_map(tree::Table::members);
        let all = all.map(|member| (&*member.name, &member.value.data));
        all.filter(|(name, _)| self.section.key(name).is_none())
    }
}

/// The definition of a key that no table supports yet. Where it will belong does not matter.
fn unsupported_key(word: &str, sections: &[&'static Section]) -> Option<&'static KeyDefinition> {
    let mut found = sections.iter().filter_map(|section| section.key(word)).peekable();
    let first = *found.peek()?;
    found.all(|key| matches!(key.kind, ValueKind::Unsupported)).then_some(first)
}

/// The table that has this key, if there is exactly one.
fn only_section_with(word: &str, sections: &[&'static Section]) -> Option<&'static str> {
    let having: Vec<_> = sections.iter().filter(|section| supports(section, word)).collect();
    match having[..] {
        [only] => Some(only.path),
        _ => None,
    }
}

fn supports(section: &Section, word: &str) -> bool {
    section.own_key(word).is_some_and(|key| !matches!(key.kind, ValueKind::Unsupported))
}
