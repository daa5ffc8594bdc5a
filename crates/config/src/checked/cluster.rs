//! `[cluster]`.

use std::net::SocketAddr;
use std::time::Duration;

use evenkeel_base::{BindAddr, NodeName, TargetAddr};
use evenkeel_pki::{Certificate, ClusterKeys};

use super::{CertificateFiles, Sample, SecretFrom};

/// This process as a node of a cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Cluster {
    /// How nodes know each other.
    pub keys: ClusterKeys,
    /// What that was made from.
    pub keys_from: KeysFrom,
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
    /// Where this node is.
    pub zone: Option<String>,
    /// Prefer agents of this node, then of its zone.
    pub prefer_near: bool,
    /// Its share of the agents, relative to other nodes.
    pub weight: u16,
    /// Above this usage of a resource, it is overloaded.
    pub overload: Sample,
    /// What its tunnels can carry, in megabits per second.
    pub bandwidth_mbit: Option<u32>,
    /// `None`: it neither gives nor takes tunnels to even out loads.
    pub rebalance: Option<Rebalance>,
}

/// The source of a cluster's keys.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum KeysFrom {
    /// `key` and `other_key`.
    Secrets(SecretFrom, Option<SecretFrom>),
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
    /// Moves begin beyond this deviation from a node's share.
    pub start: Sample,
    /// They end within this one, which is smaller.
    pub stop: Sample,
    /// Per second, of an average node's tunnels.
    pub shed_rate: Sample,
    /// The highest multiple of `shed_rate`.
    pub burst: u8,
    /// A node keeps at least so many.
    pub min_tunnels: u32,
    /// How long a new node has no share.
    pub warm_up: Duration,
}
