//! What a worker tells the control plane about its requests, at each of its ticks.

use std::net::IpAddr;
use std::time::Duration;

use evenkeel_outcomes::{ByPhase, LatencyBucket, Outcome, Outcomes, Phase, Scope};
use evenkeel_types::{TargetId, WorkerId};

use crate::stats::request_record::RequestLine;

/// How far a request has come.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Progress {
    /// The request has no response yet.
    Waiting(Phase),
    /// The request has ended, or its long response has begun.
    Ended(Outcome),
}

/// How much a worker had to do during one tick.
#[derive(Debug, Clone, Copy, Default)]
pub struct WorkerLoad {
    /// The length of the tick.
    pub elapsed: Duration,
    /// The time during which the worker did not wait for events.
    pub busy: Duration,
    /// How late the tick was. A request waits about as long each time that it becomes ready.
    pub delay: Duration,
}

/// One request that stands for several.
#[derive(Debug, Clone)]
pub struct RequestSample {
    /// The route and the pool.
    pub scope: Scope,
    /// The outcome, or what the request waits for.
    pub progress: Progress,
    /// The latency, as [`Outcomes::latencies`] defines it.
    pub latency_us: u64,
    /// The phase that took longest, apart from waiting for the client.
    pub longest_phase: Phase,
    /// How many requests the sample stands for.
    pub weight: u64,
    /// Who asked for what.
    pub facts: RequestFacts,
}

/// What is kept only of sampled requests.
#[derive(Debug, Clone)]
pub struct RequestFacts {
    /// The client's address; `None` on a Unix socket.
    pub client: Option<IpAddr>,
    /// The client forwards the request for another one, but is not a trusted proxy.
    pub is_from_untrusted_proxy: bool,
    /// The target that was tried last.
    pub target: Option<TargetId>,
    /// The method and the path.
    pub line: RequestLine,
    /// The URL or the headers suggest that the server holds the request on purpose.
    pub may_be_long_poll: bool,
    /// The request is for a page, as a browser asks for it.
    pub is_for_page: bool,
    /// A page of the same host has led to the request.
    pub is_from_own_page: bool,
    /// Set if the response was a redirect.
    pub redirect: Option<Redirect>,
}

/// A redirect, with hashes in place of its URLs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Redirect {
    /// The URL that the client asked for.
    pub from: u32,
    /// The URL that the client was sent to.
    pub to: u32,
}

impl RequestFacts {
    /// The facts of a client without an HTTP request.
    pub fn of_client(client: Option<IpAddr>) -> Self {
        Self {
            client,
            is_from_untrusted_proxy: false,
            target: None,
            line: RequestLine::of(b""),
            may_be_long_poll: false,
            is_for_page: false,
            is_from_own_page: false,
            redirect: None,
        }
    }
}

impl WorkerLoad {
    /// Returns true if the worker was busy for nine tenths of the time.
    pub fn is_saturated(&self) -> bool {
        self.busy > self.elapsed * 9 / 10
    }
}

#[derive(Debug)]
pub(crate) struct WorkerReport {
    pub(crate) worker: WorkerId,
    /// The uptime at the tick.
    pub(crate) at: Duration,
    pub(crate) load: WorkerLoad,
    pub(crate) groups: Vec<RequestGroup>,
    pub(crate) samples: Vec<RequestSample>,
}

/// Requests of one scope with the same outcome and about the same latency.
#[derive(Debug)]
pub(crate) struct RequestGroup {
    pub(crate) scope: Scope,
    pub(crate) is_of_site: bool,
    /// The client of one of the requests.
    pub(crate) client: Option<IpAddr>,
    /// The generation of the snapshot that the requests began with.
    pub(crate) generation: u64,
    pub(crate) progress: Progress,
    /// `None` for datagrams and for connections without a request.
    pub(crate) latency: Option<LatencyBucket>,
    pub(crate) count: u64,
    pub(crate) time_us: ByPhase,
}

impl RequestGroup {
    pub(super) fn add_to(&self, record: &mut Outcomes) {
        match self.progress {
            Progress::Ended(outcome) => record.ended.add(outcome, self.count),
            Progress::Waiting(phase) => record.waiting[phase] += self.count,
        }

        if let Some(latency) = self.latency
            && self.progress != Progress::Waiting(Phase::Client)
        {
            record.latencies.add(latency, self.count);
        }
        record.time_us.add(&self.time_us);
    }

    /// A saturated worker notices responses late. That time is the worker's, and not the target's.
    pub(super) fn charge_delay_to_worker(&mut self, delay: Duration) {
        let delay_us = self.count.saturating_mul(delay.as_micros() as u64);
        let moved_us = delay_us.min(self.time_us[Phase::Target]);

        self.time_us[Phase::Target] -= moved_us;
        self.time_us[Phase::Worker] += moved_us;
    }
}
