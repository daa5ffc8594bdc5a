//! Checks the parsed files and builds a [`Config`].

mod defaults;
pub(crate) mod extension;
pub(crate) mod listener;
pub(crate) mod networks;
mod process;
mod total_limits;

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;

use crate::checked::{Action, Config, Pool, Protocol, Route};
use crate::diagnostics::problem::{PendingDiagnostic, Position};
use crate::keys::{self, Key, NamedTables, TOP, Table};
pub(crate) use crate::read::NamedSection;
use crate::read::{NamedTable, ReadContext, Reader};
use crate::sections::{cluster, pool, route, secret};
use crate::tree;

pub(crate) use route::reader::{EarlierRoutes, read_route};

/// Reads the top-level table of one file.
pub(crate) type TopReader<'a> = Reader<'a, keys::Top>;

/// Reads all files as one configuration. Problems go to `cx`; the result is valid only if there are
/// none.
pub(crate) fn config<'a>(
    cx: &'a ReadContext<'a>,
    files: &'a [(usize, tree::Table)],
) -> Option<Config> {
    let tops: Vec<TopReader<'a>> = files
        .iter()
        .map(|(file, table)| {
            Reader::open(cx, table, Position { file: *file, span: 0..0 }, String::new())
        })
        .collect();
    let first = tops.first()?;
    process::top_level::check_set_once(cx, &tops);

    let mut uses = Vec::new();
    let mut binds = Vec::new();
    let admin = process::top_level::admin(file_setting(&tops, first, TOP.admin), &mut binds);
    let pools = named(cx, &tops, TOP.pool, |named| {
        crate::Pool::read(&named.reader, named.name(evenkeel_types::PoolName::new))
    });
    let listeners = named(cx, &tops, TOP.listener, |named| {
        listener::listeners::read(named, &mut uses, &mut binds)
    });
    let routers = named(cx, &tops, TOP.vrrp, |named| {
        crate::VirtualRouter::read(&named.reader, named.name(evenkeel_types::RouterName::new))
    });
    let sync = file_setting(&tops, first, TOP.sync).get(TOP.sync);
    cluster::vrrp::check(cx, &routers);
    listener::dsr::check(cx, &pools, &listeners, &routers);
    let cluster = cluster::node::read(file_setting(&tops, first, TOP.cluster), &listeners);
    uses.append(&mut cx.pool_references.take());
    binds.append(&mut cx.binds.take());
    total_limits::check(cx, &pools, &listeners);
    listener::tunnel::check(cx, &pools, &listeners, &mut uses);
    pool::references::check(cx, &tops, &pools, &uses);
    listener::bind_conflicts::check(cx, &binds, &routers);
    pool::loops::check(cx, &pools, &listeners);
    pool::protocol_compat::check(cx, &pools, &listeners);
    listener::udp::check(cx, &pools, &listeners);
    listener::dns::check(cx, &pools, &listeners);
    route::subrequest_pools::check(cx, &pools, &listeners);

    let config = Config {
        admin,
        extensions: cx.source.extensions().cloned().unwrap_or_default(),
        cluster,
        workers: process::top_level::workers(file_setting(&tops, first, TOP.workers)),
        privileges: file_setting(&tops, first, TOP.privileges).get(TOP.privileges),
        sync,
        grace: file_setting(&tops, first, TOP.grace).duration(TOP.grace),
        upgrade_grace: file_setting(&tops, first, TOP.upgrade_grace).duration(TOP.upgrade_grace),
        pid_file: file_setting(&tops, first, TOP.pid_file).plain(TOP.pid_file).map(Into::into),
        state_dir: file_setting(&tops, first, TOP.state_dir).plain(TOP.state_dir).map(Into::into),
        watch: file_setting(&tops, first, TOP.watch).flag(TOP.watch),
        resolver: file_setting(&tops, first, TOP.resolver).get(TOP.resolver),
        access_log: process::top_level::access_log(file_setting(&tops, first, TOP.access_log)),
        log: process::top_level::log(file_setting(&tops, first, TOP.log)),
        tracing: process::telemetry::tracing(file_setting(&tops, first, TOP.tracing)),
        metrics: process::telemetry::metrics(file_setting(&tops, first, TOP.metrics)),
        listeners: valid_values(listeners),
        tls_files: cx.tls_files.take(),
        pools: valid_values(pools),
        routers: valid_values(routers),
    };
    total_limits::require_listener(cx, &config);
    Some(config)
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
    if protocol == Protocol::Http {
        pool::protocol_compat::check_http(cx, position, pool);
    } else {
        pool::protocol_compat::check_relayed(cx, position, pool);
    }
    if route.policies.subrequests.pools().any(|name| *name == pool.name) {
        route::subrequest_pools::check_pool(cx, position, pool);
    }
    if matches!(&route.action, Action::Endpoint { pool: name, .. } if *name == pool.name) {
        listener::tunnel::check_endpoint_pool(cx, position, &route.label, pool);
    }
}

/// Hints at an address that this machine does not have. That may be intended: the address may be
/// added later, or the file may be for another machine.
pub(crate) fn hint_unless_local_address(
    cx: &ReadContext<'_>,
    position: &Position,
    address: IpAddr,
    until_then: &str,
) {
    if !address.is_multicast() && !cx.source.has_address(address) {
        let advice = format!("`ip addr` lists its addresses; {until_then}");
        cx.hint(position, format!("this machine has no address {address}"), advice);
    }
}

fn valid_values<V>(all: Vec<NamedSection<'_, V>>) -> Vec<Arc<V>> {
    all.into_iter().filter_map(|table| table.value).map(Arc::new).collect()
}

/// The file that sets a key, or the first one, which provides the defaults.
fn file_setting<'r, 'a, V>(
    tops: &'r [TopReader<'a>],
    first: &'r TopReader<'a>,
    key: Key<keys::Top, V>,
) -> &'r TopReader<'a> {
    tops.iter().find(|top| top.has(key)).unwrap_or(first)
}

/// The named tables of one kind in all files. If two have the same name, the first is kept.
fn named<'a, T: Table, V>(
    cx: &ReadContext<'_>,
    tops: &[TopReader<'a>],
    key: Key<keys::Top, NamedTables<T>>,
    mut read: impl FnMut(&NamedTable<'a, T>) -> Option<V>,
) -> Vec<NamedSection<'a, V>> {
    let mut seen: HashMap<&str, Position> = HashMap::new();
    let mut all = Vec::new();
    for table in tops.iter().flat_map(|top| top.named(key)) {
        if let Some(other) = seen.insert(table.name, table.position.clone()) {
            let message = format!("the {} {:?} is defined twice", key.name(), table.name);
            let advice = "names must be unique across all files";
            cx.add(
                PendingDiagnostic::new(&table.position, message)
                    .with_advice(advice)
                    .with_related(&other),
            );
        }
        let value = read(&table);
        all.push(NamedSection { name: table.name, position: table.position, value });
    }
    all
}
