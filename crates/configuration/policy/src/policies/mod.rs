//! The policies of routes and listeners, in one folder for each role.
//!
//! Each policy describes itself to the [model](crate::model) in a file of its own. If its value is a table,
//! the keys of that table are declared in `tables`, beside that file.

pub mod action;
pub mod edit;
pub mod guard;
pub(crate) mod inheritance;
pub mod limit;
pub mod privacy;
