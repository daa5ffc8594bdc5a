//! `[pool.NAME.passive]`.

use std::time::Duration;

use evenkeel_http1::GrpcStatus;

use evenkeel_schema::prelude::*;

section! {
    /// Ejects targets for a while if real traffic fails. Enabled unless `passive = false`; a target
    /// that always fails is still reported then (`failing`). It is on by default because a pool
    /// without probes must fail over, too.
    PASSIVE: PassiveKeys = "pool.NAME.passive";
    pub struct PassiveHealth: Default, validate;

    /// Consecutive failures (refused, timed out, or closed early) after which a target is ejected;
    /// 0: it is never ejected for them, but after three it is `failing`. A response timeout does
    /// not count if the target served other requests meanwhile, or if the other targets time out,
    /// too.
    /// Why this default: A healthy server does not refuse three connections in a row.
    pub connect_errors: u16 = count(0, MAX_STREAK).or(3);
    /// The share of 5xx responses within `window` at which a target is ejected; 0 disables this. If
    /// a UDP listener sets `answers`, a reply that does not arrive within two seconds counts like a
    /// 5xx response.
    /// Why this default: A server that fails half of its requests is broken, while a lower share
    /// may be one broken page.
    pub http_5xx_percent: u8 = count(0, 100).or(50);
    /// Consecutive 5xx responses after which a target is ejected, however few its requests are, if
    /// another target has succeeded meanwhile; 0 disables this. Without this key, 5 errors that
    /// [neither one client nor one page](balancing.md#whose-fault-a-failure-is) explains, unless the pool
    /// changes `connect_errors`, `http_5xx_percent` or `min_requests`.
    pub consecutive_5xx: Option<u16> = count(0, MAX_STREAK);
    /// A target whose responses take this many times as long as the median of the pool's targets is
    /// ejected; 0 disables this. Only the time until a response begins counts, averaged over
    /// `window`, and no target is ejected for less than 10 ms.
    /// Why this default: Targets may differ in size or workload. For identical ones, 3 to 5 finds a
    /// bad disk or an overloaded host.
    pub slow_factor: u8 = count(0, 100).or(0);
    /// gRPC calls that end with one of these statuses count as 5xx responses.
    /// Why this default: They indicate unhandled exceptions, bugs and shutdowns. Others, such as
    /// `DEADLINE_EXCEEDED`, depend on the call.
    pub grpc_status: Vec<GrpcStatus> = one_or_list(
        &ValueKind::Keyword { words: keywords::<GrpcStatus>, later: &[] }, GrpcStatus::ALL.len())
        .or_texts(&["UNKNOWN", "INTERNAL", "UNAVAILABLE"]);
    /// With fewer requests within `window`, the share of 5xx responses and the latency are ignored.
    /// Why this default: Of fewer requests, half may fail by chance.
    pub min_requests: u32 = count(1, MAX_MIN_REQUESTS).or(20);
    /// The period in which 5xx responses are counted.
    /// Why this default: It collects `min_requests` at a modest rate, and forgets old errors
    /// quickly.
    pub window: Duration = wait(seconds(10));
    /// The length of the first ejection; it doubles with each further one.
    /// Why this default: It is enough for a restart, and a wrong ejection does little harm. Envoy
    /// uses the same.
    pub eject_for: Duration = wait(seconds(30));
    /// The longest ejection; at least `eject_for`.
    /// Why this default: A repaired target returns by itself within minutes.
    pub max_eject_for: Duration = wait(seconds(300));
    /// The largest share of a pool's targets that stay ejected [while no target works](balancing.md#order-of-preference);
    /// 0: none is ever ejected. The others are used, and their state is `failing` until they have worked
    /// for a whole `window`.
    /// Why this default: If all targets fail, the cause is probably shared, and ejecting more
    /// would overload the rest.
    pub max_ejected_percent: u8 = count(0, 100).or(50);
    /// HTTP: [requests that keep failing](balancing.md#requests-that-keep-failing) at a target go to
    /// another one, even if no ejection is justified. Turn it off if a backup is only a maintenance page.
    /// Why this default: An idle backup cannot show whether a client or a page is at fault, so a broken
    /// primary would never be left.
    pub avoid_failing: bool = flag(true);
}

/// Envoy's `consecutive_5xx` has the same default.
const DEFAULT_CONSECUTIVE_5XX: u16 = 5;

impl PassiveHealth {
    /// The value of `consecutive_5xx` that is in effect. The default must not undercut a threshold
    /// that the pool has chosen.
    pub fn max_consecutive_5xx(&self) -> u16 {
        let thresholds = |of: &Self| (of.connect_errors, of.http_5xx_percent, of.min_requests);
        match self.consecutive_5xx {
            Some(configured) => configured,
            None if thresholds(self) == thresholds(&Self::default()) => DEFAULT_CONSECUTIVE_5XX,
            None => 0,
        }
    }

    fn validate(&self, reader: &Reader<'_, PassiveKeys>) {
        if self.eject_for > self.max_eject_for {
            let key = if reader.has(PASSIVE.eject_for) {
                PASSIVE.eject_for
            } else {
                PASSIVE.max_eject_for
            };
            let advice = "make `eject_for` at most `max_eject_for`";
            reader.conflict(key, "`eject_for` is longer than `max_eject_for`", advice);
        }
    }
}
