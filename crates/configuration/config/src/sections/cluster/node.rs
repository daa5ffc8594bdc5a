//! `[cluster]`.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use evenkeel_tls::{ClusterKeys, TokenKey};
use evenkeel_types::{BindAddr, CongestionControl, NodeName, TargetAddr};

use crate::sections::pool::tls_files::certificate;
use crate::{CertificateFiles, Listener, Percentage};
use evenkeel_schema::diagnostics::problem::Position;
use evenkeel_schema::prelude::*;
use evenkeel_schema::values::address;
use evenkeel_schema::values::secret::{self, SecretKeys, SecretSource};
use evenkeel_schema::values::tls_client::authorities;

const DEFAULT_PORT: u16 = 7946;

/// The key must resist brute force by any host that can reach a node.
const MIN_KEY_BYTES: usize = 32;

section! {
    /// Makes this process a node of a cluster: every node serves the endpoints of all agents,
    /// wherever they are connected. Adding or removing this table takes effect only after a
    /// restart.
    CLUSTER: ClusterNodeKeys = "cluster";
    pub struct Cluster, read(reader, position: Position);

    let (of_secret, token_key) = if reader.has(CLUSTER.tls) { None } else { secrets(reader) }.unzip();
    let (keys, key_source) = if reader.has(CLUSTER.tls) { certificates(reader) } else { of_secret }.unzip();
    /// Derived from `key`, for what all nodes sign.
    pub token_key: Option<TokenKey> => token_key;
    /// The keys with which nodes authenticate each other.
    pub keys: ClusterKeys => keys?;
    /// Where those keys came from.
    pub key_source: ClusterKeySource => key_source?;
    /// The secret that all nodes share: at least 32 random characters. It grants access to every
    /// agent and to requests. Required unless `tls` is set.
    key: SubTable<SecretKeys> = one(),
        print |cluster, out| cluster.key_source.print(out);
    /// A further secret that other nodes may use, while `key` is being replaced.
    other_key: SubTable<SecretKeys> = one();
    let (address, port) = reserve(reader, position);
    /// Seed nodes of the cluster; the others are discovered through them. A name may have several
    /// addresses, and is resolved repeatedly. The default port is that of `bind`.
    pub join: Vec<TargetAddr> = one_or_list(&ValueKind::CustomSyntax { what: "an address such as \"10.0.0.1\" or \"nodes.example.com:7946\"" }, MAX_ENTRIES),
        parse |text| seed(text, port);
    /// Do not become ready without another node, and exit if none is found within a minute after
    /// the start.
    /// Why this default: The first node has no other to join, and a single node can serve its own
    /// agents.
    pub require_join: bool = flag(false).needs_restart();
    /// The name of this node, unique in the cluster. Without this key, `fleet.node`, or else the host
    /// name.
    pub node: Option<NodeName> = text("a name such as \"lb1\"", 64).needs_restart();
    /// Where other nodes connect, by TCP.
    /// Why this default: It is the usual gossip port, which firewalls often allow already.
    pub bind: BindAddr = form("an address such as \":7946\"").or_text(":7946").needs_restart(),
        read address;
    /// The IP address and port at which other nodes reach this one. Without this key, those of
    /// `bind`; if that has no IP address, the one that this machine uses towards `join` or its
    /// default route.
    pub advertise: Option<SocketAddr> = form("an address such as \"10.0.0.1:7946\"").needs_restart(),
        parse advertised;
    /// The address at which agents reach this specific node. Without this key, that of the listener
    /// with `protocol = "tunnel"`.
    pub advertise_agents: Option<TargetAddr> = form("an address such as \"lb1.example.com:8001\""),
        parse host_and_port;
    /// The zone of this node, such as a data centre.
    pub zone: Option<String> = text("a name such as \"eu-1\"", 64);
    /// Prefer agents that are connected to this node, and then those in its zone, unless they are
    /// busy. Without it, all agents of an endpoint are equal, and algorithms that hash choose the
    /// same one on every node.
    /// Why this default: A hop through another node costs CPU time and latency, and traffic between
    /// zones often costs money.
    pub prefer_near: bool = flag(true);
    /// This node's share of the agents, relative to other nodes.
    /// Why this default: Nodes are usually alike.
    pub weight: u16 = count(1, 1000).or(1);
    /// Above this usage of CPU, memory or `bandwidth`, the node is overloaded, and its share
    /// shrinks. With "100%", it never is.
    /// Why this default: Queues grow quickly beyond it, and moving tunnels needs spare capacity.
    pub overload?: Percentage = form("a percentage such as \"80%\"").or_text("80%"),
        read share(reader, CLUSTER.overload);
    /// How many megabits per second the tunnels of this node can carry, in both directions
    /// together. Without this key, the network does not count towards `overload`.
    pub bandwidth as bandwidth_mbit: Option<u32> = count(1, 10_000_000);
    /// The TCP congestion control of new links to other nodes. Without this key, BBR if the kernel
    /// has it.
    pub congestion_control: Option<CongestionControl> = form("an algorithm such as \"bbr\" or \"cubic\", or \"system\"");
    tls: SubTable<ClusterTlsKeys> = one();
    pub rebalance: Option<Rebalance> = switch(true);

    let () = check_join(reader, require_join);
}

section! {
    /// Moves tunnels of agents from nodes that have more than their share to nodes that have less.
    /// It is on by default because tunnels last for weeks, so new nodes would stay empty.
    REBALANCE: RebalanceKeys = "cluster.rebalance";
    pub struct Rebalance, read(reader), validate;

    /// Start rebalancing when a node is this far above or below its share.
    /// Why this default: Smaller differences are random and harmless.
    pub start?: Percentage = form("a percentage such as \"20%\"").or_text("20%"),
        read share(reader, REBALANCE.start);
    /// Stop when the node is this close to its share. Must be less than `start`.
    /// Why this default: It is far enough from `start` that nodes with slightly different views do
    /// not pass tunnels back and forth.
    pub stop?: Percentage = form("a percentage such as \"5%\"").or_text("5%"),
        read share(reader, REBALANCE.stop);
    /// How many tunnels a node sheds per second, as a share of an average node's tunnels; at least
    /// one.
    /// Why this default: Each move costs a handshake, and so few go unnoticed.
    pub shed_rate?: Percentage = form("a percentage such as \"0.5%\"").or_text("0.5%"),
        read share(reader, REBALANCE.shed_rate);
    /// A node far above its share sheds tunnels up to this many times as fast.
    /// Why this default: It roughly halves the time to even out a cluster that has doubled in size.
    pub burst: u8 = count(1, 100).or(8);
    /// A node with no more tunnels than this sheds none, except as `even_out` allows.
    /// Why this default: So few tunnels are no reason to make a Piko agent reconnect.
    pub min_tunnels: u32 = count(0, 1_000_000).or(DEFAULT_MIN_TUNNELS as u64);
    /// Move Evenkeel agents regardless of `min_tunnels`, so that small clusters even out too. Their
    /// moves interrupt nothing. Without this key, that is done if `min_tunnels` has its default.
    pub even_out: bool = inherited_flag(),
        read reader.try_get(REBALANCE.even_out).unwrap_or(min_tunnels == DEFAULT_MIN_TUNNELS);
    /// Even out all nodes, whatever their `zone`. Otherwise each zone is balanced by itself, and
    /// sheds tunnels to others only while it is overloaded.
    /// Why this default: A tunnel in a distant zone adds that distance to every request.
    pub across_zones: bool = flag(false);
    /// A node gets its share only after it has run for this time, so that one in a crash loop
    /// attracts no agents.
    /// Why this default: A node that crashes at startup has usually done so by then.
    pub warm_up: Duration = time(Duration::ZERO, seconds(3600), seconds(30));
}

table! {
    /// Nodes authenticate each other with certificates (mutual TLS) instead of `cluster.key`. A
    /// renewed certificate is loaded by itself.
    CLUSTER_TLS: ClusterTlsKeys = "cluster.tls";

    /// Files with the authorities that issue the certificates of nodes.
    ca: List = one_or_list(&ValueKind::CustomSyntax { what: "a file with certificates" }, MAX_ENTRIES).required().privileged();
    /// A name that all node certificates have, and that no other certificate from these authorities
    /// has.
    server_name: Text = text("a name such as \"nodes.example.com\"", 253).required();
    /// The file with the certificate of this node, which must be valid for server authentication.
    certificate: Text = text("a file name", MAX_PATH_BYTES).required().privileged();
    /// The file with its private key, if that is not in the same one.
    key: Text = text("a file name", MAX_PATH_BYTES).privileged();
}

/// The source of a cluster's keys.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ClusterKeySource {
    /// `key` and `other_key`.
    Secrets(SecretSource, Option<SecretSource>),
    /// `[cluster.tls]`.
    Certificates {
        /// The files of the authorities.
        ca: Vec<String>,
        /// The name that all nodes have.
        server_name: String,
        /// This node's files.
        files: CertificateFiles,
    },
}

impl ClusterKeySource {
    fn print(&self, out: &mut TableEntries) {
        match self {
            Self::Secrets(own, other) => {
                out.push(CLUSTER.key, own.to_value(), false);
                other.iter().for_each(|from| out.push(CLUSTER.other_key, from.to_value(), false));
            }
            Self::Certificates { ca, server_name, files, .. } => {
                let tls = Value::inline(|tls| {
                    tls.texts(CLUSTER_TLS.ca, ca);
                    tls.text(CLUSTER_TLS.server_name, server_name);
                    tls.text(CLUSTER_TLS.certificate, &files.cert);
                    tls.maybe_text(CLUSTER_TLS.key, files.key.as_ref());
                });
                out.push(CLUSTER.tls, tls, false);
            }
        }
    }
}

impl Rebalance {
    fn validate(&self, reader: &Reader<'_, RebalanceKeys>) {
        if self.stop.fraction() >= self.start.fraction() {
            let key = if reader.has(REBALANCE.stop) { REBALANCE.stop } else { REBALANCE.start };
            reader.conflict(
                key,
                "tunnels would move back and forth",
                "make `stop` less than `start`",
            );
        }
    }
}

/// Rejects all but the first listener for agents.
pub(crate) fn check_listeners(cx: &ReadContext<'_>, listeners: &[NamedSection<'_, Listener>]) {
    let for_agents =
        listeners.iter().filter(|one| one.value.as_ref().is_some_and(Listener::accepts_agents));
    for further in for_agents.skip(1) {
        let message = "a node can have only one listener for agents";
        let advice =
            "other nodes send agents to one address; use one listener, whose `bind` can be a list";
        cx.problem(&further.position, message, Some(advice.into()));
    }
}

/// The address in `bind` and its port. `table` is the position for conflicts of the default.
fn reserve(reader: &Reader<'_, ClusterNodeKeys>, table: Position) -> (BindAddr, u16) {
    let written = reader.item(CLUSTER.bind);
    let (address, port) = written
        .as_ref()
        .and_then(|item| item.read(bind))
        .unwrap_or((BindAddr::Any(DEFAULT_PORT), DEFAULT_PORT));
    reader.cx.reserve(&address, "the cluster", Some(written.map_or(table, |item| item.position)));
    (address, port)
}

fn check_join(reader: &Reader<'_, ClusterNodeKeys>, require_join: bool) {
    if require_join && !reader.has_entries(CLUSTER.join) {
        let advice = "list other nodes in `join`";
        reader.conflict(CLUSTER.require_join, "there are no nodes to join", advice);
    }
}

fn secrets(
    reader: &Reader<'_, ClusterNodeKeys>,
) -> Option<((ClusterKeys, ClusterKeySource), TokenKey)> {
    reader.required(CLUSTER.key);
    let [own, other] = [CLUSTER.key, CLUSTER.other_key]
        .map(|name| secret::read(reader, name, "EVENKEEL_CLUSTER_KEY", key));
    let (other, other_from) = other.unzip();
    let (own, from) = own?;

    let keys = ClusterKeys::new(&own, other.as_deref())?;
    Some(((keys, ClusterKeySource::Secrets(from, other_from)), TokenKey::of(own.as_bytes())))
}

fn certificates(cluster: &Reader<'_, ClusterNodeKeys>) -> Option<(ClusterKeys, ClusterKeySource)> {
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
            format!("other nodes would reject this certificate: {error}"),
            Some("check `ca` and `server_name`".into()),
        );
    });
    let ca =
        reader.entries(CLUSTER_TLS.ca).iter().filter_map(Item::text).map(str::to_owned).collect();
    Some((keys.ok()?, ClusterKeySource::Certificates { ca, server_name: name?.to_owned(), files }))
}

/// A share above zero, or the key's default.
fn share<T: Table>(reader: &Reader<'_, T>, key: Key<T, Percentage>) -> Option<Percentage> {
    let share = reader.try_get(key)?;
    if share.fraction() == 0.0 {
        reader.item(key)?.problem(format!("`{}` must be more than \"0%\"", key.name()), None);
        return None;
    }
    Some(share)
}

fn key(item: &Item<'_>, secret: &str) -> Option<String> {
    if secret.trim().len() < MIN_KEY_BYTES {
        let message = format!("the key has fewer than {MIN_KEY_BYTES} characters");
        item.problem(message, Some("make one with: head -c 32 /dev/urandom | base64".into()));
    }
    Some(secret.trim().to_owned())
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

pub(super) fn advertised(text: &str) -> Result<SocketAddr, ValueError> {
    let usable =
        text.parse().ok().filter(|at: &SocketAddr| at.port() != 0 && !at.ip().is_unspecified());
    let advice = "write an IP address and a port, such as \"10.0.0.1:7946\"";
    usable.ok_or_else(|| ValueError::new(format!("other nodes cannot connect to {text:?}"), advice))
}
