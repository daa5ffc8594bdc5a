//! Tools for configuration files.
//!
//! Owns: writing runtime changes back to a file's text without losing comments ([`edit`]), dividing
//! files for a fleet ([`split_for_fleet`]), the
//! JSON schema ([`json_schema`]) and the manual's page of keys ([`reference_markdown`]).
//!
//! Does not know: files, or whether a configuration is valid. The keys are declared in
//! `evenkeel-config`.

pub mod edit;
mod fleet_split;
mod json_schema;
mod reference;

pub use fleet_split::{FleetSplit, split_for_fleet};
pub use json_schema::json_schema;
pub use reference::reference_markdown;
