//! Admission of clients and requests: connection limits, rate limits and authentication.

pub(crate) mod bans;
pub(crate) mod connection;
pub(crate) mod jwt;
pub(crate) mod key_refresh;
pub(crate) mod limits;
pub(crate) mod proxy_header;
pub(crate) mod sharing;
