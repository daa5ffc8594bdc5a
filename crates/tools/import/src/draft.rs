//! The configuration under construction, and its TOML text.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;

use crate::conditions::Conditions;
use crate::routes::Route;
use crate::site::Site;
use crate::statement::{Line, LineStatus, Note, collect_notes};
use crate::table::Table;
use crate::values::{is_bare, list, replacement, text};

/// The name of an empty pool. Listeners that cannot send a local response reject clients by routing
/// to it.
const REJECT_POOL_NAME: &str = "refused";
/// Our default `admin.bind`.
const ADMIN_ADDRESS: &str = "127.0.0.1:9900";

/// The result of an import.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Translation {
    /// Our configuration, not yet checked. It quotes the original's lines, and ends with the notes.
    pub toml: String,
    /// The most severe first, grouped by reason.
    pub notes: Vec<Note>,
}

#[derive(Debug, Default)]
pub(crate) struct DraftConfig {
    pub(crate) top: Table,
    pub(crate) listeners: Vec<Listener>,
    pub(crate) pools: Vec<Pool>,
    /// The names that the pools have in the original.
    pub(crate) original_pool_names: BTreeSet<String>,
    listener_names: Names,
    pool_names: Names,
    /// The names of the pools, by their wanted name and content.
    known_pools: BTreeMap<String, String>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Protocol {
    Http,
    #[default]
    Tcp,
    Udp,
}

#[derive(Debug, Default)]
pub(crate) struct Listener {
    pub(crate) name: String,
    pub(crate) protocol: Protocol,
    pub(crate) binds: Vec<String>,
    pub(crate) table: Table,
    pub(crate) certificates: Vec<Table>,
    /// In order of priority: the first match wins.
    pub(crate) routes: Vec<Route>,
    /// They come before `routes`.
    pub(crate) sites: Vec<Site>,
}

#[derive(Debug, Clone, Default)]
pub(crate) struct Pool {
    pub(crate) name: String,
    pub(crate) table: Table,
    pub(crate) targets: Vec<Table>,
    pub(crate) lookups: Vec<NameLookup>,
}

/// How the original resolves the host name of a target.
#[derive(Debug, Clone)]
pub(crate) struct NameLookup {
    /// Empty for those of the system.
    pub(crate) nameservers: Vec<String>,
    pub(crate) line: Line,
}

impl DraftConfig {
    /// Adds a listener under a unique name derived from its own.
    pub(crate) fn listen(&mut self, mut listener: Listener) {
        listener.name = self.listener_names.unique(&listener.name);
        let of_sites = listener.sites.iter().flat_map(|site| &site.routes);
        of_sites.chain(&listener.routes).for_each(|route| route.table.note_canonical_paths());
        self.listeners.push(listener);
    }

    /// Adds a pool under a unique name derived from its own, unless an identical one exists.
    /// Returns that name as a TOML value.
    pub(crate) fn pool(&mut self, mut pool: Pool) -> String {
        let targets: Vec<_> = pool.targets.iter().map(Table::content).collect();
        let identity = format!("{:?}", (&pool.name, pool.table.content(), targets));
        let name = self.known_pools.entry(identity).or_insert_with(|| {
            self.pool_names.taken.insert(REJECT_POOL_NAME.to_owned());
            let name = self.pool_names.unique(&pool.name);
            self.original_pool_names.insert(std::mem::replace(&mut pool.name, name.clone()));
            self.pools.push(pool);
            name
        });
        text(name)
    }

    /// A route to the metrics of the admin API. Its path is fixed, so clients reach nothing else there.
    pub(crate) fn metrics_route(&mut self, line: &Line) -> Table {
        let mut target = Table::default();
        target.set("address", text(ADMIN_ADDRESS), line);
        let pool = Pool { name: "metrics".to_owned(), targets: vec![target], ..Pool::default() };
        let mut route = Table::default();
        route.set("pool", self.pool(pool), line);
        route.set("rewrite.regex", replacement("^.*$", "/metrics"), line);
        route.set("rewrite.host", text(ADMIN_ADDRESS), line);
        line.note(
            LineStatus::Changed,
            "this path serves Evenkeel's metrics, in the Prometheus format",
        );
        route
    }

    /// The TOML text, followed by notes on the original's `lines`.
    pub(crate) fn finish(&self, program: &str, lines: &[Line]) -> Translation {
        let mut toml = format!(
            "# Imported from {program}. Lines that were not translated exactly are listed at the end.\n"
        );
        if self.top.has("") {
            self.top.write("", &mut toml);
        }
        toml.push_str(&self.tables());
        let notes = collect_notes(lines);
        for alike in notes.chunk_by(|a, b| (a.status, &a.why) == (b.status, &b.why)) {
            let _ = writeln!(toml, "\n# {}: {}", alike[0].status.as_str(), alike[0].why);
            toml.extend(alike.iter().map(|note| format!("#   {}\n", note.quote)));
        }
        Translation { toml, notes }
    }

    /// Listeners and pools, without the settings of the process.
    pub(crate) fn tables(&self) -> String {
        let mut out = String::new();
        self.listeners.iter().for_each(|listener| listener.write(&mut out));
        for pool in &self.pools {
            pool.table.write(&format!("[pool.{}]\n", pool.name), &mut out);
            write_list("targets", &pool.targets, &mut out);
        }
        if self
            .listeners
            .iter()
            .any(|listener| listener.routes.iter().any(|route| listener.drops(route)))
        {
            let _ = writeln!(
                out,
                "\n# Without targets, so that its clients are rejected.\n[pool.{REJECT_POOL_NAME}]\ntargets = []"
            );
        }
        out
    }
}

impl Listener {
    /// Those of its sites, and its own.
    pub(crate) fn all_routes(&self) -> Vec<Route> {
        self.sites.iter().flat_map(Site::expanded).chain(self.routes.iter().cloned()).collect()
    }

    /// Whether the route rejects, but this protocol has no local response to do so with.
    fn drops(&self, route: &Route) -> bool {
        self.protocol != Protocol::Http && !route.table.has("pool")
    }

    fn write(&self, out: &mut String) {
        let mut routes = self.routes.clone();
        for route in routes.iter_mut().filter(|route| self.drops(route)) {
            route.table = route.table.replaced_by("pool", &text(REJECT_POOL_NAME));
        }
        let mut table = self.table.clone();
        let is_default = |last: &mut Route| {
            last.when == Conditions::default() && matches!(last.table.content()[..], [("pool", _)])
        };
        if let Some(last) = routes.pop_if(is_default) {
            table.extend(&last.table);
        }
        let protocol = match self.protocol {
            Protocol::Http => "http",
            Protocol::Tcp => "tcp",
            Protocol::Udp => "udp",
        };
        table.write(
            &format!(
                "[listener.{}]\nbind = {}\nprotocol = \"{protocol}\"\n",
                self.name,
                list(&self.binds)
            ),
            out,
        );
        if !self.certificates.is_empty() {
            write_list("tls.certificates", &self.certificates, out);
        }
        for route in &routes {
            let mut head = format!("[[listener.{}.route]]\n", self.name);
            head.extend(route.order.map(|order| format!("order = {order}\n")));
            head.extend(
                (route.when != Conditions::default())
                    .then(|| format!("when = {}\n", route.when.toml())),
            );
            route.table.write(&head, out);
        }
        self.sites.iter().for_each(|site| site.write(out));
    }
}

fn write_list(key: &str, elements: &[Table], out: &mut String) {
    let _ =
        writeln!(out, "{key} = [\n{}]", elements.iter().map(Table::element).collect::<String>());
}

#[derive(Debug, Default)]
struct Names {
    taken: BTreeSet<String>,
    /// The last number that was appended to each stem.
    numbers: BTreeMap<String, usize>,
}

impl Names {
    /// Takes a valid, unused name derived from `wanted`.
    fn unique(&mut self, wanted: &str) -> String {
        let parts = wanted.split(|c| !is_bare(c)).filter(|part| !part.is_empty());
        let mut stem = parts.collect::<Vec<_>>().join("-");
        // Room for a number within 64 bytes.
        stem.truncate(56);
        if stem.is_empty() {
            stem.push_str("main");
        }
        let number = self.numbers.entry(stem.clone()).or_insert(1);
        let mut name = stem.clone();
        while !self.taken.insert(name.clone()) {
            *number += 1;
            name = format!("{stem}-{number}");
        }
        name
    }
}
