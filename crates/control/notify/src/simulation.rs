//! Counts false and missed notifications in seeded traffic, from the requests to the messages.
//!
//! Each cycle has one outage. A stranger comes every 20 minutes, gets the home page, and then provokes
//! errors for up to a minute. One request in a thousand fails anyway.

mod quiet_sites;

use std::net::Ipv4Addr;
use std::ops::Range;
use std::time::{Duration, UNIX_EPOCH};

use evenkeel_admin_api::Severity;
use evenkeel_diagnosis::{Causes, Diagnosis, Ledger, Moment};
use evenkeel_outcomes::{
    History, Observations, Outcome, Page, Phase, Progress, Redirect, RequestFacts, RequestLine,
    RequestSample, Scope, SiteKey,
};
use evenkeel_site_state::{Requests, Sites};
use evenkeel_test_size::test_size;
use evenkeel_types::{Reason, SplitMix64, TargetId};

use crate::tracker::{Change, Event, Tracker};

const WEEK: Plan = Plan { cycles: 28, cycle_seconds: 6 * 3600 };
const SHORT: Plan = Plan { cycles: 4, cycle_seconds: 5400 };
/// The seconds of each cycle in which nobody is served.
const OUTAGE: Range<u64> = 1800..3000;
/// The start of an outage is sent this long after its 15th second or its fifth request at the latest.
const START_DELAY_SECONDS: u64 = 5;
/// The end is sent this long after the first success at the latest.
const END_DELAY_SECONDS: u64 = 120;

const OK: Outcome = Outcome::of_status(200);
const FAILURES: [Outcome; 4] = [
    Outcome::of_status(500),
    Outcome::of_status(400),
    Outcome { status: 403, reason: Reason::FileForbidden },
    Outcome { status: 503, reason: Reason::NoTarget },
];
const PROVOKED: [Outcome; 5] = [
    Outcome::of_status(500),
    Outcome::of_status(404),
    Outcome::of_status(400),
    Outcome { status: 403, reason: Reason::AddressDenied },
    Outcome { status: 504, reason: Reason::DeadlineExceeded },
];

#[derive(Clone, Copy)]
struct Plan {
    cycles: u64,
    cycle_seconds: u64,
}

#[derive(Debug, Clone, Copy)]
struct Visitors {
    per_minute: u64,
    /// A CDN has only one address.
    addresses: u64,
}

#[derive(Default)]
struct Node {
    history: History,
    sites: Sites,
    seen: Observations,
    diagnosis: Diagnosis,
    causes: Causes,
    ledger: Ledger,
    tracker: Tracker,
    now: u64,
}

/// What has happened in one cycle, and in which second.
#[derive(Debug, Default)]
struct Cycle {
    unserved: u64,
    due: Option<u64>,
    recovered: Option<u64>,
    start_sent: Option<u64>,
    end_sent: Option<u64>,
    false_messages: Vec<String>,
}

impl Node {
    fn add(&mut self, client: u64, outcome: Outcome, count: u64) {
        self.request(public(client), "/", outcome, count);
    }

    fn request(&mut self, client: Ipv4Addr, path: &str, outcome: Outcome, count: u64) {
        const LATENCY_US: u64 = 5_000;

        let site = SiteKey { listener: "web".parse().unwrap(), name: Some("shop".into()) };
        let scope = Scope { route: site.name.clone(), site, pool: "app".parse().ok() };
        let client = Some(client.into());
        let line = RequestLine::of(format!("GET {path} HTTP/1.1").as_bytes());
        let page = Some(Page::of(b"shop", &line));

        // Every redirect of the simulation leads to its own URL.
        let url = page.filter(|_| outcome.is_redirect()).map(|page| page.id);
        let redirect = url.map(|url| Redirect { from: url, to: url });

        let requests = Requests { scope: &scope, client, page, outcome, count };
        self.sites.record(requests, true, self.now);
        self.history.record_mut(scope.clone(), self.now).record(outcome, LATENCY_US, count);

        self.seen.samples.push(RequestSample {
            scope,
            progress: Progress::Ended(outcome),
            latency_us: LATENCY_US,
            target_us: LATENCY_US,
            longest_phase: Phase::Target,
            weight: count,
            facts: RequestFacts {
                line,
                page,
                redirect,
                exact_redirect: redirect,
                target: Some(TargetId(1)),
                ..RequestFacts::of_client(client)
            },
        });
    }

    fn add_stranger(&mut self, usual: Outcome) {
        let number = self.now / 1200;
        let second = self.now % 1200;

        if second == 300 {
            self.add(20_000 + number, usual, 1);
        } else if (301..361 - number * 7 % 60).contains(&second) {
            self.add(20_000 + number, PROVOKED[number as usize % PROVOKED.len()], 12);
        }
    }

    /// Advances by a second, and returns the content of the message that is sent.
    fn tick(&mut self) -> Vec<Change> {
        self.now += 1;
        let now = self.now;

        self.history.expire(now);
        let mut symptoms = self.diagnosis.run(&self.history, std::mem::take(&mut self.seen), now);
        self.diagnosis.rate(&mut symptoms, &mut self.sites, now);

        let mut findings = Vec::new();
        self.causes.fold(&mut findings, &symptoms, &|_| Vec::new(), now);
        self.ledger
            .update(findings, Moment { second: now, time: UNIX_EPOCH + Duration::from_secs(now) });

        self.tracker.observe(self.ledger.open(), now);

        let changes = self.tracker.poll(&[], now);
        if !changes.is_empty() {
            self.tracker.handle_delivery(&changes, now);
        }
        changes
    }
}

impl Cycle {
    fn run(node: &mut Node, seconds: u64, visitors: Visitors, random: &mut SplitMix64) -> Self {
        let failure = FAILURES[(node.now / seconds) as usize % FAILURES.len()];
        let mut cycle = Self::default();

        for second in 0..seconds {
            let usual = if OUTAGE.contains(&second) { failure } else { OK };
            if random.below(60) < visitors.per_minute {
                let count = visitors.per_minute.div_ceil(60);
                let failed = u64::from(random.below(1000) < count);
                for (outcome, count) in [(FAILURES[0], failed), (usual, count - failed)] {
                    if count > 0 {
                        node.add(random.below(visitors.addresses), outcome, count);
                        cycle.handle_requests(outcome, count, second);
                    }
                }
            }
            node.add_stranger(usual);

            for change in node.tick() {
                cycle.handle_message(&change, second);
            }
        }
        cycle
    }

    fn handle_requests(&mut self, outcome: Outcome, count: u64, second: u64) {
        if OUTAGE.contains(&second) {
            self.unserved += count;
            if self.unserved >= 5 {
                self.due.get_or_insert(second.max(OUTAGE.start + 15));
            }
        } else if second >= OUTAGE.end && outcome == OK {
            self.recovered.get_or_insert(second);
        }
    }

    /// Every message is false, except for one critical start and one end of the outage.
    fn handle_message(&mut self, Change { event, problem, .. }: &Change, second: u64) {
        let is_start = *event == Event::Begun && problem.severity == Severity::Critical;

        if is_start && OUTAGE.contains(&second) && self.start_sent.is_none() {
            self.start_sent = Some(second);
        } else if *event == Event::Ended && second >= OUTAGE.end && self.end_sent.is_none() {
            self.end_sent = Some(second);
        } else {
            self.false_messages.push(format!("{second}: {event:?} {}", problem.message));
        }
    }

    /// A late message counts as missed.
    fn missed(&self) -> usize {
        let start_by = self.due.unwrap() + START_DELAY_SECONDS;
        let end_by = self.recovered.unwrap() + END_DELAY_SECONDS;

        usize::from(self.start_sent.is_none_or(|sent| sent > start_by))
            + usize::from(self.end_sent.is_none_or(|sent| sent > end_by))
    }
}

fn public(number: u64) -> Ipv4Addr {
    Ipv4Addr::from_bits(0xC612_0000 + number as u32)
}

fn simulate(plan: Plan, visitors: Visitors) {
    let mut random = SplitMix64::new(visitors.per_minute + visitors.addresses);
    let mut node = Node::default();
    let mut cycles: Vec<_> = (0..plan.cycles)
        .map(|_| Cycle::run(&mut node, plan.cycle_seconds, visitors, &mut random))
        .collect();

    cycles.retain(|cycle| cycle.missed() > 0 || !cycle.false_messages.is_empty());
    let missed: usize = cycles.iter().map(Cycle::missed).sum();
    let false_messages: usize = cycles.iter().map(|cycle| cycle.false_messages.len()).sum();
    assert_eq!((false_messages, missed), (0, 0), "false and missed, with {visitors:?}: {cycles:?}");
}

#[test]
fn a_quiet_site_has_no_false_and_no_missed_notification() {
    simulate(test_size(SHORT, WEEK), Visitors { per_minute: 1, addresses: 10_000 });
}

/// At this rate, the rules still see the requests of an outage long after its end.
#[test]
#[ignore = "takes long"]
fn a_site_with_few_visitors_has_no_false_and_no_missed_notification() {
    simulate(test_size(SHORT, WEEK), Visitors { per_minute: 10, addresses: 10_000 });
}

#[test]
#[ignore = "takes long"]
fn busier_sites_have_no_false_and_no_missed_notification() {
    for per_minute in [600, 60_000] {
        simulate(test_size(SHORT, WEEK), Visitors { per_minute, addresses: 10_000 });
    }
}

#[test]
#[ignore = "takes long"]
fn a_site_behind_a_cdn_has_no_false_and_no_missed_notification() {
    for per_minute in [1, 600] {
        simulate(test_size(SHORT, WEEK), Visitors { per_minute, addresses: 1 });
    }
}
