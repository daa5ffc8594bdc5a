//! Replaces the targets of a pool without losing a request.
//!
//! Owns: the steps of a deployment, when new targets count as healthy, the comparison of a canary
//! with the old targets, the stored result, and resuming a paused pool once its server is back.
//!
//! Does not know: HTTP paths and rights (that is `evenkeel-admin`), how targets are selected, how
//! probes work, or other nodes. A client that deploys to several nodes uses `hold` on each, and
//! so does a fleet.

mod changed_checks;
mod checks;
mod comparison;
mod context;
mod deployer;
mod error;
mod loops;
mod readiness;
mod request;
mod rollback;
mod rollout;
mod storage;
mod warnings;

pub use changed_checks::FailingCheck;
pub use comparison::{Comparison, Traffic};
pub use context::Host;
pub use deployer::Deployer;
pub use error::DeployError;
pub use request::DEFAULT_MIN_REQUESTS;
pub use rollout::CLIENT_TIMEOUT;
pub use storage::{StorageError, deployed_of_json, deployed_to_json};
pub use warnings::of_pool as pool_warnings;
