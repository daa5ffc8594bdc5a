//! The client side of a tunnel listener: an agent that serves an endpoint, or a client that
//! connects to one.
//!
//! Owns: connecting, with HTTP proxy and TLS; the handshake; reconnecting; token renewal; handling
//! a node's commands; and the agent's end of streams that resume through another tunnel.
//!
//! Does not know: configuration files, pools, or what is done with a stream.

mod backoff;
mod connector;
mod fallbacks;
mod forward;
mod handshake;
mod lock;
mod pinger;
mod register;
mod remote;
mod resume_table;
mod services;
mod system;
mod token;
mod uplink;
mod url;
mod watchdog;

pub use evenkeel_tunnel_transport::EndpointUrl;
pub use forward::{dial, forward_connections, forward_datagrams};
pub use handshake::{UpgradeError, describe_dial_error};
pub use remote::{HttpProxy, RemoteEndpoint};
pub use resume_table::ResumeTable;
pub use services::{ServiceLine, ServiceLineError, ServiceProtocol};
pub use system::{resolve, system_authorities};
pub use token::AgentToken;
pub use uplink::{AgentRuntime, TunnelSupervisor};
pub use url::{InvalidUrl, TunnelUrl};
