//! Translates the labels of containers, ours and Traefik's, into a contribution.
//!
//! Owns: the meaning of the labels, the address at which a container is reached, and the report of
//! `evenkeel import compose`.
//!
//! Does not know: the daemon, its events, or the running balancer.

pub mod containers;
mod definition;
mod labels;
mod own_labels;
mod report;
mod sleep;
#[cfg(test)]
mod tests;
mod traefik;

pub use definition::Findings;
pub use labels::translate;
pub use report::LabelReport;
pub use sleep::sleep_labels;
pub use traefik::{arguments_of, escape_name, label, objects_below, template};
