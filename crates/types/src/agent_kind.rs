//! What an agent says that it serves.

/// The kind of traffic that an agent serves, or that a client of an agent has.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum AgentKind {
    /// The agent has not said it, and so gets all traffic.
    #[default]
    Unknown,
    /// TCP connections or HTTP requests, for one service.
    Streams,
    /// HTTP requests, which it routes to several services. It may have no route for a request.
    Routes,
    /// UDP flows.
    Datagrams,
}

impl AgentKind {
    /// The word for it in a handshake and in gossip; `None` if it is unknown.
    pub const fn word(self) -> Option<&'static str> {
        match self {
            Self::Unknown => None,
            Self::Streams => Some("streams"),
            Self::Routes => Some("routes"),
            Self::Datagrams => Some("datagrams"),
        }
    }

    /// The kind with this [`word`](Self::word). A later version may have further words.
    pub fn from_word(word: &[u8]) -> Self {
        let mut known = [Self::Streams, Self::Routes, Self::Datagrams].into_iter();
        known.find(|kind| kind.word().map(str::as_bytes) == Some(word)).unwrap_or_default()
    }
}
