//! Probes over real sockets: what a target does, and which state that leads to.

mod changes;
mod grpc;
pub(crate) mod harness;
mod http;
mod origin;
mod passive;
mod protocols;
mod resilience;
mod tcp;
