//! The server's side of QUIC, on `quinn-proto`.
//!
//! Each worker has its own [endpoint](QuicEndpoint) and socket. The kernel steers datagrams by their
//! connection ID, so a connection stays with its worker when the client's address changes, and with
//! its process during an upgrade.

mod congestion;
mod connection;
mod credit;
mod endpoint;
mod settings;
mod sockets;
mod steering;
#[cfg(test)]
mod tests;
mod unacked;

pub use connection::{QuicConnection, QuicEvent, StreamEnd};
pub use endpoint::{QuicEndpoint, QuicIncoming};
pub use settings::{
    CertificateOverride, INITIAL_RECEIVE_WINDOW, INITIAL_SEND_WINDOW, QuicSettings,
    STREAM_RECEIVE_WINDOW, StreamWindow,
};
pub use sockets::{QuicShare, QuicSockets};
pub use unacked::UnackedBytes;
