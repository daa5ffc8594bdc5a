//! Listeners, routes, pools and certificates from named sources outside the configuration file.
//!
//! A source describes its objects in a [`Contribution`]. [`Contributions`] checks each object with
//! the readers of the file, and merges the valid ones into a [`Config`](crate::Config). An invalid
//! object is rejected alone.

mod check;
mod files;
mod handshake;
mod listener;
mod literal;
mod merge;
mod objects;
mod outranked;
mod precedence;
mod priority;
mod rejection;
mod substitute;
mod words;

pub use handshake::{ContributedClientAuth, ContributedHandshake};
pub use listener::ContributedListener;
pub use literal::{escape_regex, escape_template, literal_value, object_name};
pub use merge::{Contributions, Merged};
pub use objects::{
    ContributedCertificate, ContributedPool, ContributedRoute, Contribution, RejectWith,
    SharedRoute,
};
pub use precedence::GuardPrecedence;
pub use rejection::Rejection;

pub use evenkeel_policy::origin::{ObjectKind, Origin};

#[cfg(test)]
mod tests;
