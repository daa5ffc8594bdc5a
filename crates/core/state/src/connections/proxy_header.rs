//! Information about a client from a PROXY header.

use std::fmt::{self, Display};
use std::net::SocketAddr;
use std::sync::OnceLock;
use std::time::{SystemTime, UNIX_EPOCH};

use evenkeel_types::ClientAddr;

/// The information in a trusted proxy's PROXY header, other than the client's address.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProxyHeaderInfo {
    /// The proxy.
    pub proxy: ClientAddr,
    /// The address that the client connected to.
    pub to: Option<SocketAddr>,
    /// The proxy's id for the client's connection.
    pub unique_id: Option<Vec<u8>>,
    /// The TLVs to pass on to targets.
    pub tlvs: Vec<u8>,
}

/// Our own id for a client's connection in PROXY headers, if no proxy in front has given it one. It
/// contains the connection's number in the access log.
pub fn generate_unique_id(connection: impl Display) -> impl Display {
    let prefix = unique_id_prefix(None);
    fmt::from_fn(move |f| write!(f, "{prefix:x}-{connection}"))
}

/// The first part of our own ids, which is needed because connections are counted from 1 again
/// after a restart. The first call decides: it is `inherited` from the old process of an upgrade,
/// or else the time.
pub(crate) fn unique_id_prefix(inherited: Option<u128>) -> u128 {
    static PREFIX: OnceLock<u128> = OnceLock::new();
    let now = || SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_micros();
    *PREFIX.get_or_init(|| inherited.unwrap_or_else(now))
}
