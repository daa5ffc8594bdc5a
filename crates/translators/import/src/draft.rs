//! The configuration under construction, and its TOML text.

mod both_schemes;
mod cookies;
pub(crate) mod defaults;
mod encoded_slashes;
mod exceptions;
pub(crate) mod forwarded;
pub(crate) mod hidden_files;
mod loops;
pub(crate) mod original_route;

use std::collections::{BTreeMap, BTreeSet, HashMap};

use self::both_schemes::BothSchemes;
use crate::output::{self, route_blocks};
use crate::request_set::{Field, RequestSet};
use crate::routes::{Route, next_routes, rate_limits};
use crate::site::Site;
use crate::statement::inner_ports::InnerPorts;
use crate::statement::{Line, Note, Source, Status, collect_notes, flattened};
use crate::table::{Block, Content, Header, Item, Key, Origin, Style, Table};
use crate::values::{is_bare, list, replacement, text};

/// certbot creates this folder, and everybody may read it.
pub(crate) const CERTBOT_FOLDER: &str = "/var/lib/letsencrypt";

/// The name of an empty pool. Listeners that cannot send a local response reject clients by routing
/// to it.
const REJECT_POOL_NAME: &str = "refused";
/// Our default `admin.bind`.
const ADMIN_ADDRESS: &str = "127.0.0.1:9900";

/// The result of an import.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Translation {
    /// Our configuration. It quotes the original's lines, and ends with the notes.
    pub toml: String,
    /// The same as a person would write it: without the quotes, and with shared keys only once.
    pub brief_toml: String,
    /// The most severe first, grouped by reason.
    pub notes: Vec<Note>,
}

#[derive(Debug, Default)]
pub(crate) struct DraftConfig {
    pub(crate) top: Table,
    /// Further tables of the process, each with its name.
    pub(crate) sections: Vec<(&'static str, Table)>,
    pub(crate) listeners: Vec<Listener>,
    pub(crate) pools: Vec<Pool>,
    /// The names that the pools have in the original.
    pub(crate) original_pool_names: BTreeSet<String>,
    /// The ports of the original on loopback.
    pub(crate) original_ports: InnerPorts,
    /// The ports at which routes serve the challenges of certbot.
    pub(crate) challenge_ports: BTreeSet<u16>,
    listener_names: Names,
    pool_names: Names,
    /// The names of the pools, by their wanted name, keys and targets.
    known_pools: HashMap<(String, Content, Vec<Content>), String>,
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
        listener.routes_mut().for_each(|route| route.table.note_canonical_paths());
        listener.name_next_routes();
        listener.note_tests_of_identity();
        let limit = rate_limits::take_for_listener(listener.routes_mut().collect());
        listener.table.extend(&limit);
        self.listeners.push(listener);
    }

    /// Adds a pool under a unique name derived from its own, unless an identical one exists.
    /// Returns that name.
    pub(crate) fn pool(&mut self, mut pool: Pool) -> String {
        pool.join_repeated_targets();
        let targets: Vec<_> = pool.targets.iter().map(Table::content).collect();
        let own_name = if cookies::allows_merging(&pool) { "" } else { &pool.name };
        let identity = (own_name.to_owned(), pool.table.content(), targets);
        if own_name.is_empty() && self.known_pools.contains_key(&identity) {
            pool.targets.iter().chain([&pool.table]).for_each(Table::mark_cited);
        }

        let name = self.known_pools.entry(identity).or_insert_with(|| {
            self.pool_names.taken.insert(REJECT_POOL_NAME.to_owned());
            let name = self.pool_names.unique(&pool.name);
            self.original_pool_names.insert(std::mem::replace(&mut pool.name, name.clone()));
            cookies::separate(&mut pool, &self.pools);
            self.pools.push(pool);
            name
        });
        name.clone()
    }

    /// A route to the metrics of the admin API. Its path is fixed, so clients reach nothing else there.
    pub(crate) fn metrics_route(&mut self, line: &Line) -> Table {
        let mut target = Table::default();
        target.set(key!("address"), ADMIN_ADDRESS, line);
        let pool = Pool { name: "metrics".to_owned(), targets: vec![target], ..Pool::default() };
        let mut route = Table::default();
        route.set(key!("pool"), self.pool(pool), line);
        route.set(key!("rewrite.regex"), replacement("^.*$", "/metrics"), line);
        route.set(key!("rewrite.host"), ADMIN_ADDRESS, line);
        line.note(Status::Changed, "this path serves Evenkeel's metrics, in the Prometheus format");
        route
    }

    /// Adds a list for each file of these lines that an `allow` or a `deny` names.
    pub(crate) fn add_address_lists(&mut self, lines: &[Line]) {
        let tables = self.listeners.iter().flat_map(|listener| {
            listener.written_routes().map(|route| &route.table).chain([&listener.table])
        });
        let rules =
            tables.flat_map(|table| [key!("allow"), key!("deny")].map(|key| table.value(key)));
        let entries = rules.flatten().flat_map(|value| value.data.strings());
        let used: BTreeSet<&str> =
            entries.filter_map(|entry| entry.strip_prefix("list:")).collect();

        for line in flattened(lines) {
            if let Some(file) = line.address_file.get()
                && used.contains(&*file.list_name)
            {
                let key = Key::named(key!("list.NAME.file"), &file.list_name);
                self.top.set(key, &*file.path, line);
            }
        }
    }

    /// The originals follow all symbolic links, and we only those that stay in their root.
    pub(crate) fn note_links(&self, source: &dyn Source) {
        let mut searched = BTreeSet::new();
        for Route { table, .. } in self.listeners.iter().flat_map(Listener::written_routes) {
            if let Some(root) = table.string(key!("files.root"))
                && let Some(line) = table.line(key!("files.root"))
                && searched.insert(root.to_owned())
            {
                let problem = match source.link_out_of(root) {
                    Ok(None) => continue,
                    Ok(Some(link)) => format!("the link {link} is absolute or leaves the root"),
                    Err(why) => format!("links may leave the root ({why})"),
                };
                line.note(Status::Required, &format!("{problem}; see `files.allow_links_to`"));
            }
        }
    }

    /// The TOML texts, followed by notes on the original's `lines`.
    pub(crate) fn finish(&self, program: &str, lines: &[Line]) -> Translation {
        let brief_blocks = self.blocks(Style::Brief);
        rate_limits::note_divided(&brief_blocks);
        let mut brief_toml = output::join(brief_blocks, Style::Brief);
        let mut toml = output::join(self.blocks(Style::Annotated), Style::Annotated);

        // Only the annotated text shows which lines are accounted for.
        let notes = collect_notes(lines);
        let needs_decision = notes.iter().any(|note| note.status.needs_decision());
        let advice = " Lines that need your attention are listed at the end.";
        let advice = if needs_decision { advice } else { "" };
        for text in [&mut toml, &mut brief_toml] {
            text.insert_str(0, &format!("# Imported from {program}.{advice}\n"));
        }

        for (status, paragraph) in Note::paragraphs(&notes) {
            let lines = paragraph.lines().map(|line| format!("# {line}\n"));
            let comment = lines.fold("\n".to_owned(), |text, line| text + &line);
            toml += &comment;
            // For the others, the report of the import is enough.
            if status.needs_decision() {
                brief_toml += &comment;
            }
        }
        Translation { toml, brief_toml, notes }
    }

    /// All its tables, without notes.
    pub(crate) fn text(&self) -> String {
        output::join(self.blocks(Style::Brief), Style::Brief)
    }

    /// Listeners and pools as users get them, without the settings of the process.
    pub(crate) fn tables(&self) -> String {
        let mut blocks = self.blocks(Style::Brief);
        blocks.retain(|block| block.header != Header::None);
        output::join(blocks, Style::Brief)
    }

    pub(crate) fn blocks(&self, style: Style) -> Vec<Block> {
        let mut blocks = Vec::new();
        if self.top.has_keys() {
            blocks.push(Block { origin: Origin::Process, ..self.top.block(Header::None, style) });
        }
        for (name, table) in self.sections.iter().filter(|(_, table)| table.has_keys()) {
            blocks.push(table.block(Header::Table(Key::from(*name)), style));
        }
        let both_schemes = BothSchemes::find(&self.listeners);
        for (position, listener) in self.listeners.iter().enumerate() {
            blocks.extend(listener.blocks(position, &both_schemes, style));
        }

        for pool in &self.pools {
            let header = Header::Table(Key::named(key!("pool.NAME"), &pool.name));
            let mut block = pool.table.block(header, style);
            block.items.push(Item::of_tables(key!("targets"), &pool.targets, style));
            block.origin = Origin::Pool(pool.name.clone());
            blocks.push(block);
        }

        if self.listeners.iter().any(|own| own.routes.iter().any(|route| own.drops(route))) {
            blocks.push(Block {
                comments: vec!["Without targets, so that its clients are rejected.".to_owned()],
                header: Header::Table(Key::named(key!("pool.NAME"), REJECT_POOL_NAME)),
                leading: vec![Item::new(key!("targets"), Vec::<String>::new())],
                ..Block::default()
            });
        }
        blocks
    }
}

impl Pool {
    pub(crate) fn has_target_limits(&self) -> bool {
        self.targets.iter().any(|target| target.has(key!("max_connections")))
    }

    /// A pool has each address once. Targets that differ at most in their weights become one, with
    /// the sum of those.
    fn join_repeated_targets(&mut self) {
        let weight = |target: &Table| target.number(key!("weight")).unwrap_or(1);
        let mut positions = HashMap::new();

        for target in std::mem::take(&mut self.targets) {
            let mut keys = target.content();
            keys.retain(|(key, _)| key.path != key!("weight"));

            let at = *positions.entry(keys).or_insert(self.targets.len());
            match self.targets.get_mut(at).zip(target.source()) {
                // Their limits would add up too.
                Some((first, line)) if !target.has(key!("max_connections")) => {
                    first.set(key!("weight"), weight(first) + weight(&target), line);
                }
                _ => self.targets.push(target),
            }
        }
    }
}

impl Listener {
    /// Those of its sites, and its own.
    pub(crate) fn all_routes(&self) -> Vec<Route> {
        self.sites.iter().flat_map(Site::expanded).chain(self.routes.iter().cloned()).collect()
    }

    /// The routes as they are written. Unlike [`Self::all_routes`], it copies none for each host of a site.
    fn written_routes(&self) -> impl Iterator<Item = &Route> {
        self.sites.iter().flat_map(|site| &site.routes).chain(&self.routes)
    }

    pub(crate) fn routes_mut(&mut self) -> impl Iterator<Item = &mut Route> {
        self.sites.iter_mut().flat_map(|site| &mut site.routes).chain(&mut self.routes)
    }

    /// Each site has named its own, but names must be unique in the listener.
    fn name_next_routes(&mut self) {
        let mut names = Names::default();
        let of_sites = self.sites.iter_mut().map(|site| &mut site.routes);
        for routes in of_sites.chain([&mut self.routes]) {
            next_routes::rename(routes, &mut |wanted| names.unique(wanted));
        }
    }

    /// We remove a client's own identity header before any route can read it.
    fn note_tests_of_identity(&mut self) {
        let routes: Vec<_> = self.routes_mut().map(|route| &*route).collect();
        let names: BTreeSet<_> =
            routes.iter().flat_map(|route| route.table.identity_headers()).collect();

        for name in names {
            let variable = format!("{{header:{name}}}");
            let reads_it = |route: &&&Route| {
                route.when.texts.contains_key(&Field::Header(name.to_owned()))
                    || route.table.mentions(&variable)
            };

            let why = format!("a client's own {name} is removed first, since it identifies users");
            let lines = routes.iter().filter(reads_it).filter_map(|route| route.table.source());
            lines.for_each(|line| line.note(Status::Required, &why));
        }
    }

    /// Whether the route rejects, but this protocol has no local response to do so with.
    fn drops(&self, route: &Route) -> bool {
        self.protocol != Protocol::Http && !route.table.has(key!("pool"))
    }

    /// Turns sites that name their listener into its routes. Returns whether there were any.
    pub(crate) fn dissolve_sites(&mut self) -> bool {
        let has_sites = self.sites.iter().any(|site| site.names_listener);
        if has_sites {
            self.routes = self.all_routes();
            self.sites.clear();
        }
        has_sites
    }

    fn blocks(&self, position: usize, both_schemes: &BothSchemes<'_>, style: Style) -> Vec<Block> {
        let mut routes = self.routes.clone();
        for route in routes.iter_mut().filter(|route| self.drops(route)) {
            route.table.replace_all(key!("pool"), REJECT_POOL_NAME);
        }
        let mut table = self.table.clone();
        let is_default = |last: &mut Route| {
            let paths = last.table.pairs().map(|(key, _)| key.path);
            last.when == RequestSet::default() && paths.eq([key!("pool")])
        };
        if let Some(last) = routes.pop_if(is_default) {
            table.extend(&last.table);
        }
        let protocol = match self.protocol {
            Protocol::Http => "http",
            Protocol::Tcp => "tcp",
            Protocol::Udp => "udp",
        };
        let name = &self.name;
        let binds = if let [only] = &self.binds[..] { text(only) } else { list(&self.binds) };
        let header = Header::Table(Key::named(key!("listener.NAME"), name));
        let leading = vec![Item::new(key!("bind"), binds), Item::new(key!("protocol"), protocol)];
        let mut own = Block { origin: Origin::Listener, leading, ..table.block(header, style) };
        if !self.certificates.is_empty() {
            own.items.push(Item::of_tables(key!("tls.certificates"), &self.certificates, style));
        }

        let mut blocks = vec![own];
        blocks.extend(route_blocks(&Header::Route(name.clone()), &routes, (position, None), style));
        for (at, site) in self.sites.iter().enumerate() {
            if !both_schemes.is_left_out((position, at)) {
                let counterpart = both_schemes.counterpart((position, at));
                blocks.extend(site.blocks(name, counterpart, (position, at), style));
            }
        }
        blocks
    }
}

#[derive(Debug, Default)]
pub(crate) struct Names {
    taken: BTreeSet<String>,
    /// The last number that was appended to each stem.
    numbers: BTreeMap<String, usize>,
}

impl Names {
    /// Takes a valid, unused name derived from `wanted`.
    pub(crate) fn unique(&mut self, wanted: &str) -> String {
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
