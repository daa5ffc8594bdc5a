//! What an HTTP attempt tells the record that decides whose fault a failure is.

use std::net::IpAddr;
use std::num::NonZeroU32;
use std::sync::atomic::Ordering::Relaxed;

use evenkeel_balance::{Algorithm, AttemptOutcome};
use evenkeel_health::{Failure, FailureClass, Fault, FaultPolicy, Outcome};
use evenkeel_http1::{GrpcStatus, Head};
use evenkeel_types::{Reason, TargetId};

use super::Lease;
use super::flags::Flag;
use crate::clock::uptime;
use crate::pools::hashes::{hash_bound_client, hash_client, hash_method_and_path, hash_page};
use crate::pools::pool::Observation;
use crate::pools::target::{Target, TargetStatus};
use crate::select::selection::AffinityKey;

/// A worker records this many first successes of a target, and then one in this many.
const SAMPLE_INTERVAL: u64 = 64;

/// How far an attempt has come.
#[derive(Debug, Clone, Copy)]
pub enum AttemptResult {
    /// A final response head has arrived.
    Head {
        /// Its status.
        status: u16,
        /// The status of a gRPC call that ends with its head.
        grpc_status: Option<GrpcStatus>,
        /// It came during an upload whose client has kept the target waiting.
        is_client_slow: bool,
    },
    /// A response is complete.
    Complete {
        /// Its head has shown no error of any kind.
        is_success: bool,
        /// The status in the trailers of a gRPC call.
        grpc_status: Option<GrpcStatus>,
    },
    /// The response is missing or malformed. The caller then reports the reason as a failure.
    NoResponse,
    /// The body has broken off. The caller then reports the reason as a failure.
    BrokenBody,
}

/// Who has sent a request, as far as that is known.
#[derive(Debug, Clone, Copy, Default)]
pub struct AttemptClient<'c> {
    /// Its address.
    pub address: Option<IpAddr>,
    /// What binds it to a target.
    pub affinity_key: Option<&'c AffinityKey>,
}

impl Lease {
    /// Reports a result to the pool's record. Most successes do not call `client`.
    #[inline]
    pub fn report<'c>(
        &self,
        result: AttemptResult,
        request: &Head,
        client: impl Fn() -> AttemptClient<'c>,
    ) {
        let record = &self.slot_state().live.record;

        match result {
            AttemptResult::Head { status: ..400, grpc_status: None, .. } => {
                record.refusals.end();
                record.record_good_head();
                if self.records_success() {
                    self.record_served_client(client());
                }
            }
            AttemptResult::Complete { is_success, grpc_status: None } => {
                record.record_good_body();
                if is_success && self.records_success() {
                    self.record_served_page(request);
                }
            }
            _ => self.report_other(result, request, client()),
        }
    }

    /// Reports that the body of the response has broken off.
    #[cold]
    pub fn report_broken_body(&self, request: &Head, reason: Reason) {
        self.report(AttemptResult::BrokenBody, request, AttemptClient::default);
        self.body_failed(reason);
    }

    #[inline]
    fn records_success(&self) -> bool {
        if self.pool.target_slots.len() == 1 {
            return false;
        }

        let count = self.counters().ended.read();
        count < SAMPLE_INTERVAL
            || count.is_multiple_of(SAMPLE_INTERVAL)
            || self.pool.live.faults.has_suspects()
    }

    #[inline(never)]
    fn report_other(&self, result: AttemptResult, request: &Head, client: AttemptClient<'_>) {
        let record = &self.live().record;

        match result {
            AttemptResult::Head { status, grpc_status, is_client_slow } => {
                self.record_refusal(status, request, client);

                if status >= 500 && !is_client_slow {
                    let counts = self.counts(FailureClass::Error, request, client);
                    self.counters().excused_5xx.add((!counts).into());
                } else if status < 500
                    && !self.fails_call(grpc_status, FailureClass::Error, request, client)
                {
                    record.record_good_head();
                    if status < 400 && self.records_success() {
                        self.record_served_client(client);
                        self.record_served_page(request);
                    }
                }
            }
            AttemptResult::Complete { grpc_status, .. } => {
                if !self.fails_call(grpc_status, FailureClass::FailedCall, request, client) {
                    record.record_good_body();
                    if self.records_success() {
                        self.record_served_page(request);
                    }
                }
            }
            AttemptResult::NoResponse => {
                self.excuse_unless_counted(FailureClass::NoResponse, request, client);
            }
            AttemptResult::BrokenBody => {
                self.excuse_unless_counted(FailureClass::BrokenBody, request, client);
            }
        }
    }

    fn record_refusal(&self, status: u16, request: &Head, client: AttemptClient<'_>) {
        let refusals = &self.live().record.refusals;
        if !matches!(AttemptOutcome::of_status(status, 0), AttemptOutcome::Failure) {
            return refusals.end();
        }

        refusals.extend(
            client.address.map(hash_client),
            Some(hash_method_and_path(request)),
            uptime(),
        );
        if refusals.is_refusing() {
            self.pool.live.needs_pages.store(true, Relaxed);
        }
    }

    /// Records the status of a gRPC call, and returns true if the pool treats it like a 5xx response.
    fn fails_call(
        &self,
        status: Option<GrpcStatus>,
        class: FailureClass,
        request: &Head,
        client: AttemptClient<'_>,
    ) -> bool {
        let Some(status) = status else { return false };
        let passive = self.pool.config.passive.as_ref();
        let is_failure = passive.is_some_and(|passive| passive.grpc_status.contains(&status));
        self.record_grpc_outcome(status, is_failure);

        if is_failure && self.counts(class, request, client) {
            self.counters().failed_calls.add(1);
            self.report_trial(false);
        }
        is_failure
    }

    fn excuse_unless_counted(
        &self,
        class: FailureClass,
        request: &Head,
        client: AttemptClient<'_>,
    ) {
        if !self.flags.has(Flag::ExcusesFailures) && !self.counts(class, request, client) {
            self.excuse_failures();
        }
    }

    /// Returns true if the failure counts against the target, and then counts those that were in doubt.
    fn counts(&self, class: FailureClass, request: &Head, client: AttemptClient<'_>) -> bool {
        // A lone target cannot be compared with anything.
        if self.pool.target_slots.len() == 1 {
            return true;
        }

        let live = self.live();
        let page = hash_page(request);

        // Only a substitute could rule out the client of a call that fails in its trailers.
        let can_compare = class != FailureClass::FailedCall || self.pool.avoidance().is_some();
        let client = if can_compare { self.identify(client) } else { None };
        let failure = Failure { target: self.id(), class, client, page };
        let fault = self.pool.live.faults.record_failure(
            failure,
            &live.record,
            self.fault_policy(),
            uptime(),
        );
        if live.record.has_long_streak() {
            self.pool.live.needs_pages.store(true, Relaxed);
        }
        if live.is_avoided() && !matches!(self.target().status(), TargetStatus::Failing(_)) {
            self.notify(Observation::Outcome(Outcome::Avoided));
        }

        let Fault::Target { earlier } = fault else { return false };

        self.counters().own_failures.add(earlier.into());
        match class {
            FailureClass::NoResponse => _ = live.failures_in_a_row.fetch_add(earlier, Relaxed),
            FailureClass::BrokenBody => _ = live.broken_in_a_row.fetch_add(earlier, Relaxed),
            FailureClass::Error | FailureClass::FailedCall => {}
        }
        true
    }

    fn fault_policy(&self) -> FaultPolicy {
        let config = &self.pool.config;
        let alternates =
            matches!(config.algorithm, Algorithm::RoundRobin | Algorithm::LeastConnections);
        let mut policy = FaultPolicy {
            takes_turns: alternates && config.affinity.is_none(),
            max_streak: config.passive.as_ref().and_then(|passive| passive.consecutive_5xx),
            ..FaultPolicy::default()
        };

        // An ejection goes first if the evidence for it comes in time.
        if let Some(passive) = self.pool.avoidance() {
            let errors = passive.max_consecutive_5xx();
            policy.long_error_streak = errors.saturating_add(errors / 2);
            policy.long_broken_streak = passive.connect_errors;
        }
        policy
    }

    #[cold]
    fn record_served_client(&self, client: AttemptClient<'_>) {
        if self.is_evidence()
            && let Some(client) = self.identify(client)
        {
            self.pool.live.faults.record_served_client(self.id(), client);
        }
    }

    #[cold]
    fn record_served_page(&self, request: &Head) {
        if self.is_evidence() {
            self.pool.live.faults.record_served_page(self.id(), hash_page(request));
        }
        if let Some(avoided) = self.avoided() {
            avoided.live.record.record_substitute(self.is_evidence());
        }
    }

    /// Whether a success says something about other targets. A substitute that is a standby may be a
    /// maintenance page.
    pub(super) fn is_evidence(&self) -> bool {
        self.avoided().is_none_or(|avoided| self.target().priority == avoided.priority)
    }

    /// The target to which affinity binds the client. A substitute does not take its place.
    #[inline]
    pub fn affinity_target(&self) -> TargetId {
        self.avoided().map_or_else(|| self.id(), |avoided| avoided.id)
    }

    /// The target that this one stands in for.
    #[inline]
    fn avoided(&self) -> Option<&Target> {
        let slot = self.client.as_ref()?.avoided?;
        Some(&self.pool.targets[slot.0 as usize])
    }

    fn identify(&self, client: AttemptClient<'_>) -> Option<NonZeroU32> {
        match client.affinity_key {
            // Without affinity, the key is that of `hash_by`, which need not name a client.
            Some(AffinityKey::Client(session)) if self.pool.config.affinity.is_some() => {
                Some(hash_client(*session))
            }
            Some(AffinityKey::Target(target) | AffinityKey::Outdated(target)) => {
                Some(hash_bound_client(client.address?, *target))
            }
            _ => client.address.map(hash_client),
        }
    }
}
