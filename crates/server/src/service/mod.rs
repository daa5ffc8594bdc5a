//! The installed systemd service. Commands that speak about its configuration use its variables,
//! its folders and its rights, instead of those of the user who runs them.

mod access;
mod environment;
mod unit;

pub(crate) use access::{Access, Denial, MissingPermission};
pub use unit::Service;
pub(crate) use unit::UNIT;
