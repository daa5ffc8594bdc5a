//! Translates Kubernetes objects into a contribution, and into the status of those objects.
//!
//! Owns: the meaning of Ingress, the annotations of ingress-nginx, Gateway API and EndpointSlices;
//! which namespace may use what; and how our status merges with that of other controllers.
//!
//! Does not know: the API server, watches, the Lease, or the running balancer.
//!
//! ```text
//! JSON ──▶ Objects ──▶ translate ──▶ Translation ──▶ contribution ──▶ balancer
//!                                         └──▶ notices, status_updates ◀── rejections ─┘
//! ```

mod certificates;
mod defaults_check;
mod endpoints;
mod gateway;
mod hosts;
mod ingress;
mod isolation;
mod kind;
mod notice;
mod objects;
mod output;
mod owners;
mod pools;
mod service_url;
mod spec;
mod status;
#[cfg(test)]
mod tests;
mod translation;

pub use defaults_check::{DefaultsError, check_default_annotations};
pub use evenkeel_translation::{Note, Status};
pub use gateway::{GATEWAY_CONTROLLER, ServiceChange};
pub use kind::{Kind, ObjectId};
pub use notice::Notice;
pub use objects::{Objects, Version};
pub use owners::{Owners, OwnersError};
pub use status::{StatusContext, StatusUpdate};
pub use translation::{Translation, translate};
