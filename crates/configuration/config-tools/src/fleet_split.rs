//! Divides the files of a balancer into what stays on the machine and what a fleet shares.
//!
//! A node's own files must be valid without the shared part. So a table stays if it belongs to the
//! machine, or if a table that stays refers to it.

mod references;

use evenkeel_config::edit::EditError;
use toml_edit::{DocumentMut, Item, Table, TableLike, Value};

use self::references::{References, SNIPPET};

/// The kinds of named tables that can move.
const MOVABLE: [&str; 8] =
    ["firewall", "issuer", "list", "listener", "login", "pool", "script", "site"];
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

    // Each round may keep further tables, and with them further references.
    let mut kept = References::default();
    let (own, mut shared) = loop {
        let mut own = files.clone();
        let shared: Vec<_> = own.iter_mut().map(|file| take_shared(file, &kept, &files)).collect();

        let references = References::of_files(&own, &files);
        if references == kept {
            break (own, shared);
        }
        kept = references;
    };

    // Neither part can use the snippets of the other, so the shared part gets copies.
    let used = References::of_files(&shared, &files);
    for (file, part) in files.iter().zip(&mut shared) {
        let snippets = file.get(SNIPPET).and_then(Item::as_table_like);
        for (name, snippet) in snippets.into_iter().flat_map(TableLike::iter) {
            if used.contains(SNIPPET, name) {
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

/// `files` are all files before the split.
fn take_shared(file: &mut DocumentMut, kept: &References, files: &[DocumentMut]) -> DocumentMut {
    let mut shared = DocumentMut::new();
    for kind in MOVABLE {
        let Some(tables) = file.get_mut(kind).and_then(Item::as_table_like_mut) else { continue };

        let names: Vec<_> = tables.iter().map(|(name, _)| name.to_owned()).collect();
        for name in names {
            let Some(table) = tables.get_mut(&name) else { continue };

            let moved = match (must_stay(kind, &name, table, kept, files), kind) {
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

fn must_stay(
    kind: &str,
    name: &str,
    table: &Item,
    kept: &References,
    files: &[DocumentMut],
) -> bool {
    let is_named = kept.contains(kind, name);
    if kind == "listener" {
        // Without `bind`, the table only adds routes to a listener.
        let Some(bind) = table.get("bind") else { return false };
        let listed = bind.as_array().into_iter().flatten().filter_map(Value::as_str);
        return is_named || !listed.chain(bind.as_str()).all(is_wildcard);
    }

    // `tls.automatic` uses an issuer without naming it.
    let is_implied = kind == "issuer" && kept.has_automatic_tls;
    is_named || is_implied || References::of_table(kind, table, files).has_command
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
    use std::collections::BTreeSet;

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
    fn a_word_that_is_no_reference_keeps_nothing() {
        let text = "log.level = 'info'
            snippet.http.allow = '10.0.0.0/8'
            pool.http.targets = ['a:1']
            pool.info.targets = ['a:2']
            pool.office.targets = ['a:3']
            list.office.file = 'office'
            list.own.file = 'own'
            script.http.file = 'a.lua'
            issuer.own.directory = 'https://ca.test'
            listener.http = { bind = ':80', protocol = 'http' }
            site.shop = { pool = 'http', headers.request.set.command = 'list:own' }
            [listener.own]
            bind = '10.0.0.1:80'
            protocol = 'http'
            allow = 'list:office'
            headers.request.set = { pool = 'info', automatic = 'own', a = 'list:own', b = 'shop' }";
        let FleetSplit { own, shared } = split_for_fleet(&[text]).unwrap();

        assert_eq!(names(&own[0]), "list.office listener.own log.level snippet.http");
        assert_eq!(
            names(&shared),
            "issuer.own list.own listener.http pool.http pool.info pool.office script.http site.shop"
        );
    }

    #[test]
    fn every_kind_of_reference_keeps_its_table() {
        const SITE: &str = "[site.own]\nhealth.command = 'up'\n";
        const LISTENER: &str = "[listener.own]\nbind = '10.0.0.1:80'\n";

        for (table, keys, kind) in [
            (LISTENER, "pool = 'x'", "pool"),
            (LISTENER, "dns.names = { 'a.test' = 'x' }", "pool"),
            (LISTENER, "tls.automatic.on_demand.ask.pool = 'x'", "pool"),
            (LISTENER, "tls.automatic = true", "issuer"),
            (LISTENER, "tunnel.via = 'x'", "listener"),
            (LISTENER, "trusted = ['list:x']", "list"),
            (LISTENER, "http.trust_forwarded = 'list:x'", "list"),
            (LISTENER, "ban.except = 'list:x'", "list"),
            (LISTENER, "scripts = 'x'", "script"),
            (SITE, "listener = 'x'", "listener"),
            (SITE, "issuer = 'x'", "issuer"),
            (SITE, "php = 'x'", "pool"),
            (SITE, "mirror.also = ['x']", "pool"),
            (SITE, "login.provider = 'x'", "login"),
            (SITE, "firewall.name = 'x'", "firewall"),
            (SITE, "login.skip_from = 'list:x'", "list"),
            (SITE, "route = [{ forward_auth.pool = 'x' }]", "pool"),
            (SITE, "[[site.own.route]]\nexternal.pool = 'x'", "pool"),
            (SITE, "snippets = 's'\n[snippet.s]\ndeny = 'list:x'", "list"),
            (SITE, "scripts = 's'\n[script.s]\npools = 'x'", "pool"),
            (SITE, "scripts = 's'\n[script.s]\nclusters.c = 'x'", "pool"),
            ("[site.own]\n", "route = [{ health.command = 'up', pool = 'x' }]", "pool"),
            ("[issuer.own]\n", "dns = { command = 'up', listener = 'x' }", "listener"),
            ("[docker]\n", "listeners = ['x']", "listener"),
            ("[kubernetes.ingress]\n", "listeners = 'x'", "listener"),
            ("[vrrp.v]\n", "pools = 'x'", "site"),
        ] {
            let text = format!("{table}{keys}\n[{kind}.x]\nbind = ':80'\n");
            assert_eq!(split_for_fleet(&[&text]).unwrap().shared, "", "{keys}");
        }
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
