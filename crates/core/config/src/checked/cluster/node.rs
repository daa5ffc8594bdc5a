//! `[cluster]`.

use std::net::SocketAddr;
use std::time::Duration;

use evenkeel_tls::{Certificate, ClusterKeys};
use evenkeel_types::{BindAddr, NodeName, TargetAddr};

use crate::checked::{CertificateFiles, Percentage, SecretSource};

/// This process as a node of a cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Cluster {
    /// The keys with which nodes authenticate each other.
    pub keys: ClusterKeys,
    /// Where those keys came from.
    pub key_source: ClusterKeySource,
    /// Some other nodes, by address or name.
    pub join: Vec<TargetAddr>,
    /// Do not start alone.
    pub require_join: bool,
    /// `None`: the host name.
    pub node: Option<NodeName>,
    /// Never a unix socket.
    pub bind: BindAddr,
    /// Where other nodes reach this one; `None`: follows from `bind`.
    pub advertise: Option<SocketAddr>,
    /// Where agents reach this node; `None`: follows from their listener.
    pub advertise_agents: Option<TargetAddr>,
    /// The zone of this node, such as a data centre.
    pub zone: Option<String>,
    /// Prefer agents of this node, then of its zone.
    pub prefer_near: bool,
    /// Its share of the agents, relative to other nodes.
    pub weight: u16,
    /// Above this usage of a resource, it is overloaded.
    pub overload: Percentage,
    /// What its tunnels can carry, in megabits per second.
    pub bandwidth_mbit: Option<u32>,
    /// `None`: the node takes no part in rebalancing.
    pub rebalance: Option<Rebalance>,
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
        /// What they contain.
        certificate: Certificate,
    },
}

/// `[cluster.rebalance]`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Rebalance {
    /// Rebalancing starts when a node deviates from its share by more than this.
    pub start: Percentage,
    /// Rebalancing stops within this deviation, which is less than `start`.
    pub stop: Percentage,
    /// The share of an average node's tunnels to move per second.
    pub shed_rate: Percentage,
    /// The highest multiple of `shed_rate`.
    pub burst: u8,
    /// The minimum number of tunnels that a node keeps.
    pub min_tunnels: u32,
    /// Whether `min_tunnels` applies only to agents that cannot be directed to a node.
    pub even_out: bool,
    /// How long a new node has no share.
    pub warm_up: Duration,
}
