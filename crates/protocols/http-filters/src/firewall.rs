//! The messages that are exchanged with an application firewall.

pub mod appsec;
mod body;
mod multipart;
mod verdict;

pub use body::{BodyKind, Excerpt};
pub use verdict::{InvalidResponse, Verdict};
