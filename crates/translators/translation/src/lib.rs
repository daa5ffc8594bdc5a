//! What all translators of other systems' configurations share.
//!
//! Owns: the conditions of a translated route ([`When`]), the notes on what was not translated
//! exactly ([`Note`]), the rule for failing closed ([`fail_closed`]), and the forms of values that
//! several systems have ([`syntax`]).
//!
//! Does not know: any system's files or objects, or what becomes of the routes.
//!
//! ```text
//! nginx, HAProxy, Caddy, pen ─┐                            ┌─▶ a file
//! Ingress, Gateway API ───────┼─▶ When + keys of policies ─┤
//! labels of containers ───────┘                            └─▶ a contribution
//! ```
//!
//! Translators name keys with [`evenkeel_config::key!`], so a key that does not exist is a compile
//! error. The balancer's own reader checks every result, so a translator cannot disagree with it.

pub mod fail_closed;
mod note;
pub mod syntax;
mod when;

pub use note::{Note, Status};
pub use when::{Host, Path, Text, When};
