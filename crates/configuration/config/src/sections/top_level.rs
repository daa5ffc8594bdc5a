//! The top of the file, and the checks across its tables.

use std::collections::{HashMap, HashSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use evenkeel_types::{
    FirewallName, IssuerName, ListName, ListenerName, LoginName, NodeName, RouterName, ScriptName,
};

use super::addresses;
use super::challenges;
use super::cluster::affinity_sync::AffinitySyncConfig;
use super::cluster::fleet::{FLEET, Fleet};
use super::cluster::node::{self, Cluster};
use super::cluster::vrrp::{self, VirtualRouter, VrrpKeys};
use super::endpoint_guards;
use super::issuer::{Issuer, IssuerKeys};
use super::listener::added_routes::AddedRoutes;
use super::listener::{self, Listener, ListenerKeys};
use super::logins;
use super::pool;
use super::pool::pools::PoolKeys;
use super::process::access_log::AccessLog;
use super::process::admin::{self, Admin};
use super::process::history::HistoryStorage;
use super::process::log::Log;
use super::process::notify::Notify;
use super::process::privileges::Privileges;
use super::process::resolver::Resolver;
use super::process::telemetry::{MetricsExport, Tracing};
use super::process::workers::{WorkerCount, WorkersKeys};
use super::site::{Expansion, SiteKeys};
use super::sources::{self, Docker, Kubernetes};
use super::total_limits;
use crate::LoadedFiles;
use crate::certificates::LoadedTlsFiles;
use crate::fleet_texts::FleetTexts;
use crate::sections::process::buffers::BufferStorage;
use crate::sections::process::cache::{CacheStorage, hint_at_missing_folder};
use crate::{Action, Pool, Protocol, Route, TlsFiles};
use evenkeel_policy::addresses::geo::Geo;
use evenkeel_policy::addresses::group::AddressSources;
use evenkeel_policy::addresses::list::{AddressList, ListKeys};
use evenkeel_policy::policies::guard::tables::firewall::{Firewall, FirewallKeys};
use evenkeel_policy::policies::guard::tables::login_provider::{LoginProvider, LoginProviderKeys};
use evenkeel_policy::policies::guard::tables::script::{Script, ScriptKeys};
use evenkeel_policy::reader::{self as routes, Traffic};
use evenkeel_schema::diagnostics::problem::Position;
use evenkeel_schema::extension::Extensions;
use evenkeel_schema::field::ReadField;
use evenkeel_schema::prelude::*;
use evenkeel_schema::read::{KnownTables, TableCache};
use evenkeel_schema::tree;

/// Reads the top-level table of one file.
pub(crate) type TopReader<'a> = Reader<'a, TopKeys>;

section! {
    /// Keys at the top of the file, before the first `[table]`.
    TOP: TopKeys = "";
    pub struct Config, read(reader, tops: &[TopReader<'a>]);

    let cx = reader.cx;
    // Each key below is read from the file that sets it.
    let reader = Files { first: reader, all: tops };

    /// Further files to read as part of this one, relative to it; `*` matches any part of a file
    /// name. The names of listeners and pools must be unique across all files, but any file can add
    /// routes to a listener. These follow the listener's own, in the order of the patterns and then of
    /// the file names. An included file cannot include others, and must not be empty, so that a half-written file never removes
    /// routes.
    include: List = one_or_list(&ValueKind::Text { what: "a file name pattern", max: MAX_PATH_BYTES }, MAX_ENTRIES).privileged();
    /// Expand [environment variables](../guides/environment-variables.md) also in values that are
    /// valid as they are written, such as `respond.body` and `access_log.path`.
    /// Why this default: `${NAME}` may be meant literally there, as in a script.
    expand_env: bool = flag(false).privileged();
    /// Reload when this file or an included one changes, or a symbolic link on the path to one of
    /// them.
    /// Why this default: A file that is being edited may be incomplete. `evenkeel reload` and
    /// SIGHUP always work.
    pub watch: bool = flag(false);
    /// The longest time that a graceful stop, or the removal of a listener, waits for open
    /// connections.
    /// Why this default: Kubernetes kills a process after 30 s by default, so a longer time would
    /// have no effect there.
    pub grace: Duration = wait(seconds(30)).zero_is("do not wait");
    /// After an upgrade, the longest time that the old process keeps serving connections that
    /// cannot move to the new one, such as those with TLS. It is never shorter than `grace`.
    /// Why this default: Most downloads and sessions end within an hour, and the old version does
    /// not keep running for days.
    pub upgrade_grace: Duration = keep(seconds(3600)).zero_is("as long as `grace`");
    /// A file that contains the process id while the process runs. A relative path starts at the
    /// working directory.
    pub pid_file: Option<PathBuf> = text("a file name", MAX_PATH_BYTES).privileged();
    /// The [folder](state.md) for what outlasts a restart: an operator's orders, automatic certificates,
    /// deployments, and the last copies of lists and discovered targets. Without this key, the folder that
    /// systemd provides (`StateDirectory=`), or else a default folder.
    pub state_dir: Option<PathBuf> = text("a folder such as \"/var/lib/evenkeel\"", MAX_PATH_BYTES).privileged();
    /// Store an operator's [bans](access-control.md#bans) in `state_dir`, so that they survive a restart.
    /// Why this default: A restart must not let in those who were banned.
    pub store_bans: bool = flag(true);
    pub admin: Option<Admin> = one().privileged(),
        read Admin::read(&reader.table_or_defaults(TOP.admin)),
        print |config, out| {
            out.put_table(TOP.admin.definition, false, |out| admin::print(config.admin.as_ref(), out));
        };
    workers: SubTable<WorkersKeys> = one(),
        print |config, out| out.put_table(TOP.workers.definition, false, |out| config.workers.print(out));
    let fleet_table = reader.setting(TOP.fleet).table(TOP.fleet);
    let has_fleet_secret = fleet_table.as_ref().is_some_and(|table| table.has(FLEET.secret));
    let () = cx.is_alone.set(!has_fleet_secret && !tops.iter().any(|top| top.has(TOP.cluster) || top.has(TOP.sync)));
    let () = cx.has_sources.set(tops.iter().any(|top| top.has(TOP.docker) || top.has(TOP.kubernetes) || top.has(TOP.fleet)));
    let running = cx.source().attachment::<Self>();
    let () = running.into_iter().for_each(|running| running.offer_tables(cx));
    pub geo: Option<Arc<Geo>> = one(),
        read reader.setting(TOP.geo).table(TOP.geo).and_then(|table| Geo::read(&table, running.and_then(|own| own.geo.as_deref()))).map(Arc::new);
    let lists = reader.named(TOP.list, |named| AddressList::read(&named.reader, named.name(ListName::new), running.map_or(&[], |own| &own.lists)));
    let list_positions = lists.iter().map(|named| (named.name, named.position.clone())).collect::<Vec<_>>();
    let lists = AddressSources::offer(cx, lists, geo.clone());
    let scripts = reader.named(TOP.script, |named| Script::read(&named.reader, named.name(ScriptName::new)));
    let script_positions = scripts.iter().map(|named| (named.name, named.position.clone())).collect::<Vec<_>>();
    let scripts = Script::offer(cx, scripts);
    let logins = reader.named(TOP.login, |named| LoginProvider::read(&named.reader, named.name(LoginName::new)));
    let login_positions = logins.iter().map(|named| (named.name, named.position.clone())).collect::<Vec<_>>();
    let logins = LoginProvider::offer(cx, logins);
    let firewalls = reader.named(TOP.firewall, |named| Firewall::read(&named.reader, named.name(FirewallName::new)));
    let firewall_positions = firewalls.iter().map(|named| (named.name, named.position.clone())).collect::<Vec<_>>();
    let firewalls = Firewall::offer(cx, firewalls);
    let (listeners, additions) = reader.tables(TOP.listener).into_iter().partition::<Vec<_>, _>(defines_listener);
    let mut sites = Expansion::new(&reader.tables(TOP.site), &listeners);
    let pools = reader.tables(TOP.pool);
    let () = sites.add_php_pools(listeners.iter().chain(&additions), &pools);
    let pools = pools.into_iter().chain(sites.pools.iter().map(|pool| pool.open(cx)));
    let pools = read_named(TOP.pool, pools, Pool::reuse_or_read);
    let listeners = listeners.into_iter().chain(sites.listeners.iter().map(|listener| listener.open(cx))).collect::<Vec<_>>();
    let mut added = added_routes(cx, &sites, &additions, &listeners);
    let mut redirects = Vec::new();
    let listeners = read_named(TOP.listener, listeners, |named| {
        let listener = listener::read(named, added.remove(named.name).unwrap_or_default());
        redirects.extend(listener::https_redirect::expand(named, listener.as_ref()));
        listener
    });
    let () = listener::https_redirect::check(cx, &redirects, &listeners);
    let issuers = reader.named(TOP.issuer, |named| Issuer::read(&named.reader, named.name(IssuerName::new)));
    let () = listener::automatic::check(cx, &issuers, &listeners);
    let routers = reader.named(TOP.vrrp, |named| {
        VirtualRouter::read(&named.reader, named.name(RouterName::new))
    });
    pub privileges: Option<Privileges> = one().privileged();
    pub sync: Option<Arc<AffinitySyncConfig>> = one();
    pub resolver: Resolver = one();
    pub buffers: BufferStorage = one();
    pub cache: CacheStorage = one();
    pub access_log: Option<AccessLog> = switch(false);
    pub history: Option<HistoryStorage> = switch(false);
    pub log: Log = one();
    pub tracing: Option<Arc<Tracing>> = one();
    pub metrics: Option<Arc<MetricsExport>> = one();
    pub notify: Option<Arc<Notify>> = one().privileged();
    pub docker: Option<Arc<Docker>> = one().privileged();
    pub kubernetes: Option<Arc<Kubernetes>> = one().privileged();
    pub fleet: Option<Arc<Fleet>> = one().privileged(),
        read fleet_table.as_ref().and_then(Fleet::read).map(Arc::new);
    let () = if has_fleet_secret && sync.is_some() {
        let advice = "remove [sync]; nodes that still have it connect if the secret is the same";
        reader.setting(TOP.sync).conflict(TOP.sync, "`fleet.secret` takes the place of [sync]", advice);
    };
    listener: NamedTables<ListenerKeys> = named().required();
    pool: NamedTables<PoolKeys> = named();
    site: NamedTables<SiteKeys> = named();
    script: NamedTables<ScriptKeys> = named();
    /// Named sets of the keys of a route, which sites and routes in any file take with `snippets`.
    snippet: NamedTables<evenkeel_policy::route_keys::RouteKeys> = named().privileged();
    login: NamedTables<LoginProviderKeys> = named();
    firewall: NamedTables<FirewallKeys> = named();
    list: NamedTables<ListKeys> = named();
    issuer: NamedTables<IssuerKeys> = named();
    vrrp: NamedTables<VrrpKeys> = named();
    pub cluster: Option<Arc<Cluster>> = one(),
        read cluster(reader.setting(TOP.cluster), &listeners);

    let () = sources::check(&reader.setting(TOP.docker).key_position(TOP.docker), docker.iter().flat_map(|own| &own.listeners), cx, &listeners);
    let () = sources::check(&reader.setting(TOP.kubernetes).key_position(TOP.kubernetes), kubernetes.iter().flat_map(|own| &own.ingress).flat_map(|own| &own.listeners), cx, &listeners);
    let () = hint_at_two_names(reader.setting(TOP.fleet), fleet.as_deref(), cluster.as_deref());
    let () = check_across_tables(cx, tops, &pools, &listeners, &routers);
    let () = {
        listener::subsets::hint(cx, &pools, &listeners);
        listener::subrequest_pools::check(cx, &pools, &listeners, &scripts, &firewalls);
    };
    let has_shared_secret = sync.is_some() || has_fleet_secret || cluster.as_ref().is_some_and(|own| own.token_key.is_some());
    let has_other_nodes = !routers.is_empty() || fleet.is_some() || cluster.is_some() || kubernetes.is_some();
    let () = challenges::check(cx, &pools, &listeners, has_other_nodes && !has_shared_secret);
    let () = hint_at_unused_scripts(cx, &script_positions, &listeners);
    let () = hint_at_unused_firewalls(cx, &firewall_positions, &listeners);
    let () = hint_at_missing_folder(cx, &cache, &listeners);
    let () = logins::check(cx, &login_positions, &listeners);
    let () = addresses::check(cx, &list_positions, &listeners, geo.is_some());
    let () = addresses::check_log(&reader.setting(TOP.access_log).key_position(TOP.access_log), cx, access_log.as_ref().filter(|_| geo.is_none()));
    /// In the order of the configuration. Names are unique.
    pub lists: Vec<Arc<AddressList>> => lists;
    /// In the order of the configuration. Names are unique.
    pub logins: Vec<Arc<LoginProvider>> => logins;
    /// In the order of the configuration. Names are unique.
    pub scripts: Vec<Arc<Script>> => scripts;
    /// In the order of the configuration. Names are unique.
    pub firewalls: Vec<Arc<Firewall>> => firewalls;
    /// The extensions of the embedding application, used or not. Configuration changes at run time
    /// may use them too.
    pub extensions: Extensions => cx.source().extensions().cloned().unwrap_or_default();
    /// In a fleet, what this configuration was loaded from.
    pub texts: FleetTexts => FleetTexts::default();
    /// The files that this configuration was loaded from, before any change at run time.
    pub loaded_files: Arc<LoadedFiles> => Arc::default();
    /// The routes that the next load may reuse.
    pub known_routes: KnownTables<Route> => cx.shared::<TableCache<Route>>().take();
    /// The pools that the next load may reuse.
    pub known_pools: KnownTables<Pool> => cx.shared::<TableCache<Pool>>().take();
    /// The number of data workers.
    pub workers: WorkerCount => WorkerCount::read(&reader.table_or_defaults(TOP.workers));
    /// In the order of the configuration. Names are unique.
    pub listeners: Vec<Arc<Listener>> => valid_values(listeners).into_iter().chain(redirects.into_iter().map(Arc::new)).collect();
    /// What was read from the files of each TLS listener, in the same order. Applying the
    /// configuration moves it to the certificate store, so it is empty in a snapshot.
    pub tls_files: Vec<Arc<TlsFiles>> => cx.shared::<LoadedTlsFiles>().0.take();
    /// In the order of the configuration. Names are unique.
    pub pools: Vec<Arc<Pool>> => pools.into_iter().filter_map(|table| table.value).collect();
    /// In the order of the configuration. Names are unique.
    pub routers: Vec<Arc<VirtualRouter>> => valid_values(routers);
    /// In the order of the configuration. Names are unique.
    pub issuers: Vec<Arc<Issuer>> => valid_values(issuers);
}

impl Config {
    /// A key that all nodes have, if they share a secret.
    pub fn shared_key(&self) -> Option<&evenkeel_tls::TokenKey> {
        let of_peers = self.peer_sync().map(|channel| &channel.key);
        of_peers.or_else(|| self.cluster.as_ref()?.token_key.as_ref())
    }

    /// Lets its lists and databases continue those of the configuration that it replaces.
    pub fn continue_from(&self, before: &Self) {
        self.lists.iter().for_each(|list| list.continue_from(&before.lists));
        if let (Some(geo), Some(previous)) = (&self.geo, &before.geo) {
            geo.continue_from(previous);
        }
    }

    /// The settings of `[sync]`, or else those that `fleet.secret` stands for.
    pub fn peer_sync(&self) -> Option<&Arc<AffinitySyncConfig>> {
        self.sync.as_ref().or_else(|| self.fleet.as_ref()?.peer_channel.as_ref())
    }

    /// The name by which other nodes know this one; `None` if that is the host name.
    pub fn node_name(&self) -> Option<&str> {
        let of_cluster = self.cluster.as_ref().and_then(|cluster| cluster.node.as_ref());
        of_cluster.map(NodeName::as_str).or_else(|| self.fleet.as_ref()?.node.as_deref())
    }

    /// The guards that its wildcard pools must respect, if there are any.
    #[doc(hidden)]
    pub fn endpoint_guards(&self) -> Option<evenkeel_policy::EndpointGuards> {
        let pools = self.pools.iter().filter_map(endpoint_guards::agent_pool).collect();
        endpoint_guards::find(&pools, &mut self.listeners.iter().map(AsRef::as_ref))
    }

    /// The pool with this name.
    pub fn pool(&self, name: &str) -> Option<&Arc<Pool>> {
        self.pools.iter().find(|p| p.name.as_str() == name)
    }

    /// The listener with this name.
    pub fn listener(&self, name: &str) -> Option<&Arc<Listener>> {
        self.listeners.iter().find(|l| l.name.as_str() == name)
    }

    /// Whether the configuration has lists or databases of addresses, which change without a reload.
    pub fn has_address_sources(&self) -> bool {
        !self.lists.is_empty() || self.geo.is_some()
    }

    /// Lets a load reuse the routes and pools of this configuration.
    fn offer_tables(&self, cx: &ReadContext<'_>) {
        cx.shared::<TableCache<Route>>().offer(&self.known_routes);
        cx.shared::<TableCache<Pool>>().offer(&self.known_pools);
    }

    /// What was read from the files of this listener.
    pub(crate) fn tls_files_of(&self, listener: &ListenerName) -> Option<&TlsFiles> {
        self.tls_files.iter().find(|files| files.listener == *listener).map(Arc::as_ref)
    }

    /// The top level, then its tables without a name, to print or to compare.
    pub(crate) fn tables(&self) -> Vec<TableEntries> {
        let mut tables = TableEntries::all(&[], |out| self.print(out));
        // The resolver is printed after the top level, `admin` and `workers`.
        if let Some(at) = tables.iter().position(|table| table.path == [TOP.resolver.name()]) {
            tables[3..=at].rotate_right(1);
        }
        tables
    }
}

impl Default for Config {
    /// As from an empty file, if that were allowed: no listeners and no pools.
    fn default() -> Self {
        with_defaults(|reader| Self::read(reader, &[]))
    }
}

/// Reads all files as one configuration. Problems go to `cx`; the result is valid only if there are
/// none.
pub(crate) fn read<'a>(
    cx: &'a ReadContext<'a>,
    files: &'a [(usize, tree::Table)],
) -> Option<Config> {
    let tops: Vec<TopReader<'a>> = files
        .iter()
        .map(|(file, table)| {
            Reader::open(cx, table, Position { file: *file, span: 0..0 }, String::new())
        })
        .collect();
    check_set_once(cx, &tops);
    for (file, top) in tops.iter().enumerate() {
        if top.get(TOP.expand_env) && file > 0 {
            top.conflict(TOP.expand_env, "`expand_env` is only for the main file", "move it there");
        }
    }
    let config = Config::read(tops.first()?, &tops)?;
    total_limits::require_listener(cx, &config);
    Some(config)
}

/// The top levels of all files, read as one table.
struct Files<'r, 'a> {
    first: &'r TopReader<'a>,
    all: &'r [TopReader<'a>],
}

impl<'r, 'a> Files<'r, 'a> {
    /// The file that sets a key, or the first one, which provides the defaults.
    fn setting<V>(&self, key: Key<TopKeys, V>) -> &'r TopReader<'a> {
        self.all.iter().find(|top| top.has(key)).unwrap_or(self.first)
    }

    fn get<V: ReadField>(&self, key: Key<TopKeys, V>) -> V {
        self.setting(key).get(key)
    }

    fn table_or_defaults<V: Holds<One: Table>>(&self, key: Key<TopKeys, V>) -> Reader<'a, V::One> {
        self.setting(key).table_or_defaults(key)
    }

    /// The named tables of one kind, in the order of the files.
    fn tables<T: Table>(&self, key: Key<TopKeys, NamedTables<T>>) -> Vec<NamedTable<'a, T>> {
        self.all.iter().flat_map(|top| top.named(key)).collect()
    }

    fn named<T: Table, V>(
        &self,
        key: Key<TopKeys, NamedTables<T>>,
        read: impl FnMut(&NamedTable<'a, T>) -> Option<V>,
    ) -> Vec<NamedSection<'a, V>> {
        read_named(key, self.tables(key), read)
    }
}

/// A name that is used twice is reported.
fn read_named<'a, T: Table, V>(
    key: Key<TopKeys, NamedTables<T>>,
    tables: impl IntoIterator<Item = NamedTable<'a, T>>,
    mut read: impl FnMut(&NamedTable<'a, T>) -> Option<V>,
) -> Vec<NamedSection<'a, V>> {
    let mut seen: HashMap<&str, Position> = HashMap::new();
    let mut all = Vec::new();
    for table in tables {
        if let Some(other) = seen.insert(table.name, table.position.clone()) {
            let message = format!("the {} {:?} is defined twice", key.name(), table.name);
            let advice = "names must be unique across all files";
            let diagnostic = PendingDiagnostic::new(&table.position, message);
            table.reader.cx.add(diagnostic.with_advice(advice).with_related(&other));
        }
        let value = read(&table);
        all.push(NamedSection { name: table.name, position: table.position, value });
    }
    all
}

fn defines_listener(named: &NamedTable<'_, ListenerKeys>) -> bool {
    !named.reader.table.is_some_and(listener::has_only_routes)
}

/// The routes from outside the tables of listeners, by their listener's name.
fn added_routes<'a>(
    cx: &'a ReadContext<'a>,
    sites: &'a Expansion,
    additions: &[NamedTable<'a, ListenerKeys>],
    listeners: &[NamedTable<'a, ListenerKeys>],
) -> HashMap<&'a str, AddedRoutes<'a>> {
    let mut added: HashMap<_, _> =
        listeners.iter().map(|listener| (listener.name, AddedRoutes::default())).collect();

    for route in &sites.routes {
        added.entry(route.name.as_str()).or_default().of_sites.push(route.open(cx).reader);
    }

    for NamedTable { name, position, reader } in additions {
        match added.get_mut(name) {
            Some(routes) => routes.of_files.extend(reader.tables(listener::LISTENER.route)),
            None if cx.is_incomplete.get() => {}
            None => {
                let advice = format!(
                    "add [listener.{name}] with `bind` and `protocol`, or correct the name"
                );
                cx.problem(
                    position,
                    format!("there is no listener {name:?} for these routes"),
                    Some(advice),
                );

                // Their own problems are reported with this one.
                routes::read(&reader.tables(listener::LISTENER.route), Traffic::Requests, None);
            }
        }
    }

    added
}

fn valid_values<V>(all: Vec<NamedSection<'_, V>>) -> Vec<Arc<V>> {
    all.into_iter().filter_map(|table| table.value).map(Arc::new).collect()
}

fn cluster(top: &TopReader<'_>, listeners: &[NamedSection<'_, Listener>]) -> Option<Arc<Cluster>> {
    let reader = top.table(TOP.cluster)?;
    node::check_listeners(reader.cx, listeners);
    Cluster::read(&reader, top.key_position(TOP.cluster)).map(Arc::new)
}

fn hint_at_two_names(top: &TopReader<'_>, fleet: Option<&Fleet>, cluster: Option<&Cluster>) {
    if let Some(Fleet { node: Some(in_fleet), .. }) = fleet
        && let Some(Cluster { node: Some(in_cluster), .. }) = cluster
        && in_fleet != in_cluster.as_str()
    {
        let message = format!("this node is called both {in_fleet} and {in_cluster}");
        let advice = "set only one of `fleet.node` and `cluster.node`";
        top.cx.hint(&top.key_position(TOP.fleet), message, advice);
    }
}

fn check_across_tables(
    cx: &ReadContext<'_>,
    tops: &[TopReader<'_>],
    pools: &[NamedSection<'_, Arc<Pool>>],
    listeners: &[NamedSection<'_, Listener>],
    routers: &[NamedSection<'_, VirtualRouter>],
) {
    vrrp::check(cx, routers);
    vrrp::tracking::hint_at_missing_probes(cx, pools, listeners, routers);
    listener::dsr::check(cx, pools, listeners, routers);
    total_limits::check(cx, pools, listeners);
    listener::tunnel::check(cx, pools, listeners);
    pool::references::check(cx, tops, pools, &cx.pool_references.take());
    listener::bind_conflicts::check(cx, &cx.binds.take(), routers);
    pool::loops::check(cx, pools, listeners);
    pool::protocol_compat::check(cx, pools, listeners);
    listener::udp::check(cx, pools, listeners);
    listener::dns::check(cx, pools, listeners);
    endpoint_guards::hint(cx, pools, listeners);
    super::guard_hints::hint_at_shared_responses(cx, listeners);
}

/// A guard that is defined but not named protects nothing.
fn hint_at_unused_scripts(
    cx: &ReadContext<'_>,
    scripts: &[(&str, Position)],
    listeners: &[NamedSection<'_, Listener>],
) {
    if scripts.is_empty() {
        return;
    }

    let mut used = HashSet::new();
    for listener in listeners.iter().filter_map(|named| named.value.as_ref()) {
        let of_routes = listener.routes().iter().map(|route| &route.policies);
        let policies = of_routes.chain(listener.http().map(|http| &http.policies));
        used.extend(policies.flat_map(|own| &own.scripts).map(|script| script.name.as_str()));
    }

    for (name, position) in scripts.iter().filter(|(name, _)| !used.contains(name)) {
        let advice = format!("add scripts = [{name:?}] to a site or a route, or remove it");
        cx.hint(position, format!("no listener or route uses the script {name:?}"), advice);
    }
}

/// Labels and Kubernetes objects may name a firewall later, so there is no hint with such sources.
fn hint_at_unused_firewalls(
    cx: &ReadContext<'_>,
    firewalls: &[(&str, Position)],
    listeners: &[NamedSection<'_, Listener>],
) {
    if firewalls.is_empty() || cx.has_sources.get() {
        return;
    }

    let routes =
        listeners.iter().filter_map(|named| named.value.as_ref()).flat_map(Listener::routes);
    let used = routes.filter_map(|route| route.policies.subrequests.firewall.as_ref());
    let used: HashSet<_> = used.map(|firewall| firewall.service.name.as_str()).collect();

    for (name, position) in firewalls.iter().filter(|(name, _)| !used.contains(name)) {
        let advice = format!("add firewall.name = {name:?} to a site or a route, or remove it");
        cx.hint(position, format!("no route uses the firewall {name:?}"), advice);
    }
}

/// Checks that a pool suits a contributed route that names it. [`config`] makes the same checks for
/// a file, once per pool.
pub(crate) fn check_route_pool(
    cx: &ReadContext<'_>,
    position: &Position,
    protocol: Protocol,
    route: &Route,
    pool: &Pool,
) {
    check_listener_pool(cx, position, protocol, pool);
    if pool::protocol_compat::needs_fastcgi(route)
        && route.action.pools().any(|name| *name == pool.name)
    {
        pool::protocol_compat::check_fastcgi(cx, position, pool);
    }
    if route.policies.subrequests.pools().any(|name| *name == pool.name) {
        listener::subrequest_pools::check_pool(cx, position, pool);
    }
    if matches!(&route.action, Action::Endpoint { pool: name, .. } if *name == pool.name) {
        listener::tunnel::check_endpoint_pool(cx, position, route.shown_label(), pool);
    }
}

/// Checks that a pool suits the protocol of a listener that leads to it.
pub(crate) fn check_listener_pool(
    cx: &ReadContext<'_>,
    position: &Position,
    protocol: Protocol,
    pool: &Pool,
) {
    if protocol == Protocol::Http {
        pool::protocol_compat::check_http(cx, position, pool);
    } else {
        pool::protocol_compat::check_relayed(cx, position, pool);
    }
    if protocol == Protocol::Udp && pool.tls.is_some() {
        cx.problem(position, "a UDP listener cannot use a pool with `tls`", None);
    }
}

/// Ensures that each top-level key and small table is set in only one file.
fn check_set_once(cx: &ReadContext<'_>, tops: &[TopReader<'_>]) {
    let by_name = [
        TOP.listener.name(),
        TOP.pool.name(),
        TOP.site.name(),
        TOP.vrrp.name(),
        TOP.issuer.name(),
        TOP.script.name(),
        TOP.login.name(),
        TOP.list.name(),
    ];
    for key in Key::all().filter(|key| !by_name.contains(&key.name())) {
        let mut files = tops.iter().filter(|top| top.has(key));
        let Some(first) = files.next() else { continue };
        if key.name() == TOP.include.name() {
            continue;
        }
        for again in files {
            let diagnostic = PendingDiagnostic::new(
                &again.key_position(key),
                format!("`{}` is set twice", key.name()),
            );
            cx.add(
                diagnostic.with_advice("keep one of them").with_related(&first.key_position(key)),
            );
        }
    }
    for inner in tops.iter().skip(1).filter(|top| top.has(TOP.include)) {
        let advice = "list the files in the main file";
        inner.conflict(TOP.include, "an included file cannot include others", advice);
    }
}
