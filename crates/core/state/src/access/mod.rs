//! The state behind access rules: rate limits, concurrency limits and the keys of tokens.

pub(crate) mod jwt;
pub(crate) mod key_refresh;
pub(crate) mod limits;
pub(crate) mod sharing;
