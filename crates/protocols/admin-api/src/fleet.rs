//! Fleets: their nodes, their shared configuration, and changes of it.

use serde::{Deserialize, Serialize};

use crate::change::Plan;
use crate::keywords::keyword_enum;
use crate::problem::Problem;

/// What one node knows of its place in the fleet.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct FleetStatus {
    /// The name of the fleet.
    pub name: String,
    /// The name of this node.
    pub node: String,
    /// Whether the shared configuration comes from a URL, so that nodes cannot change it.
    pub read_only: bool,
    /// The latest revision that this node has received; 0 if there is none.
    pub revision: u64,
    /// Why the store cannot be used; null if it can.
    pub store_error: Option<String>,
    /// Why this node does not serve that revision's configuration; null if it does.
    pub rejection: Option<String>,
    /// What else is wrong, such as a copy that cannot be written.
    pub warnings: Vec<String>,
}

/// The response of `GET fleet`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Fleet {
    /// The state of the node that responds.
    pub status: FleetStatus,
    /// All nodes, by name. While the store cannot be used, only the one that responds.
    pub nodes: Vec<FleetNode>,
    /// The sum of their traffic.
    pub traffic: FleetTraffic,
    /// The change that a first node is trying, if any.
    pub change: Option<FleetChange>,
}

keyword_enum! {
    /// How a node relates to the latest revision.
    FleetNodeState {
        /// It serves that revision.
        Current "current",
        /// It has not reported that revision yet.
        Behind "behind",
        /// It has rejected the configuration, and serves its last valid one.
        Rejected "rejected",
        /// It has crashed, or cannot reach the store. It may still serve an earlier revision.
        Unreachable "unreachable",
    }
}

/// A node of a fleet, as it has last reported.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct FleetNode {
    /// Its name.
    pub name: String,
    /// Its version of Evenkeel.
    pub version: String,
    /// How it relates to the latest revision.
    pub state: FleetNodeState,
    /// The last revision that it has applied completely; 0 if there is none.
    pub revision: u64,
    /// Why it has rejected the configuration.
    pub rejection: Option<String>,
    /// Its traffic in the last few seconds.
    pub traffic: FleetTraffic,
    /// Its targets that are draining, disabled or removed, and still have work; at most 1,000.
    pub busy: Vec<BusyTarget>,
    /// The worst ten problems of a running node, without their `evidence`.
    #[serde(default)]
    pub problems: Vec<Problem>,
}

/// The traffic of one node, or of all.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct FleetTraffic {
    /// Requests (HTTP), connections (TCP) and datagrams (UDP) per second.
    pub requests: u64,
    /// Those that failed or got a 5xx response, per second.
    pub errors: u64,
    /// Open client connections.
    pub connections: u64,
}

/// A target that cannot be stopped yet.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct BusyTarget {
    /// Its pool.
    pub pool: String,
    /// Its address.
    pub address: String,
    /// Whether it has HTTP requests that end by themselves.
    #[serde(default)]
    pub has_finite_requests: bool,
}

/// The response of `GET fleet/config`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct FleetConfig {
    /// The fleet's revision; 0 if it has no configuration yet.
    pub revision: u64,
    /// The shared configuration as TOML, with its comments.
    pub config: String,
}

keyword_enum! {
    /// How far a change of the shared configuration is.
    FleetChangeState {
        /// It was only checked.
        Planned "planned",
        /// Only the first node serves it.
        Trial "trial",
        /// It is stored, so all nodes get it.
        Applied "applied",
        /// No node serves it.
        Withdrawn "withdrawn",
    }
}

/// A change of the shared configuration.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct FleetChange {
    /// Identifies the change in `GET fleet/changes/{id}`.
    pub id: String,
    /// How far the change has got.
    pub state: FleetChangeState,
    /// The node that tries the change before the others.
    pub node: String,
    /// The revision that the change is based on. Once it is applied, the revision that it created.
    pub revision: u64,
    /// The progress or result, for display.
    pub message: String,
    /// What changes on the node that was asked. Only the response to the `PUT` has this.
    pub plan: Option<Plan>,
}
