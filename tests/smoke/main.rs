//! The end-to-end tests of the first tier: one short test for each feature, the oracle of guards,
//! and the checks of the manual.
//!
//! They run the real binary, and need neither root nor a program beyond a Linux base system.
//! Further tests of a feature belong in its crate, or else in `tests/e2e`.

#![allow(clippy::expect_used, clippy::panic, clippy::unwrap_used, reason = "tests")]

mod access;
mod agents;
mod content;
mod fastcgi;
mod final_request;
mod manual;
mod operation;
mod private_content;
mod protocols;
mod response_rules;
mod secrets;
mod targets;
