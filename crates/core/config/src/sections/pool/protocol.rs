//! The protocol that a pool speaks to its targets.

use crate::schema::prelude::*;

keyword_enum! {
    /// The protocol for the targets of an HTTP listener.
    #[derive(Hash)]
    pub enum PoolProtocol {
        /// HTTP/1.1.
        Http1 = "http1",
        /// HTTP/2, with TLS or without.
        Http2 = "http2",
        /// The target chooses, by ALPN.
        Auto = "auto",
    }
}

impl PoolProtocol {
    /// The ALPN names to offer.
    pub(crate) const fn offered(self) -> &'static [&'static str] {
        match self {
            Self::Http1 => &[],
            Self::Http2 => &["h2"],
            Self::Auto => &["h2", "http/1.1"],
        }
    }
}
