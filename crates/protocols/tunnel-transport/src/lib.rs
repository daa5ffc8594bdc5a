//! The wire format of tunnels, except for the multiplexer's frames (`evenkeel-mux`).
//!
//! Owns: the paths and headers of the handshake, commands, datagrams, and WebSocket framing. See
//! `docs/reference/agent-protocol.md`.
//!
//! Does not know: sockets, authentication, or which agents are connected.

mod command;
mod datagram;
mod datagram_control;
mod endpoint_url;
mod lock_claim;
mod port_header;
pub mod websocket;

pub use command::Command;
pub use datagram::{Datagram, FlowAddrs};
pub use datagram_control::{DatagramControl, SessionOffer};
pub use endpoint_url::EndpointUrl;
pub use lock_claim::LockClaim;
pub use port_header::PortHeader;

use evenkeel_http1::HeadLimits;

/// The path prefix before the name of the endpoint that an agent serves.
pub const AGENT_PATH: &str = "/piko/v1/upstream/";
/// The path prefix before the name of the endpoint that a client connects to.
pub const FORWARD_PATH: &str = "/_piko/v1/tcp/";
/// The `Upgrade` protocol for a raw byte stream, without WebSocket framing and masking.
pub const RAW_UPGRADE_PROTOCOL: &[u8] = b"evenkeel-tunnel/1";
/// The header with the agent's id.
pub const AGENT_HEADER: &str = "evenkeel-agent";
/// The header with the agent's name as a target.
pub const NAME_HEADER: &str = "evenkeel-name";
/// The header with the agent's weight as a target.
pub const WEIGHT_HEADER: &str = "evenkeel-weight";
/// The header with the kind of traffic that an agent serves, or that a client has.
pub const KIND_HEADER: &str = "evenkeel-traffic";
/// The header with the number of streams that an agent accepts in a tunnel, acknowledged or not.
pub const STREAMS_HEADER: &str = "evenkeel-streams";
/// The header with which an agent says that it sends with BBR.
pub const CONGESTION_HEADER: &str = "evenkeel-congestion";
/// The header with the tenant whose keys signed the token.
pub const TENANT_HEADER: &str = "x-piko-tenant-id";
/// The header in which an agent lists its features, and in which the response confirms
/// [`RENEW_FEATURE`] and [`PORTS_FEATURE`].
pub const FEATURES_HEADER: &str = "evenkeel-features";
/// The feature that lets an agent be moved between nodes.
pub const CLUSTER_FEATURE: &[u8] = b"cluster";
/// The header in which such an agent names the node that it wants, and a node responds with its own
/// name.
pub const NODE_HEADER: &str = "evenkeel-node";
/// The feature that lets an agent present a new token on an open tunnel. Also the first word of the
/// line that does so.
pub const RENEW_FEATURE: &str = "renew";
/// The feature with which both ends of a forwarded WebSocket half-close by sending an empty message.
/// Proxies such as nginx close both directions when they see a TCP FIN.
pub const HALF_CLOSE_FEATURE: &[u8] = b"half-close";
/// The feature with which an agent accepts resumable streams beside plain ones, outside a cluster.
pub const RESUME_FEATURE: &[u8] = b"resume";
/// The feature of an agent that keeps its idle tunnels open by itself, and wants few pings in them.
pub const QUIET_FEATURE: &[u8] = b"quiet";
/// The feature of an agent whose streams begin with a [`PortHeader`].
pub const PORTS_FEATURE: &[u8] = b"ports";
/// A handshake has a few lines and a token.
pub const HANDSHAKE_LIMITS: HeadLimits =
    HeadLimits { head_bytes: 16 * 1024, headers: 64, target_bytes: 1024 };

/// Whether the value of [`FEATURES_HEADER`] names this feature.
pub fn has_feature(features: Option<&[u8]>, feature: &[u8]) -> bool {
    features
        .unwrap_or_default()
        .split(|byte| *byte == b',')
        .any(|word| word.trim_ascii() == feature)
}
