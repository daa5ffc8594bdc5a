use std::net::SocketAddr;

use evenkeel_base::BindAddr;
use evenkeel_pki::TokenKey;

use super::SecretFrom;

/// `[sync]`: the machines that share their client tables.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TableSync {
    /// Where this one listens; no unix socket.
    pub bind: BindAddr,
    /// Each once; this machine may be among them.
    pub peers: Vec<SocketAddr>,
    /// Made of the secret.
    pub key: TokenKey,
    /// Where the secret is stored.
    pub secret_from: SecretFrom,
}
