//! The protocol that a pool speaks to its targets.

use evenkeel_schema::prelude::*;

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
        /// FastCGI, with a connection for each request.
        FastCgi = "fastcgi",
    }
}

// Other code asks these methods instead of naming variants, so that the compiler lists what a new
// protocol has to decide.
impl PoolProtocol {
    /// Whether a target may get requests in HTTP/1, on connections that carry one at a time.
    pub const fn allows_http1(self) -> bool {
        match self {
            Self::Http1 | Self::Auto => true,
            Self::Http2 | Self::FastCgi => false,
        }
    }

    /// Whether a target may get requests in HTTP/2.
    pub const fn allows_http2(self) -> bool {
        match self {
            Self::Http2 | Self::Auto => true,
            Self::Http1 | Self::FastCgi => false,
        }
    }

    /// Whether a target gets a request as CGI parameters (RFC 3875). They describe the client's
    /// connection, and include the length of the body.
    pub const fn is_cgi(self) -> bool {
        match self {
            Self::FastCgi => true,
            Self::Http1 | Self::Http2 | Self::Auto => false,
        }
    }

    /// Whether the target chooses by ALPN, which needs TLS.
    pub const fn is_negotiated(self) -> bool {
        self.offered().len() > 1
    }

    /// Whether every request goes in HTTP/1.
    pub const fn requires_http1(self) -> bool {
        self.allows_http1() && !self.is_negotiated()
    }

    /// Whether every request goes in HTTP/2.
    pub const fn requires_http2(self) -> bool {
        self.allows_http2() && !self.is_negotiated()
    }

    /// The ALPN names to offer.
    pub(crate) const fn offered(self) -> &'static [&'static str] {
        match self {
            Self::Http1 | Self::FastCgi => &[],
            Self::Http2 => &["h2"],
            Self::Auto => &["h2", "http/1.1"],
        }
    }
}
