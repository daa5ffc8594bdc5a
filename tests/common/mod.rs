//! Helpers that both `tests/smoke` and `tests/e2e` use.

#![allow(missing_docs, clippy::panic, clippy::unwrap_used, reason = "test code")]

pub mod agents;
pub mod browser;
pub mod cli;
pub mod firewall;
pub mod guards;
pub mod http3;
pub mod manual;
pub mod process;
pub mod provider;
pub mod udp;
