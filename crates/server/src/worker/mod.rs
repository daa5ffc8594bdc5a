//! The worker threads: their sockets, the accept path, and the watchdog that detects stalls.

pub(crate) mod accept;
pub(crate) mod agent_listeners;
mod certificate_choice;
pub(crate) mod event_loop;
pub(crate) mod heartbeat;
pub(crate) mod listen_addr;
pub(crate) mod listener;
pub(crate) mod listener_manager;
pub(crate) mod proxy_protocol;
pub(crate) mod sockets;
pub(crate) mod token_file;
pub(crate) mod udp_agents;
pub(crate) mod watchdog;
