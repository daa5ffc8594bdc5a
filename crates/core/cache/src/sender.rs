//! The target that has sent a stored response.

use std::net::SocketAddr;
use std::sync::Arc;

use evenkeel_types::TargetId;

/// How the target of a response was reached. The URLs and cookies in the response may name it in
/// that way, also after the target has left its pool.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Sender {
    /// `None` for a response from a disk, since an ID lasts only as long as its process.
    pub id: Option<TargetId>,
    /// The DNS names that were dialled.
    pub names: Box<[Arc<str>]>,
    /// The addresses that were dialled.
    pub addresses: Box<[SocketAddr]>,
}

impl Sender {
    /// Two lines of words: the names, and the addresses.
    pub(crate) fn encode(&self) -> String {
        let addresses: Vec<_> = self.addresses.iter().map(SocketAddr::to_string).collect();
        format!("{}\n{}", self.names.join(" "), addresses.join(" "))
    }

    pub(crate) fn decode(text: &str) -> Option<Self> {
        let (names, addresses) = text.split_once('\n')?;
        let names = names.split_whitespace().map(Arc::from).collect();
        let addresses = addresses.split_whitespace().map(|address| address.parse().ok());
        Some(Self { id: None, names, addresses: addresses.collect::<Option<_>>()? })
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        size_of::<Self>() + size_of_val(&*self.names) + size_of_val(&*self.addresses)
    }
}
