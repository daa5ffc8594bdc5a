//! `[pool.NAME.limits]`.

use std::time::Duration;

use evenkeel_schema::prelude::*;

section! {
    /// Limits on concurrency, and the queue for what exceeds them.
    LIMITS: LimitsKeys = "pool.NAME.limits", alone connections;
    pub struct PoolLimits: Default;

    /// The most concurrent connections (TCP) or requests (HTTP) over all targets. Without this key,
    /// there is no limit.
    pub connections: Option<u32> = count(1, MAX_CONNECTIONS);
    /// HTTP: adapt the concurrency limit to what the targets can handle: it rises until responses
    /// take longer than usual, and falls if they do. Requests count while they wait for a response
    /// head. `connections` is then the upper bound. Needs `pending`, since excess requests have to
    /// wait.
    /// Why this default: It needs steady traffic to learn from. Set `connections` if you know the
    /// limit.
    pub adaptive: bool = flag(false);
    /// Serve the queue in a [fair order](../guides/crawlers.md): the client that has recently used the
    /// least of the pool's time goes first. Needs `connections`, `adaptive`, or targets with
    /// `max_connections`.
    /// Why this default: The order of arrival is what other proxies use, and needs no record of clients.
    pub fair: bool = flag(false);
    /// The maximum queue length while every target is at its limit. Further requests or connections
    /// are rejected with `queue-full`.
    /// Why this default: It is a few seconds of work for a typical pool, and a longer queue only
    /// adds delay.
    pub pending: u32 = count(0, MAX_PENDING).or(1_000);
    /// The longest time in the queue (`queue-timeout`).
    /// Why this default: After a second in the queue, a 503 is better than a late response.
    pub queue_timeout: Duration = wait(seconds(1));
}
