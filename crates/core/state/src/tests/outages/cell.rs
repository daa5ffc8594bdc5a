//! One cell of the grid: a real registry and selector, in virtual time, with targets that fail on cue.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use evenkeel_config::Config;
use evenkeel_health::Outcome;
use evenkeel_http1::{GrpcStatus, Head};
use evenkeel_telemetry::access_log::LogBatch;
use evenkeel_types::{ClientAddr, PoolName, Reason, SplitMix64, TargetId, WorkerId};
use tokio::sync::mpsc::Receiver;

use crate::clock::VIRTUAL_UPTIME;
use crate::{
    AttemptClient, AttemptFailure, AttemptResult, Lease, PoolRef, Registry, RetryDecision,
    SendState, TargetReport, TargetSelector, TargetStatus, Worker,
};

const HEALTHY_REQUESTS: u64 = 20;
const FAULTY_REQUESTS: u64 = 100;
/// A broken page or a bad client has so many requests in a row, and then pauses for as long.
const BURST: u64 = 25;
/// As in the control plane.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(250);

const MONITOR: u64 = 100;
const BAD_CLIENT: u64 = 101;
const BROKEN_PAGE: &str = "/report";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Fault {
    Target,
    TwoTargets,
    Page,
    Client,
}

/// What a request is, and how it fails.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Failure {
    /// A GET or a POST gets 500. Neither is retried.
    Status,
    ClosedGet,
    ClosedPost,
    /// A gRPC call ends with an error in its trailers.
    Call,
}

#[derive(Debug, Clone, Copy)]
pub(super) enum Pages {
    One,
    Two,
    Many,
    /// One path with many queries.
    Queries,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Traffic {
    pub(super) clients: u64,
    pub(super) pages: Pages,
    pub(super) pause: Duration,
    /// Another address has once asked for another URL.
    pub(super) has_monitor: bool,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Harm {
    /// The requests that have failed for their clients, apart from those of a broken page or a bad client.
    pub(super) lost: u64,
    pub(super) has_ejected_healthy_target: bool,
    /// The requests for other pages, or of other clients, that a standby has served in place of a healthy target.
    pub(super) displaced: u64,
    /// The requests whose first attempt has gone to the emergency target, although another one was available.
    pub(super) served_by_emergency: u64,
}

pub(super) struct Cell {
    fault: Fault,
    failure: Failure,
    registry: Registry,
    worker: Worker,
    reports: Receiver<TargetReport>,
    pool_name: PoolName,
    broken: Vec<TargetId>,
    is_faulty: bool,
    /// The responses and the failures of each target at the last sample.
    sampled: HashMap<TargetId, (u64, u64)>,
    harm: Harm,
}

impl Cell {
    pub(super) fn new(config: Config, fault: Fault, failure: Failure) -> Self {
        VIRTUAL_UPTIME.set(Some(Duration::from_secs(1)));
        let registry = Registry::new(1, config, 1);

        Self {
            fault,
            failure,
            worker: Worker::new(WorkerId(0), &registry, 1, LogBatch::new(None)),
            reports: registry.health().take_reports().unwrap(),
            registry,
            pool_name: PoolName::new("app").unwrap(),
            broken: Vec::new(),
            is_faulty: false,
            sampled: HashMap::new(),
            harm: Harm::default(),
        }
    }

    pub(super) fn run(mut self, traffic: Traffic) -> Harm {
        let mut random = SplitMix64::new(7);
        if traffic.has_monitor {
            self.request(MONITOR, "/version");
        }

        let mut next_sample = crate::uptime();
        for number in 0..HEALTHY_REQUESTS + FAULTY_REQUESTS {
            if number == HEALTHY_REQUESTS {
                self.begin_fault();
            }

            let client = random.below(traffic.clients);
            let url = match traffic.pages {
                Pages::One => "/hook".to_owned(),
                Pages::Two => format!("/page/{}", number % 2),
                Pages::Many => format!("/orders/{number}"),
                Pages::Queries => format!("/index.php?id={number}"),
            };

            // The page and the client have worked before.
            let is_cause = match number.checked_sub(HEALTHY_REQUESTS) {
                Some(since) => (since / BURST).is_multiple_of(2),
                None => number % 7 == 3,
            };
            match self.fault {
                Fault::Page if is_cause => self.request(client, BROKEN_PAGE),
                Fault::Client if is_cause => self.request(BAD_CLIENT, &url),
                _ => self.request(client, &url),
            }

            let then = crate::uptime() + traffic.pause;
            if next_sample <= then {
                VIRTUAL_UPTIME.set(Some(next_sample.max(crate::uptime())));
                self.sample();
                VIRTUAL_UPTIME.set(Some(then));
                self.registry.flush();
                next_sample = then + SAMPLE_INTERVAL.saturating_sub(traffic.pause);
            }
            VIRTUAL_UPTIME.set(Some(then));
        }
        self.harm
    }

    fn pool(&self) -> PoolRef {
        self.worker.pool(&self.pool_name).unwrap()
    }

    /// The targets that break are those that have served the most.
    fn begin_fault(&mut self) {
        let mut targets = self.pool().targets.clone();
        targets.sort_by_key(|target| std::cmp::Reverse(target.live.responses().0[1]));

        let count = match self.fault {
            Fault::Target => 1,
            Fault::TwoTargets => 2,
            Fault::Page | Fault::Client => 0,
        };
        self.broken = targets.iter().take(count).map(|target| target.id).collect();
        self.is_faulty = true;
    }

    fn request(&mut self, client: u64, url: &str) {
        let is_get = matches!(self.failure, Failure::Status | Failure::ClosedGet);
        let method = if is_get { "GET" } else { "POST" };
        let head = Head::from_text(format!("{method} {url} HTTP/1.1\r\nhost: a.test\r\n"));
        let is_cause = self.is_faulty && (client == BAD_CLIENT || url == BROKEN_PAGE);

        let address = SocketAddr::from(([192, 0, 2, client as u8], 1024));
        let mut selector = TargetSelector::new(self.pool(), ClientAddr::Ip(address));
        selector.set_page(&head, false);

        let mut is_retry = false;
        let is_served = loop {
            let Ok(lease) = selector.try_next(&self.worker, Instant::now()) else { break false };

            // A standby may be a static page, which has no errors.
            let is_standby = lease.target().emergency || lease.target().priority > 0;
            let fails = self.broken.contains(&lease.id()) || (is_cause && !is_standby);
            self.harm.displaced += u64::from(is_standby && !is_cause && self.broken.is_empty());
            self.harm.served_by_emergency += u64::from(lease.target().emergency && !is_retry);
            is_retry = true;

            if self.respond(&lease, &head, address, fails) {
                break !fails;
            }
            let sent = SendState { is_whole: true, is_idempotent: is_get, is_unread: false };
            let next = selector.failed(&lease, sent, AttemptFailure::Broken, Reason::BadResponse);
            if next != RetryDecision::OtherTarget {
                break false;
            }
        };
        self.harm.lost += u64::from(!is_served && !is_cause);

        while let Ok(report) = self.reports.try_recv() {
            self.registry.health().handle_report(&report);
            self.note_ejections();
        }
    }

    /// Reports an attempt as the HTTP proxy does, and returns whether it has got a response.
    fn respond(&self, lease: &Lease, head: &Head, address: SocketAddr, fails: bool) -> bool {
        let client = || AttemptClient { address: Some(address.ip()), affinity_key: None };
        let (status, grpc_status) = match (self.failure, fails) {
            (Failure::ClosedGet | Failure::ClosedPost, true) => {
                lease.report(AttemptResult::NoResponse, head, client);
                return false;
            }
            (Failure::Status, true) => (500, None),
            (Failure::Call, true) => (200, Some(GrpcStatus::Internal)),
            (Failure::Call, false) => (200, Some(GrpcStatus::Ok)),
            (_, false) => (200, None),
        };

        lease.record_response(status, 1_000);
        let begun = AttemptResult::Head { status, grpc_status: None, is_client_slow: false };
        lease.report(begun, head, client);

        let ended = AttemptResult::Complete { is_success: status < 400, grpc_status };
        lease.report(ended, head, client);
        lease.finished();
        true
    }

    /// Passes on the counters as `health-check` does.
    fn sample(&mut self) {
        let mut outcomes = Vec::new();
        for target in self.pool().targets.iter().filter(|target| !target.emergency) {
            let (by_class, missing) = target.live.responses();
            let now = (by_class.iter().sum::<u64>() + missing, by_class[4] + missing);
            let last = self.sampled.insert(target.id, now).unwrap_or_default();

            let failures_5xx = now.1.saturating_sub(last.1);
            let requests = now.0.saturating_sub(last.0).max(failures_5xx);
            if requests > 0 {
                outcomes
                    .push((target.id, target.live.outcome_of_responses(requests, failures_5xx)));
            }
            if failures_5xx > 0 && target.live.is_at_fault() {
                outcomes.push((target.id, Outcome::AtFault));
            }
            if matches!(target.status(), TargetStatus::Failing(_)) && target.live.is_avoided() {
                outcomes.push((target.id, Outcome::Avoided));
            }
        }

        outcomes.sort_by_key(|(_, one)| !matches!(one, Outcome::Responses { failures_5xx: 0, .. }));
        self.registry.health().handle("app", &outcomes);
        self.note_ejections();
    }

    fn note_ejections(&mut self) {
        self.registry.flush();
        self.harm.has_ejected_healthy_target |= self.pool().targets.iter().any(|target| {
            matches!(target.status(), TargetStatus::Ejected(_)) && !self.broken.contains(&target.id)
        });
    }
}
