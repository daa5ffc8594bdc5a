//! HTTP/1 message handling: framing, headers, interim responses, pipelining and upgrades.

pub(crate) mod behind_proxies;
mod delayed_ack;
pub(crate) mod edge_cases;
pub(crate) mod expect_continue;
pub(crate) mod forwarded;
pub(crate) mod framing;
pub(crate) mod pipelining;
pub(crate) mod truncated_responses;
pub(crate) mod upgrade;
mod urls;
