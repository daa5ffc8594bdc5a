//! `[cluster]`.

use std::time::Duration;

use crate::keys::table_macro::table;
use crate::keys::value_spec::*;
use crate::keys::{Secret, ValueKind};
use crate::limits::{DEFAULT_MIN_TUNNELS, MAX_ENTRIES, MAX_PATH_BYTES};

table! {
    /// Makes this process a node of a cluster: every node serves the endpoints of all agents,
    /// wherever they are connected. Adding or removing this table takes effect only after a
    /// restart.
    CLUSTER: Cluster = "cluster";

    /// The secret that all nodes share: at least 32 random characters. It grants access to every
    /// agent and to requests. Required unless `tls` is set.
    key: SubTable<Secret> = one();
    /// A further secret that other nodes may use, while `key` is being replaced.
    other_key: SubTable<Secret> = one();
    /// Seed nodes of the cluster; the others are discovered through them. A name may have several
    /// addresses, and is resolved repeatedly. The default port is that of `bind`.
    join: List = one_or_list(&ValueKind::CustomSyntax { what: "an address such as \"10.0.0.1\" or \"nodes.example.com:7946\"" }, MAX_ENTRIES);
    /// Do not become ready without another node, and exit if none is found within a minute after
    /// the start.
    /// Why this default: The first node has no other to join, and a single node can serve its own
    /// agents.
    require_join: bool = flag(false).needs_restart();
    /// The name of this node, unique in the cluster. Without this key, the host name.
    node: Text = text("a name such as \"lb1\"", 64).needs_restart();
    /// Where other nodes connect, by TCP.
    /// Why this default: It is the usual gossip port, which firewalls often allow already.
    bind: CustomSyntax = form("an address such as \":7946\"").or_text(":7946").needs_restart();
    /// The IP address and port at which other nodes reach this one. Without this key, those of
    /// `bind`; if that has no IP address, the one that this machine uses towards `join` or its
    /// default route.
    advertise: CustomSyntax = form("an address such as \"10.0.0.1:7946\"").needs_restart();
    /// The address at which agents reach this specific node. Without this key, that of the listener
    /// with `protocol = "tunnel"`.
    advertise_agents: CustomSyntax = form("an address such as \"lb1.example.com:8001\"");
    /// The zone of this node, such as a data centre.
    zone: Text = text("a name such as \"eu-1\"", 64);
    /// Prefer agents that are connected to this node, and then those in its zone, unless they are
    /// busy. Without it, all agents of an endpoint are equal, and algorithms that hash choose the
    /// same one on every node.
    /// Why this default: A hop through another node costs CPU time and latency, and traffic between
    /// zones often costs money.
    prefer_near: bool = flag(true);
    /// This node's share of the agents, relative to other nodes.
    /// Why this default: Nodes are usually alike.
    weight: u16 = count(1, 1000).or(1);
    /// Above this usage of CPU, memory or `bandwidth`, the node is overloaded, and its share
    /// shrinks. With "100%", it never is.
    /// Why this default: Queues grow quickly beyond it, and moving tunnels needs spare capacity.
    overload: CustomSyntax = form("a percentage such as \"80%\"").or_text("80%");
    /// How many megabits per second the tunnels of this node can carry, in both directions
    /// together. Without this key, the network does not count towards `overload`.
    bandwidth: Option<u32> = count(1, 10_000_000);
    tls: SubTable<ClusterTls> = one();
    rebalance: SwitchTable<Rebalance> = switch(true);
}

table! {
    /// Moves tunnels of agents from nodes that have more than their share to nodes that have less.
    /// It is on by default because tunnels last for weeks, so new nodes would stay empty.
    REBALANCE: Rebalance = "cluster.rebalance";

    /// Start rebalancing when a node is this far above or below its share.
    /// Why this default: Smaller differences are random and harmless.
    start: CustomSyntax = form("a percentage such as \"20%\"").or_text("20%");
    /// Stop when the node is this close to its share. Must be less than `start`.
    /// Why this default: It is far enough from `start` that nodes with slightly different views do
    /// not pass tunnels back and forth.
    stop: CustomSyntax = form("a percentage such as \"5%\"").or_text("5%");
    /// How many tunnels a node sheds per second, as a share of an average node's tunnels; at least
    /// one.
    /// Why this default: Each move costs a handshake, and so few go unnoticed.
    shed_rate: CustomSyntax = form("a percentage such as \"0.5%\"").or_text("0.5%");
    /// A node far above its share sheds tunnels up to this many times as fast.
    /// Why this default: It roughly halves the time to even out a cluster that has doubled in size.
    burst: u8 = count(1, 100).or(8);
    /// A node with no more tunnels than this sheds none, except as `even_out` allows.
    /// Why this default: So few tunnels are no reason to make a Piko agent reconnect.
    min_tunnels: u32 = count(0, 1_000_000).or(DEFAULT_MIN_TUNNELS as u64);
    /// Move Evenkeel agents regardless of `min_tunnels`, so that small clusters even out too. Their
    /// moves interrupt nothing. Without this key, that is done if `min_tunnels` has its default.
    even_out: bool = inherited_flag();
    /// A node gets its share only after it has run for this time, so that one in a crash loop
    /// attracts no agents.
    /// Why this default: A node that crashes at startup has usually done so by then.
    warm_up: Duration = time(Duration::ZERO, seconds(3600), seconds(30));
}

table! {
    /// Nodes authenticate each other with certificates (mutual TLS) instead of `cluster.key`. A
    /// reload reads the files again.
    CLUSTER_TLS: ClusterTls = "cluster.tls";

    /// Files with the authorities that issue the certificates of nodes.
    ca: List = one_or_list(&ValueKind::CustomSyntax { what: "a file with certificates" }, MAX_ENTRIES).required();
    /// A name that all node certificates have, and that no other certificate from these authorities
    /// has.
    server_name: Text = text("a name such as \"nodes.example.com\"", 253).required();
    /// The file with the certificate of this node, which must be valid for server authentication.
    certificate: Text = text("a file name", MAX_PATH_BYTES).required();
    /// The file with its private key, if that is not in the same one.
    key: Text = text("a file name", MAX_PATH_BYTES);
}
