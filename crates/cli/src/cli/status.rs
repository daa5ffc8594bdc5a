//! The arguments of `evenkeel status`.

use clap::{Args, ValueEnum};
use evenkeel_types::{NodeName, PoolName};

use super::values;

#[derive(Debug, Clone, Args)]
pub(crate) struct Status {
    /// What to list: pools, targets, errors, events, slow, listeners, routes, certificates,
    /// clients, connections, bans, nodes, agents, endpoints, links or vrrp [default: an overview]
    #[arg(hide_possible_values = true)]
    pub(crate) view: Option<StatusView>,
    /// Print JSON for programs, with exact numbers
    #[arg(long)]
    pub(crate) json: bool,
    /// Refresh every second, until Ctrl-C
    #[arg(long)]
    pub(crate) watch: bool,
    /// Print the problems as a Nagios plugin, and exit with 0 (OK), 1 (warning), 2 (critical) or 3
    /// (unknown)
    #[arg(long, conflicts_with_all = ["view", "json", "watch", "states", "pool"])]
    pub(crate) nagios: bool,
    /// Only targets or nodes in these states, separated by commas
    #[arg(long = "status", value_name = "WORD", value_parser = values::StateFilterParser, value_delimiter = ',', hide_possible_values = true)]
    pub(crate) states: Vec<String>,
    /// Query this node of the cluster, through the one at --api
    #[arg(long, value_name = "NAME", value_parser = NodeName::new)]
    pub(crate) node: Option<NodeName>,
    /// Only this pool
    #[arg(long, value_name = "NAME", value_parser = PoolName::parse_pool_or_endpoint)]
    pub(crate) pool: Option<PoolName>,
}

/// What `status` lists.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum StatusView {
    /// Pools
    Pools,
    /// Targets of all pools
    Targets,
    /// What has failed or was rejected: counts by reason, targets, and the last requests
    Errors,
    /// Recent changes of targets, nodes and the configuration, the newest last
    Events,
    /// The slowest and the last failed requests, and where their time went
    Slow,
    /// Listeners
    Listeners,
    /// Requests, statuses and latencies of the routes of HTTP listeners
    Routes,
    /// Certificates of listeners, and when they expire
    Certificates,
    /// Clients that pools with affinity remember
    Clients,
    /// Open client connections
    Connections,
    /// Addresses and networks that are banned
    Bans,
    /// Nodes of the cluster
    Nodes,
    /// Agents, on all nodes
    Agents,
    /// The names under which agents serve
    Endpoints,
    /// Connections to other nodes that carry requests
    Links,
    /// Virtual routers, and whether this machine has their addresses
    Vrrp,
}
