//! Whoever connects to a balancer's listener for tunnels: an agent that serves an endpoint, or a client that wants to reach one.
//!
//! Owns: the way there, with HTTP proxy and TLS; the handshake; connecting again; renewing a token; following a node's commands; and the agent's end
//! of streams that go on through another tunnel.
//!
//! Does not know: configuration files, pools, or what is done with a stream.

mod arrivals;
mod backoff;
mod forward;
mod handshake;
mod register;
mod remote;
mod token;
mod uplink;

pub use arrivals::Arrivals;
pub use forward::{dial, forward_connections, forward_datagrams};
pub use remote::{Proxy, Remote};
pub use token::Token;
pub use uplink::{Host, Uplink};
