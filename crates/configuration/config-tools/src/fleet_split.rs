//! Divides the files of a balancer into what stays on the machine and what a fleet shares.
//!
//! A node's own files must be valid without the shared part. So a table stays if it belongs to the
//! machine, or if a table that stays has its name among its values.

use std::collections::BTreeSet;

use evenkeel_config::edit::EditError;
use toml_edit::visit::{Visit, visit_table_like_kv};
use toml_edit::{DocumentMut, Formatted, Item, Table, TableLike};

/// The kinds of named tables that can move.
const MOVABLE: [&str; 7] = ["issuer", "list", "listener", "login", "pool", "script", "site"];
/// Neither part can use the snippets of the other, so the shared part gets copies.
const SNIPPET: &str = "snippet";
/// An included file must not be empty.
const EMPTIED: &str = "# The content of this file has moved; see `evenkeel fleet show`.\n";

/// The two parts of a configuration.
#[derive(Debug, PartialEq, Eq)]
pub struct FleetSplit {
    /// The new text of each file, in the given order.
    pub own: Vec<String>,
    /// The shared configuration; empty if nothing can move.
    pub shared: String,
}

/// Moves sites, pools, routes and what they use out of these files, together with their comments.
///
/// # Errors
/// If a text is not TOML.
pub fn split_for_fleet(texts: &[&str]) -> Result<FleetSplit, EditError> {
    let parsed: Result<Vec<DocumentMut>, _> = texts.iter().map(|text| text.parse()).collect();
    let files = parsed.map_err(|error| EditError::Syntax(error.to_string()))?;

    let local_snippets: Vec<&str> = snippets_in(&files)
        .filter_map(|(name, snippet)| runs_command(snippet, &[]).then_some(name))
        .collect();

    // Each round may keep further tables, and with them further names.
    let mut kept = Words::default();
    let (own, mut shared) = loop {
        let mut own = files.clone();
        let shared: Vec<_> =
            own.iter_mut().map(|file| take_shared(file, &kept, &local_snippets)).collect();

        let words = Words::of_files(&own);
        if words == kept {
            break (own, shared);
        }
        kept = words;
    };

    let used = Words::of_files(&shared);
    for (file, part) in files.iter().zip(&mut shared) {
        let snippets = file.get(SNIPPET).and_then(Item::as_table_like);
        for (name, snippet) in snippets.into_iter().flat_map(TableLike::iter) {
            if used.values.contains(name) {
                insert(part, SNIPPET, name, snippet.clone());
            }
        }
    }

    let shared: String = shared.iter().map(ToString::to_string).collect();
    Ok(FleetSplit {
        own: own.iter().map(own_text).collect(),
        shared: shared.trim_start().to_owned(),
    })
}

/// All keys and strings in some tables.
#[derive(Default, PartialEq)]
struct Words {
    keys: BTreeSet<String>,
    values: BTreeSet<String>,
}

impl Words {
    fn of(item: &Item) -> Self {
        let mut words = Self::default();
        words.visit_item(item);
        words
    }

    /// Includes only the snippets that the files use. The names of a fleet and its node are left out.
    fn of_files(files: &[DocumentMut]) -> Self {
        let mut words = Self::default();
        for (key, item) in files.iter().flat_map(DocumentMut::iter) {
            if ![SNIPPET, "fleet"].contains(&key) {
                words.visit_item(item);
            }
        }

        for (name, snippet) in snippets_in(files) {
            if words.values.contains(name) {
                words.visit_item(snippet);
            }
        }
        words
    }
}

impl<'d> Visit<'d> for Words {
    fn visit_table_like_kv(&mut self, key: &'d str, item: &'d Item) {
        self.keys.insert(key.to_owned());
        if key == "split"
            && let Some(shares) = item.as_table_like()
        {
            self.values.extend(shares.iter().map(|(pool, _)| pool.to_owned()));
        }
        // `vrrp.NAME.track` may name what is shared.
        if key != "track" || item.is_table_like() {
            visit_table_like_kv(self, key, item);
        }
    }

    fn visit_string(&mut self, text: &'d Formatted<String>) {
        self.values.insert(text.value().trim_start_matches("list:").to_owned());
    }
}

fn snippets_in(files: &[DocumentMut]) -> impl Iterator<Item = (&str, &Item)> {
    files.iter().filter_map(|file| file.get(SNIPPET)?.as_table_like()).flat_map(TableLike::iter)
}

fn take_shared(file: &mut DocumentMut, kept: &Words, local_snippets: &[&str]) -> DocumentMut {
    let mut shared = DocumentMut::new();
    for kind in MOVABLE {
        let Some(tables) = file.get_mut(kind).and_then(Item::as_table_like_mut) else { continue };

        let names: Vec<_> = tables.iter().map(|(name, _)| name.to_owned()).collect();
        for name in names {
            let Some(table) = tables.get_mut(&name) else { continue };

            let moved = match (must_stay(kind, &name, table, kept, local_snippets), kind) {
                (false, _) => tables.remove(&name),
                (true, "listener") => take_routes(table),
                (true, _) => None,
            };
            if let Some(moved) = moved {
                insert(&mut shared, kind, &name, moved);
            }
        }

        if tables.is_empty() {
            file.remove(kind);
        }
    }
    shared
}

fn must_stay(kind: &str, name: &str, table: &Item, kept: &Words, local_snippets: &[&str]) -> bool {
    let is_named = kept.values.contains(name);
    if kind == "listener" {
        // Without `bind`, the table only adds routes to a listener.
        let Some(bind) = table.get("bind") else { return false };
        return is_named || !Words::of(bind).values.iter().all(|address| is_wildcard(address));
    }

    // `tls.automatic` uses an issuer without naming it.
    let is_implied = kind == "issuer" && kept.keys.contains("automatic");
    is_named || is_implied || runs_command(table, local_snippets)
}

/// `local_snippets` are the names of the snippets that have a command.
fn runs_command(table: &Item, local_snippets: &[&str]) -> bool {
    let words = Words::of(table);
    words.keys.contains("command") || local_snippets.iter().any(|name| words.values.contains(*name))
}

fn is_wildcard(address: &str) -> bool {
    [":", "0.0.0.0:", "[::]:"].iter().any(|start| address.starts_with(start))
}

/// Returns a table with only the routes of a listener.
fn take_routes(listener: &mut Item) -> Option<Item> {
    let routes = listener.as_table_like_mut()?.remove("route")?;
    let routes = routes.into_array_of_tables().ok()?;

    let mut table = implicit_table();
    table["route"] = Item::ArrayOfTables(routes);
    Some(table)
}

/// Each table gets a header, so that the parts of several files can follow each other.
fn insert(shared: &mut DocumentMut, kind: &str, name: &str, item: Item) {
    let mut item = item.into_table().map_or_else(|other| other, Item::Table);
    if let Some(table) = item.as_table_mut() {
        table.set_dotted(false);
    }
    shared.entry(kind).or_insert_with(implicit_table)[name] = item;
}

fn implicit_table() -> Item {
    let mut table = Table::new();
    table.set_implicit(true);
    Item::Table(table)
}

fn own_text(file: &DocumentMut) -> String {
    if file.is_empty() { EMPTIED.to_owned() } else { file.to_string() }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The named tables in a text, such as `pool.app`.
    fn names(text: &str) -> String {
        let mut names = BTreeSet::new();
        for (kind, tables) in text.parse::<DocumentMut>().unwrap().iter() {
            let tables = tables.as_table_like().into_iter().flat_map(TableLike::iter);
            names.extend(tables.map(|(name, _)| format!("{kind}.{name}")));
        }
        Vec::from_iter(names).join(" ")
    }

    #[test]
    fn a_command_in_a_snippet_and_a_pool_in_a_split_count_as_written_in_place() {
        let text = "[snippet.probe]\nhealth = { check = 'exec', command = 'up' }\n\
            [pool.api]\ntargets = ['a:2']\n\
            [site.'a.test']\ntargets = ['a:1']\nsnippets = 'probe'\n\
            route = [{ when.path = '/api', split = { api = 1 } }]\n";

        let split = split_for_fleet(&[text]).unwrap();
        assert_eq!(split, FleetSplit { own: vec![text.to_owned()], shared: String::new() });
    }

    #[test]
    fn what_belongs_to_the_machine_stays_with_all_that_it_names() {
        let main = "watch = true
            vrrp.v.pools = 'watched'
            vrrp.v.track = ['app', 'shop']
            pool.watched.targets = ['a:1']
            pool.probed.health.command = 'true'
            pool.app = { targets = ['a:2'] }
            list.office.file = 'office'
            snippet.private.x = 1
            snippet.common.pool = 'app'
            listener.any = { bind = [':80', '[::]:81'], pool = 'app' }
            [listener.own]
            bind = '10.0.0.1:80'
            allow = 'list:office'
            route = [{ snippets = 'common' }]";
        let included = "pool.more.targets = ['a:3']\n# The shop.\n[site.shop]\npool = 'more'";
        let FleetSplit { own, shared } = split_for_fleet(&[main, included]).unwrap();

        assert_eq!(
            names(&own[0]),
            "list.office listener.own pool.probed pool.watched snippet.common snippet.private vrrp.v"
        );
        assert_eq!(own[1], EMPTIED);
        assert_eq!(
            names(&shared),
            "listener.any listener.own pool.app pool.more site.shop snippet.common"
        );
        assert!(shared.contains("# The shop.") && !shared.contains("10.0.0.1"), "{shared}");
        assert!(!own[0].contains("route"));
    }
}
