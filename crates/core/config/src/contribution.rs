//! Routes, pools and certificates from named sources outside the configuration file.
//!
//! A source describes its objects in a [`Contribution`]. [`Contributions`] checks each object with
//! the readers of the file, and merges the valid ones into a [`Config`](crate::Config). An invalid
//! object is rejected alone.

mod check;
mod literal;
mod merge;
mod objects;
mod rejection;

pub use literal::escape_template;
pub use merge::{Contributions, Merged};
pub use objects::{ContributedCertificate, ContributedPool, ContributedRoute, Contribution};
pub use rejection::Rejection;

pub use crate::origin::{ObjectKind, Origin};

#[cfg(test)]
mod tests;
