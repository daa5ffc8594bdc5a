//! The lasting state of each site, judged by which of its clients are served.
//!
//! Owns: when a site is working, degraded or down, whether a symptom concerns more than a stranger,
//! and the records that carry the state across an upgrade.
//!
//! Does not know: paths, causes or fixes. Time is counted in whole seconds from any origin.

mod clients;
mod experience;
mod handover;
mod impairment;
mod site;
mod sites;
mod streak;
#[cfg(test)]
mod tests;
mod visits;

pub use experience::{Requests, is_intended_rejection};
pub use impairment::{Impact, Symptom};
pub use site::{SLOW_US, Site, State, Trouble};
pub use sites::Sites;
