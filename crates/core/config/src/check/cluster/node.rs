//! `[cluster]`.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use evenkeel_tls::ClusterKeys;
use evenkeel_types::{BindAddr, TargetAddr};

use crate::check::listener::bind_conflicts::Bind;
use crate::check::pool::pool_tls::{authorities, certificate};
use crate::check::secret::secret;
use crate::check::{NamedSection, TopReader};
use crate::checked::{Cluster, ClusterKeySource, Listener, Percentage, Rebalance, SecretSource};
use crate::diagnostics::value_error::ValueError;
use crate::keys::{
    self, CLUSTER, CLUSTER_TLS, DefaultValue, Key, REBALANCE, SECRET, SubTable, TOP, Table,
};
use crate::limits::DEFAULT_MIN_TUNNELS;
use crate::read::{Item, Reader};
use crate::values::address;

const DEFAULT_PORT: u16 = 7946;
/// The key must resist brute force by any host that can reach a node.
const MIN_KEY_BYTES: usize = 32;

pub(crate) fn read(
    top: &TopReader<'_>,
    listeners: &[NamedSection<'_, Listener>],
    binds: &mut Vec<Bind>,
) -> Option<Arc<Cluster>> {
    let reader = top.table(TOP.cluster)?;
    let for_agents =
        listeners.iter().filter(|one| one.value.as_ref().is_some_and(Listener::accepts_agents));
    for further in for_agents.skip(1) {
        let advice =
            "other nodes send agents to one address; use one listener, whose `bind` can be a list";
        reader.cx.problem(
            &further.position,
            "a node can have only one listener for agents",
            Some(advice.into()),
        );
    }
    let (keys, keys_from) =
        if reader.has(CLUSTER.tls) { certificates(&reader) } else { secrets(&reader) }.unzip();
    let written = reader.item(CLUSTER.bind);
    let (bind, port) = written
        .as_ref()
        .and_then(|item| item.read(bind))
        .unwrap_or((BindAddr::Any(DEFAULT_PORT), DEFAULT_PORT));
    let position =
        Some(written.map_or_else(|| top.key_position(TOP.cluster), |item| item.position));
    binds.push(Bind {
        address: bind.clone(),
        is_udp: false,
        is_listener: false,
        owner: "the cluster".to_owned(),
        position,
    });
    let seeds = reader.entries(CLUSTER.join);
    let require_join = reader.flag(CLUSTER.require_join);
    if require_join && seeds.is_empty() {
        reader.conflict(
            CLUSTER.require_join,
            "there are no nodes to join",
            "list other nodes in `join`",
        );
    }
    Some(Arc::new(Cluster {
        join: seeds.iter().filter_map(|item| item.read(|text| seed(text, port))).collect(),
        require_join,
        node: reader.item(CLUSTER.node).and_then(|item| item.parse()),
        bind,
        advertise: reader.item(CLUSTER.advertise).and_then(|item| item.read(advertised)),
        advertise_agents: reader
            .item(CLUSTER.advertise_agents)
            .and_then(|item| item.read(host_and_port)),
        zone: reader.plain(CLUSTER.zone).map(str::to_owned),
        prefer_near: reader.flag(CLUSTER.prefer_near),
        weight: reader.number(CLUSTER.weight),
        bandwidth_mbit: reader.maybe(CLUSTER.bandwidth),
        rebalance: reader.switched(CLUSTER.rebalance).as_ref().and_then(rebalance),
        // Return early only here, once every key has been checked.
        overload: share(&reader, CLUSTER.overload)?,
        keys: keys?,
        key_source: keys_from?,
    }))
}

fn secrets(reader: &Reader<'_, keys::Cluster>) -> Option<(ClusterKeys, ClusterKeySource)> {
    reader.required(CLUSTER.key);
    let own = key(reader, CLUSTER.key);
    let (other, other_from) = key(reader, CLUSTER.other_key).unzip();
    let (own, from) = own?;
    Some((ClusterKeys::new(&own, other.as_deref())?, ClusterKeySource::Secrets(from, other_from)))
}

fn certificates(cluster: &Reader<'_, keys::Cluster>) -> Option<(ClusterKeys, ClusterKeySource)> {
    for key in [CLUSTER.key, CLUSTER.other_key].into_iter().filter(|key| cluster.has(*key)) {
        cluster.conflict(
            key,
            "nodes authenticate each other with either a key or certificates, not both",
            "remove it, or `tls`",
        );
    }
    let reader = cluster.table(CLUSTER.tls)?;
    let trusted = reader
        .required(CLUSTER_TLS.ca)
        .and_then(|item| authorities(&reader, CLUSTER_TLS.ca, &item.position));
    let name = reader.required(CLUSTER_TLS.server_name).and(reader.plain(CLUSTER_TLS.server_name));
    let item = reader.required(CLUSTER_TLS.certificate)?;
    let (files, own) = certificate(&reader, CLUSTER_TLS.certificate, CLUSTER_TLS.key)?;
    let keys = ClusterKeys::with_certificate(own.as_ref()?, trusted?, name?).map_err(|error| {
        item.problem(
            format!("other nodes would reject this one: {error}"),
            Some("check `ca` and `server_name`".into()),
        );
    });
    let ca =
        reader.entries(CLUSTER_TLS.ca).iter().filter_map(Item::text).map(str::to_owned).collect();
    Some((
        keys.ok()?,
        ClusterKeySource::Certificates {
            ca,
            server_name: name?.to_owned(),
            files,
            certificate: own?,
        },
    ))
}

fn rebalance(reader: &Reader<'_, keys::Rebalance>) -> Option<Rebalance> {
    let [start, stop, shed_rate] =
        [REBALANCE.start, REBALANCE.stop, REBALANCE.shed_rate].map(|key| share(reader, key));
    let rebalance = Rebalance {
        burst: reader.number(REBALANCE.burst),
        min_tunnels: reader.number(REBALANCE.min_tunnels),
        even_out: match reader.has(REBALANCE.even_out) {
            true => reader.flag(REBALANCE.even_out),
            false => reader.number(REBALANCE.min_tunnels) == DEFAULT_MIN_TUNNELS,
        },
        warm_up: reader.duration(REBALANCE.warm_up),
        start: start?,
        stop: stop?,
        shed_rate: shed_rate?,
    };
    if rebalance.stop.fraction() >= rebalance.start.fraction() {
        let key = if reader.has(REBALANCE.stop) { REBALANCE.stop } else { REBALANCE.start };
        reader.conflict(key, "tunnels would move back and forth", "make `stop` less than `start`");
    }
    Some(rebalance)
}

/// A share above zero, or the key's default.
fn share<T: Table, V>(reader: &Reader<'_, T>, key: Key<T, V>) -> Option<Percentage> {
    let Some(item) = reader.item(key) else {
        return if let DefaultValue::Text(default_value) = key.definition.default_value {
            default_value.parse().ok()
        } else {
            None
        };
    };
    let share: Percentage = item.parse()?;
    if share.fraction() == 0.0 {
        item.problem(format!("`{}` must be more than \"0%\"", key.name()), None);
        return None;
    }
    Some(share)
}

fn key(
    reader: &Reader<'_, keys::Cluster>,
    key: Key<keys::Cluster, SubTable<keys::Secret>>,
) -> Option<(String, SecretSource)> {
    let item = reader.item(key)?;
    let (text, from) = secret(
        &item,
        reader.title_of(key.name()),
        SECRET.env,
        SECRET.file,
        "EVENKEEL_CLUSTER_KEY",
    )?;
    if text.trim().len() < MIN_KEY_BYTES {
        let advice = "make one with: head -c 32 /dev/urandom | base64";
        item.problem(
            format!("the key has fewer than {MIN_KEY_BYTES} characters"),
            Some(advice.into()),
        );
    }
    Some((text.trim().to_owned(), from))
}

fn bind(text: &str) -> Result<(BindAddr, u16), ValueError> {
    match address::bind(text)? {
        BindAddr::Ip(address) => Ok((BindAddr::Ip(address), address.port())),
        BindAddr::Any(port) => Ok((BindAddr::Any(port), port)),
        BindAddr::Unix(_) => {
            Err(ValueError::new("nodes connect by TCP", "write an address such as \":7946\""))
        }
    }
}

fn seed(text: &str, port: u16) -> Result<TargetAddr, ValueError> {
    match text.parse::<IpAddr>() {
        Ok(ip) => host_and_port(&SocketAddr::new(ip, port).to_string()),
        Err(_) if text.contains(':') => host_and_port(text),
        Err(_) => host_and_port(&format!("{text}:{port}")),
    }
}

fn host_and_port(text: &str) -> Result<TargetAddr, ValueError> {
    match address::target(text)? {
        address @ (TargetAddr::Ip(_) | TargetAddr::Name { .. }) => Ok(address),
        _ => Err(ValueError::new("nodes are reached by TCP", "write HOST:PORT")),
    }
}

fn advertised(text: &str) -> Result<SocketAddr, ValueError> {
    let usable =
        text.parse().ok().filter(|at: &SocketAddr| at.port() != 0 && !at.ip().is_unspecified());
    let advice = "write an IP address and a port, such as \"10.0.0.1:7946\"";
    usable.ok_or_else(|| ValueError::new(format!("other nodes cannot connect to {text:?}"), advice))
}
