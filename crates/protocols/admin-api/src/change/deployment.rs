//! Deployments, and pausing a pool.

use serde::{Deserialize, Serialize};

use super::non_null;
use crate::keywords::keyword_enum;

/// The body of `POST pools/{pool}/deployment`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct NewDeployment {
    /// The addresses that replace all targets of the pool.
    pub targets: Vec<String>,
    /// How long the new targets may take to become healthy; 30,000 by default.
    #[serde(default, deserialize_with = "non_null", skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub timeout_ms: Option<u32>,
    /// A path that must respond with 2xx or 3xx, in addition to the pool's own probes.
    #[serde(default, deserialize_with = "non_null", skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub health: Option<String>,
    /// Compare the new targets with the old targets before the switch.
    #[serde(default, deserialize_with = "non_null", skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub canary: Option<NewCanary>,
    /// Stop in the states `ready` and `passed` until a `PATCH` says to proceed. Without any `PATCH`
    /// for 15 seconds, the deployment is cancelled.
    #[serde(default)]
    pub hold: bool,
}

/// How new targets are compared with the old ones.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct NewCanary {
    /// The percentage of new clients that the new targets get, from 1 to 50.
    pub percent: u8,
    /// How long the new targets must do as well as the old ones.
    pub duration_ms: u32,
    /// With fewer requests in that time, the new targets are rolled back; 100 by default.
    #[serde(default, deserialize_with = "non_null", skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub min_requests: Option<u32>,
    /// Whether the new targets may redirect most requests to one page.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub allow_redirects: bool,
    /// How long after a rollback their remaining connections are closed; 30,000 by default.
    #[serde(default, deserialize_with = "non_null", skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub drain_timeout_ms: Option<u32>,
}

/// The body of `PATCH pools/{pool}/deployment`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct EditDeployment {
    /// The deployment's `id`.
    pub id: String,
    /// The state in which it no longer stops: `ready` or `passed`. In a fleet, `draining` closes the
    /// remaining connections of the old targets on all nodes.
    #[serde(default, deserialize_with = "non_null", skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub proceed: Option<DeploymentState>,
}

keyword_enum! {
    /// How far a deployment is.
    DeploymentState {
        /// The new targets are not healthy yet.
        Waiting "waiting",
        /// They are healthy, and `hold` keeps traffic from them.
        Ready "ready",
        /// They get a share of the traffic.
        Canary "canary",
        /// They did as well as the old ones, and `hold` delays the switch.
        Passed "passed",
        /// They get all new work, and the old ones finish theirs.
        Draining "draining",
        /// The old targets may be stopped.
        Done "done",
        /// It did not switch, and the old targets get all new work.
        Failed "failed",
    }
}

impl DeploymentState {
    /// Whether it has neither switched nor failed yet.
    pub fn is_in_progress(self) -> bool {
        !matches!(self, Self::Draining | Self::Done | Self::Failed)
    }
}

/// The latest deployment of a pool.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Deployment {
    /// Distinguishes it from others of the pool.
    pub id: String,
    /// How far it is.
    pub state: DeploymentState,
    /// The named reason for its result; null while it is in progress.
    pub reason: Option<String>,
    /// Its progress or result, for display.
    pub message: String,
    /// The new targets.
    pub targets: Vec<String>,
    /// The targets that they replace.
    pub old_targets: Vec<String>,
    /// The last probe of each new target that is not healthy.
    pub probes: Vec<FailedProbe>,
    /// Why the pool gets no traffic at present, for display.
    pub warnings: Vec<String>,
    /// The connected nodes that still list some of the old targets, or cannot be compared. The nodes
    /// of a fleet are in `GET fleet` instead.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub other_nodes: Vec<OtherNode>,
}

/// Another node that may still use targets that a deployment has replaced.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct OtherNode {
    /// Its name; null for nodes that are not connected, or run another version.
    pub node: Option<String>,
    /// The addresses of those targets.
    pub targets: Vec<String>,
}

/// A probe that a target has failed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct FailedProbe {
    /// The target's address.
    pub target: String,
    /// What was sent and expected.
    pub probe: String,
    /// The named reason.
    pub reason: String,
    /// The beginning of its response, or what else is known.
    pub response: Vec<String>,
}

/// The body of `POST pools/{pool}/pause`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct PausePool {
    /// How long each request or connection may be held, 1 to 3,600; 30 by default.
    #[serde(default, deserialize_with = "non_null", skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub max_wait_s: Option<u16>,
}

/// The body of `POST pools/{pool}/resume`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct ResumePool {
    /// How long to wait for a healthy target first, up to 100,000; 30,000 by default.
    #[serde(default, deserialize_with = "non_null", skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub timeout_ms: Option<u32>,
}

/// A pool that has resumed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Resumed {
    /// How many requests and connections were being held.
    pub released: u32,
    /// If no target became healthy in time, the last probe of each.
    pub probes: Vec<FailedProbe>,
}
