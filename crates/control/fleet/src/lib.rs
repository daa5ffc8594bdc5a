//! Lets the nodes of a fleet share one configuration, and what operators change at run time.
//!
//! Owns: the shared document and its local copy, the client of etcd's JSON gateway, the trial of a
//! change on one node, the reports of nodes, and taking all nodes through a deployment.
//!
//! Does not know: how a configuration is loaded or applied (that is the [`Host`]), or HTTP paths and
//! rights. Consensus is etcd's task. `docs/internals/fleet.md` describes the keys.

mod copy;
mod document;
mod error;
mod etcd;
mod host;
mod node;
mod protocol;
mod records;
#[cfg(test)]
mod released;
mod store;
mod traffic;

pub use copy::{CopyError, stored_config};
pub use error::JoinError;
pub use host::{Deployments, Host};
pub use node::{Node, StartOptions, Task, deploy_rejection};

// Its tests are built with the features of the workspace, so that they share its build.
#[cfg(test)]
use evenkeel_net as _;
