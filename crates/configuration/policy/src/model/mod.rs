//! One model of the policies of routes, so that no feature can forget one.
//!
//! Each policy describes itself once, by implementing `Policy` in its own file.
//! [`list`] gives each key of a route its policy, and does not compile if a key is missing. Sites,
//! path variants, rewrites, shadowing and contributions only loop over that list.

pub(crate) mod declared;
pub mod description;
pub(crate) mod inherit;
pub mod list;
pub mod merge;
pub mod wider_access;
