//! Finds where a change would use the rights of the process: where it names a file, a folder, a unix
//! socket, a variable or a program that the configuration does not have in that place.
//!
//! This looks at values before they are checked, because checking opens the files, and its problems
//! would tell what is in them.

use std::collections::HashSet;

use crate::edit::RouteKeys;
use crate::sections::top_level::{TOP, TopKeys};
use crate::{Config, parse_tree, to_tree};
use evenkeel_policy::route_keys;
use evenkeel_schema::definition::{Section, Table as _, ValueKind};
use evenkeel_schema::read::TableKey;
use evenkeel_schema::tree::{Data, Table};
use evenkeel_schema::values::secret::SECRET_TABLE;
use evenkeel_schema::values::variables::references;

/// The first such key of a configuration that would replace `running`. Text that is not TOML has
/// none, since loading it opens nothing.
pub fn key_in_config(text: &str, running: &Config) -> Option<String> {
    let new = parse_tree(text, "").ok()?;
    let running = to_tree(running);
    let [new, known] = [&new, &running].map(|table| settings(table, TopKeys::SECTION));

    // Without one of its keys, the API may admit further callers.
    let removed = known.iter().find(|old| old.path[0] == TOP.admin.name() && !new.contains(old));
    removed.map(Setting::key).or_else(|| first_new(&new, &known))
}

/// The first such key of a text that would replace only a part of `running`.
pub fn key_in_part(text: &str, running: &Config) -> Option<String> {
    let tables = [parse_tree(text, "").ok()?, to_tree(running)];
    let [new, known] = tables.each_ref().map(|table| settings(table, TopKeys::SECTION));
    first_new(&new, &known)
}

/// The first such key of a file that has had the text `before`. Any change outside of sites,
/// listeners and pools counts too, because a file decides how the next process starts.
pub fn key_in_file(text: &str, before: &str) -> Option<String> {
    let routing = [TOP.site.name(), TOP.listener.name(), TOP.pool.name()];
    let mut tables = [parse_tree(text, "").ok()?, parse_tree(before, "").unwrap_or_default()];
    for kind in routing {
        remove_unchanged(&mut tables, kind);
    }
    let [new, known] = tables.each_ref().map(|table| settings(table, TopKeys::SECTION));

    let [new_others, known_others] = [&new, &known].map(|all| {
        all.iter().filter(|one| !routing.contains(&one.path[0])).collect::<HashSet<_>>()
    });
    let changed = new_others.symmetric_difference(&known_others).map(|one| one.key()).max();
    changed.or_else(|| first_new(&new, &known))
}

/// The first such key of a route that has had the keys `before`.
pub fn key_in_route(keys: &RouteKeys, before: &RouteKeys) -> Option<String> {
    let tables = [keys, before].map(RouteKeys::to_tree);
    let [new, known] =
        tables.each_ref().map(|table| settings(table, route_keys::RouteKeys::SECTION));
    first_new(&new, &known)
}

/// Removes the named tables of one kind that both files have alike. They have no new setting, and
/// thousands of them would take long to compare.
fn remove_unchanged([new, known]: &mut [Table; 2], kind: &str) {
    let (Some(new), Some(known)) = (named_tables(new, kind), named_tables(known, kind)) else {
        return;
    };

    let key =
        |table: &Table, name: &str| Some(TableKey::new("", table.get(name)?.data.as_table()?));
    let is_changed = |name: &str| key(new, name).is_none_or(|own| Some(own) != key(known, name));
    let changed = Table::new().with_members(new, is_changed);

    *known = Table::new().with_members(known, |name| changed.contains_key(name));
    *new = changed;
}

fn named_tables<'t>(file: &'t mut Table, kind: &str) -> Option<&'t mut Table> {
    file.get(kind)?.data.as_table()?;
    Some(file.table_mut(kind))
}

/// A single value, or with `None`, the presence of a table.
#[derive(PartialEq, Eq, Hash)]
struct Setting<'t> {
    /// Without positions in lists, which change when entries come and go.
    path: Vec<&'t str>,
    value: Option<&'t Data>,
    is_privileged: bool,
    /// It says where a secret is stored.
    is_secret: bool,
}

impl Setting<'_> {
    fn key(&self) -> String {
        self.path.join(".")
    }

    /// The table that uses this secret: `pool.a.discover` for `pool.a.discover.token.file`.
    fn user(&self) -> &[&str] {
        &self.path[..self.path.len().saturating_sub(2)]
    }
}

fn first_new(new: &[Setting<'_>], known: &[Setting<'_>]) -> Option<String> {
    let known: HashSet<_> = known.iter().collect();
    // The keys beside a secret decide where it is sent.
    let with_secret: HashSet<_> =
        new.iter().filter(|one| one.is_secret).map(Setting::user).collect();
    let is_beside_secret =
        |one: &Setting<'_>| with_secret.contains(&one.path[..one.path.len() - 1]);

    let mut changed = new.iter().filter(|one| !known.contains(one));
    changed.find(|one| one.is_privileged || is_beside_secret(one)).map(Setting::key)
}

fn settings<'t>(table: &'t Table, section: &'static Section) -> Vec<Setting<'t>> {
    let mut walk = Walk::default();
    walk.table(table, &ValueKind::Table(section), false);
    walk.settings
}

#[derive(Default)]
struct Walk<'t> {
    path: Vec<&'t str>,
    settings: Vec<Setting<'t>>,
}

impl<'t> Walk<'t> {
    fn table(&mut self, table: &'t Table, kind: &ValueKind, is_privileged: bool) {
        for member in table.members() {
            self.path.push(&member.name);
            let value = &member.value.data;
            match (kind, kind.section()) {
                (ValueKind::Named(section), _) => {
                    self.value(value, &ValueKind::Table(section), is_privileged, false);
                }
                (ValueKind::SecretMap, _) => self.value(value, &SECRET_TABLE, is_privileged, false),
                (_, Some(section)) if let Some(key) = section.key(&member.name) => {
                    let is_url = key.name == "jwks"
                        && value.as_str().is_some_and(|text| text.contains("://"));
                    let is_secret = key.is_privileged && section.key("env").is_some();
                    self.value(
                        value,
                        &key.kind,
                        is_privileged || key.is_privileged && !is_url,
                        is_secret,
                    );
                }
                // An entry of a map, or an unknown key, which loading rejects.
                _ => self.value(value, &ValueKind::Map, is_privileged, false),
            }
            self.path.pop();
        }
    }

    fn value(&mut self, data: &'t Data, kind: &ValueKind, is_privileged: bool, is_secret: bool) {
        let value = match data {
            Data::Array(entries) => {
                for entry in entries {
                    self.value(&entry.data, kind, is_privileged, is_secret);
                }
                return;
            }
            Data::Table(table) => {
                self.table(table, kind, is_privileged);
                None
            }
            single => Some(single),
        };

        let text = data.as_str().unwrap_or_default();
        let is_privileged =
            is_privileged || text.contains("unix:") || references(text).next().is_some();
        self.settings.push(Setting { path: self.path.clone(), value, is_privileged, is_secret });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{EmptySource, all_sections, load};

    #[test]
    fn every_key_that_takes_a_file_a_variable_or_a_program_is_privileged() {
        let mut unmarked = Vec::new();
        for section in all_sections() {
            for key in section.keys.iter().filter(|key| !key.is_privileged) {
                let kind = if let ValueKind::List { of, .. } = key.kind { *of } else { key.kind };
                let words = ["file", "folder", "variable", "program"];
                if words.iter().any(|word| kind.expects().contains(word)) {
                    unmarked.push(format!("{}.{}", section.path, key.name));
                }
            }
        }
        assert_eq!(unmarked, [""; 0], "declare them as `.privileged()`");
    }

    #[test]
    fn only_what_a_configuration_adds_counts() {
        let text = "admin.group = 'ops'\nlistener.a = { bind = ':1', protocol = 'tcp', pool = 'a' }\n\
                    pool.a.targets = ['unix:/a']\n";
        let running = load(text, "", &EmptySource).unwrap();
        for (added, expected) in [
            ("grace = '1s'\npool.b.targets = ['10.0.0.1:80']", None),
            ("include = '/etc/*'", Some("include")),
            ("access_log.path = '/etc/x'", Some("access_log.path")),
            ("pool.b.targets = [{ address = 'unix:/a' }]", Some("pool.b.targets.address")),
            ("pool.b.targets = ['${SECRET}']", Some("pool.b.targets")),
            ("pool.a.health = [{ ca = 'x' }]", Some("pool.a.health.ca")),
            ("listener.b.tls.certificates = 'x'", Some("listener.b.tls.certificates")),
            ("site.a.headers.response.set.file = 'x'", None),
            (
                "site.a.headers.response.set.a.file = 'x'",
                Some("site.a.headers.response.set.a.file"),
            ),
            ("pool.a.health.headers.a.env = 'X'", Some("pool.a.health.headers.a.env")),
            ("[docker]", Some("docker")),
        ] {
            assert_eq!(key_in_config(&format!("{text}{added}"), &running).as_deref(), expected);
        }
        let without_group = text.replace("admin.group = 'ops'", "");
        assert_eq!(key_in_config(&without_group, &running).as_deref(), Some("admin.group"));
    }

    #[test]
    fn in_a_file_only_sites_listeners_and_pools_are_open_to_everyone() {
        let before = "grace = '1s'\ninclude = 'a/*'\n[site.a]\nfiles.root = 'www'\n";
        for (from, to, expected) in [
            ("[site.a]", "# A comment.\n[site.a]\nallow = []", None),
            ("files.root = 'www'", "targets = ['10.0.0.1:80']", None),
            ("'www'", "'/etc'", Some("site.a.files.root")),
            ("[site.a]", "[site.b]", Some("site.b.files.root")),
            ("[site.a]", "[site.b]\nfiles.root = 'www'\n[site.a]", Some("site.b.files.root")),
            ("include = 'a/*'", "", Some("include")),
            ("'1s'", "'2s'", Some("grace")),
        ] {
            assert_eq!(key_in_file(&before.replace(from, to), before).as_deref(), expected, "{to}");
        }
    }

    #[test]
    fn a_secret_cannot_be_sent_elsewhere() {
        let keys = |words: &str| RouteKeys::of_words(words.split(' ')).unwrap();
        let before = keys("jwt.jwks=https://a/ jwt.token.file=t");
        for (words, expected) in [
            ("jwt.jwks=https://a/ jwt.token.file=t order=1", None),
            ("jwt.jwks=https://b/", None),
            ("jwt.jwks=https://b/ jwt.token.file=t", Some("jwt.jwks")),
            ("jwt.jwks=/etc/x", Some("jwt.jwks")),
        ] {
            assert_eq!(key_in_route(&keys(words), &before).as_deref(), expected, "{words}");
        }
    }
}
