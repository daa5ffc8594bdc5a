//! The tunnel server: agents connect to it, and targets are reached through their connections.
//!
//! Owns: an agent's connection from admission to its last byte (the handshake, authorization for
//! its endpoint, and draining), where each agent is connected, and the streams to agents on other
//! workers and nodes, which resume if their path fails. Also the handshake of clients that want a
//! connection to an endpoint ([`ForwardedClient`]).
//!
//! Does not know: how many streams share a connection (`evenkeel-mux`), which agent gets a request,
//! HTTP beyond the handshake, what streams carry, how nodes find each other, or when a tunnel
//! should move.
//!
//! ```text
//! agent ──WebSocket, yamux──▶ TunnelServer ──▶ publish_registrations ──▶ registry ──▶ pools
//! request for an agent ──▶ TunnelDialer ──▶ a stream on this worker, on another one through the
//!                                           WorkerRouter, or on another node through a link
//! probe of an agent ──WorkerRouter──▶ any worker ──▶ TunnelDialer
//! ```

mod admission;
mod authorize;
mod connection;
mod dial;
mod endpoint_urls;
mod handshake;
mod link;
mod local_agents;
mod old_agents;
mod outage;
mod path_finder;
mod queue_limit;
mod reauthorize;
mod registration;
mod rejection;
mod rejection_log;
mod revocation;
mod serve;
mod server;
mod token_renewal;
mod worker_router;

pub use dial::TunnelDialer;
pub use handshake::{agent_ids, is_handshake_for};
pub use old_agents::OldAgentChecker;
pub use registration::{AgentRegistry, publish_registrations};
pub use revocation::RevocationWatch;
pub use serve::{Arrival, ForwardedClient};
pub use server::TunnelServer;
pub use worker_router::{HandoffReceiver, WorkerRouter};
