//! Why a node cannot join its cluster.

use std::io;
use std::net::SocketAddr;

use evenkeel_config::BoxError;
use evenkeel_net::BindError;
use evenkeel_types::{BindAddr, NodeName, Reason};

/// Why a node has not joined. Displayed as one line: what failed, and what to do.
#[derive(Debug, thiserror::Error)]
pub enum JoinError {
    /// The cluster's port cannot be bound.
    #[error("{0}; change `bind` in [cluster]")]
    Bind(#[source] BindError),
    /// The cluster's address is a unix socket.
    #[error("{0} is not a TCP address")]
    NotTcp(BindAddr),
    /// The port is bound, but cannot accept connections.
    #[error("cannot listen on {0}: {1}")]
    Listen(SocketAddr, #[source] io::Error),
    /// There is no address to advertise.
    #[error("the address of this machine is not known; set `advertise` in [cluster]")]
    UnknownAddress,
    /// No name is configured, and the host name is not a valid one.
    #[error("the host name cannot name a node; set `node` in [cluster]")]
    InvalidHostName,
    /// The node at this address has the same name.
    #[error("the node at {0} is called {1}, too ({reason}); set `node` in [cluster]", reason = Reason::NodeNameTaken)]
    NameTaken(SocketAddr, NodeName),
    /// `require_join` is set, and no other node was found.
    #[error("no other node has responded within a minute; check `join` and `key` in [cluster]")]
    Alone,
    /// The gossip engine cannot start.
    #[error(transparent)]
    Gossip(BoxError),
    /// The process was asked to stop while it waited for other nodes.
    #[error("stopped before it had joined")]
    Stopped,
}
