//! The state behind access rules: rate limits, concurrency and bandwidth limits, the keys of tokens, and logins.

pub(crate) mod bandwidth;
pub(crate) mod firewall;
pub(crate) mod jwt;
pub(crate) mod key_refresh;
pub(crate) mod limits;
pub(crate) mod login;
pub(crate) mod renewals;
pub(crate) mod sharing;
