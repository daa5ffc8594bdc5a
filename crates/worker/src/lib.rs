//! A worker: one thread that accepts clients, and passes them to the proxies.
//!
//! Owns: the thread and its runtime, its listening sockets, the accept path with PROXY headers and
//! TLS handshakes, the listeners that connect out as agents, and the commands that it takes.
//!
//! Does not know: how sockets are bound, how a configuration is loaded, or the protocol of an
//! upgrade. The control plane sends it a [`WorkerCommand`] for each step.
//!
//! An `async fn` is compiled in the crate that polls it. So most of the request path is compiled here,
//! and a release build optimises this crate for speed, and `server` for size.

mod accept;
mod agent_listeners;
mod certificate_choice;
mod event_loop;
mod heartbeat;
mod listen_addr;
mod listener;
mod loads;
mod memory_trim;
mod proxy_protocol;
mod sockets;
mod successor;
mod token_file;
pub mod udp_agents;

pub use agent_listeners::{AgentIdentity, remote};
pub use evenkeel_agent::RemoteEndpoint;
pub use event_loop::{
    ReplySender, SocketKind, TunnelHandles, WorkerCommand, WorkerDeps, WorkerHandles, WorkerSocket,
    start,
};
pub use heartbeat::Heartbeat;
pub use listen_addr::ListenAddr;
pub use loads::WorkerLoads;
pub use memory_trim::MemoryTrimmer;
pub use successor::Successor;
pub use token_file::{ReadTextFile, TokenFiles};

/// Users select the messages of workers with the log filter `evenkeel_server`.
const LOG_TARGET: &str = "evenkeel_server::worker";
