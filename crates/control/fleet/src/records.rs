//! The values in etcd besides the document.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use evenkeel_admin_api::{
    BusyTarget, DeploymentState, FailedProbe, FleetChangeState, FleetTraffic, NewDeployment,
    Problem,
};
use evenkeel_deploy::Comparison;
use serde::{Deserialize, Serialize};

use crate::document::DeployedById;

/// A shared configuration that one node is to try. It has the lease of that node.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Proposal {
    /// Also the `id` of the document that results.
    pub(crate) id: String,
    pub(crate) node: String,
    pub(crate) lease: String,
    /// The `config_id` that it replaces.
    pub(crate) base_id: String,
    /// Empty once the trial is over.
    pub(crate) config: String,
    /// For the history.
    pub(crate) changes: Vec<String>,
    pub(crate) trial_ms: u64,
    pub(crate) state: FleetChangeState,
    /// That of the base, or of the result.
    pub(crate) revision: u64,
    pub(crate) message: String,
}

/// A deployment that all nodes are to go through. It has the lease of the node that coordinates it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Rollout {
    pub(crate) id: String,
    pub(crate) request: NewDeployment,
    /// All nodes have found the new targets healthy, so the canary may begin.
    pub(crate) is_released: bool,
}

/// What a node says about itself.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Report {
    pub(crate) release: String,
    /// The `written_ms` of the last document that it has applied or rejected.
    pub(crate) seen_ms: u64,
    pub(crate) revision: u64,
    pub(crate) rejection: Option<String>,
    pub(crate) traffic: FleetTraffic,
    /// The requests of the last minute, which release 0.5.0 does not report.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) recent_requests: Option<u64>,
    pub(crate) busy: Vec<BusyTarget>,
    /// By pool.
    pub(crate) rollouts: BTreeMap<String, RolloutProgress>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) problems: Vec<Problem>,
    /// Where the node accepts the peer channel.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) peer_address: Option<SocketAddr>,
}

/// How far one node is in a [`Rollout`].
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct RolloutProgress {
    pub(crate) id: String,
    pub(crate) state: DeploymentState,
    pub(crate) reason: Option<String>,
    pub(crate) message: String,
    pub(crate) probes: Vec<FailedProbe>,
    pub(crate) canary_requests: u64,
    /// Release 0.5.0 reports only `canary_requests`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) canary: Option<Comparison>,
}

/// A shared configuration as it was when it was replaced.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct EarlierConfig {
    pub(crate) config_id: String,
    pub(crate) config: String,
    pub(crate) deployments: DeployedById,
    pub(crate) until_ms: u64,
    pub(crate) changes: Vec<String>,
}

/// A node that has stopped gracefully. If it starts again without reaching etcd, it serves its copy.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct StoppedNode {
    /// The addresses of the targets in that copy.
    pub(crate) targets: BTreeSet<String>,
}
