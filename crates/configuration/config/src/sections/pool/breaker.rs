//! `[pool.NAME.breaker]`.

use std::time::Duration;

use evenkeel_schema::prelude::*;

section! {
    /// Cuts off a target that fails or is too slow, so that it can recover, even if no other target
    /// is left: its breaker opens (state `open`). Clients then get another target or, if there is
    /// none, a 503 (`breaker-open`). After a while the breaker is `half-open`: a few requests test
    /// the target, and decide whether the breaker closes or opens again. Enabled by this table, or
    /// by `breaker = true` in the pool. It is off by default because, unlike ejection, it can cut
    /// off the last target.
    BREAKER: BreakerKeys = "pool.NAME.breaker";
    pub struct Breaker, validate;

    /// The share of failed requests within `window` at which the breaker opens; 0 disables this. A
    /// request fails if it gets a 5xx response, a status in `passive.grpc_status`, or no response.
    /// Why this default: It equals the threshold for ejection.
    pub error_percent: u8 = count(0, 100).or(50);
    /// The number of consecutive requests without a valid response at which the breaker opens; 0
    /// disables this.
    /// Why this default: It is higher than `passive.connect_errors`, so ejection comes first if
    /// there are other targets.
    pub failures_in_a_row: u16 = count(0, MAX_STREAK).or(5);
    /// HTTP: responses that begin later than this are slow. TCP: the same for connecting.
    /// Why this default: Only you know how long a response may take.
    pub slow_after: Duration = wait(seconds(0)).zero_is("no response counts as slow");
    /// The share of slow responses within `window` at which the breaker opens.
    /// Why this default: It equals the threshold for errors.
    pub slow_percent: u8 = count(1, 100).or(50);
    /// With fewer requests within `window`, shares are ignored.
    /// Why this default: Of fewer requests, half may fail by chance.
    pub min_requests: u32 = count(1, MAX_MIN_REQUESTS).or(20);
    /// The period in which requests are counted.
    /// Why this default: It equals the window for ejection.
    pub window: Duration = wait(seconds(10));
    /// How long the breaker stays open the first time; this doubles each time that the tests fail.
    /// Why this default: It lets queues drain, and is shorter than an ejection because no other
    /// target may be left.
    pub open_for: Duration = wait(seconds(10));
    /// The longest time that it stays open; at least `open_for`.
    /// Why this default: Clients are rejected for at most two minutes after a repair.
    pub max_open_for: Duration = wait(seconds(120));
    /// The maximum number of requests that test the target while the breaker is half-open.
    /// Why this default: Three of five decide, so one chance failure does not keep the breaker
    /// open.
    pub trials: u16 = count(1, MAX_STREAK).or(5);
}

impl Breaker {
    /// Whether slow responses can open it.
    pub fn uses_latency(&self) -> bool {
        !self.slow_after.is_zero()
    }

    /// Whether a response that took this long is slow.
    pub fn is_slow(&self, latency_us: u64) -> bool {
        self.uses_latency() && u128::from(latency_us) > self.slow_after.as_micros()
    }

    fn validate(&self, reader: &Reader<'_, BreakerKeys>) {
        if self.open_for > self.max_open_for {
            let key =
                if reader.has(BREAKER.open_for) { BREAKER.open_for } else { BREAKER.max_open_for };
            let advice = "make `open_for` at most `max_open_for`";
            reader.conflict(key, "`open_for` is longer than `max_open_for`", advice);
        }
        if self.error_percent == 0 && self.failures_in_a_row == 0 && !self.uses_latency() {
            let advice = "set `error_percent`, `failures_in_a_row` or `slow_after`, or write breaker = false";
            reader.conflict(BREAKER.error_percent, "nothing would ever open this breaker", advice);
        }
    }
}
