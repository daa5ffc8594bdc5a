//! Runs whole nodes in virtual time: the manager, its tasks, the ACME client, the peer exchange, the
//! storage and the index that handshakes read. Only the clock and the network are simulated.
//!
//! In every test, the CA fails the run if a limit of Let's Encrypt is exceeded.

mod ca;
mod commands;
mod faults;
mod issuers;
mod network;
mod propagation;
mod scenarios;
mod search;
mod world;
