//! `rate_limit` of listeners and routes.

use std::time::Duration;

use evenkeel_rate_limit::Quota;

use crate::policies::limit::tables::client_key::ClientKey;
use evenkeel_schema::prelude::*;
use evenkeel_schema::values::library_types::rate;

section! {
    /// Limits how many requests each client may make, counted exactly over all workers. Further
    /// ones are rejected with `rate-limited` (429), `RateLimit`, `RateLimit-Policy` and
    /// `Retry-After`, or for gRPC with `UNAVAILABLE`. Other clients are not affected. Used quota is
    /// kept across reloads, even if the limits change.
    RATE_LIMIT: RateLimitKeys = "listener.NAME.rate_limit", alone rate;
    pub struct RateLimit, read(reader, has_token: bool);

    /// What identifies a client: its address (an IPv6 /64 is one client), a claim of its token
    /// (`jwt`), such as `jwt:sub`, or the value of a header or a cookie, such as `header:x-api-key`
    /// or `cookie:session`. Clients choose headers and cookies themselves, so use them only if
    /// invalid ones are rejected elsewhere. Requests without the value are counted by address.
    /// Why this default: Clients cannot choose their address. Every IPv6 customer has at least a
    /// /64.
    pub key?: ClientKey = form("\"client-ip\", \"jwt:CLAIM\", \"header:NAME\" or \"cookie:NAME\"").or_text("client-ip");
    /// How many requests a client may make per second, minute, hour or day: `100/s`, `20/m`,
    /// `1000/h`, `5000/d`. The quota refills continuously, not all at once at the start of a
    /// period.
    rate: Text = text("a rate such as \"100/s\" or \"20/m\"", 32).required(),
        print |limit, out| out.text(RATE_LIMIT.rate, &limit.quota.rate);
    /// How many requests a client may make at once after a pause. Without this key, as many as
    /// `rate` allows in its second, minute, hour or day.
    /// Why this default: `20/m` then allows 20 requests at any moment of a minute.
    burst: Option<u32> = count(1, 1_000_000),
        print |limit, out| out.put(RATE_LIMIT.burst, &Some(limit.quota.burst).filter(|burst| *burst != limit.quota.rate.count()));
    /// A request beyond `burst` waits for its turn if that comes within this time. Without this key,
    /// it is rejected at once.
    pub max_delay: Option<Duration> = inherited_wait();
    /// Counts a client's requests on all nodes of `[cluster]` or `[sync]` together, within an
    /// [error bound](../operations/shared-state.md#rate-limits).
    /// Why this default: A limit of one node is exact.
    pub shared: bool = flag(false);

    let () = if shared {
        reader.cx.check_peers(&reader.key_position(RATE_LIMIT.shared));
    };
    let () = if matches!(key, Some(ClientKey::Claim(_))) && !has_token {
        reader.conflict(RATE_LIMIT.key, "this key needs a verified token", "add `jwt`, or use another key");
    };
    let burst = reader.get(RATE_LIMIT.burst);
    let rate = reader.required(RATE_LIMIT.rate).and_then(|item| item.read(rate));
    /// The quota of each client.
    pub quota: Quota => Quota { rate: rate?, burst: burst.unwrap_or(rate?.count()) };
}
