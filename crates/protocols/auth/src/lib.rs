//! Authentication: user names with passwords, and signed tokens.
//!
//! Owns: the user file, password verification, the caches of verified credentials and of external
//! authorization decisions, JSON Web Tokens and their verification keys, the messages and sessions of
//! OpenID Connect, the puzzles and passes of challenges, and the lines of secrets.
//!
//! Does not know: HTTP, files, threads or clocks. Verifying a password takes a long time on
//! purpose; the caller decides where that happens.

pub mod challenge;
mod credential_cache;
mod decision_cache;
pub mod jwt;
pub mod login;
#[cfg(test)]
mod tests;
mod users;
mod wrapped_secret;

pub use credential_cache::CredentialCache;
pub use decision_cache::DecisionCache;
pub use users::{Users, UsersFileError, hash_password};
pub use wrapped_secret::{unwrap_secret, unwrap_secrets};
