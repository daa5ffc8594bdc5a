//! Ejection by the record, on seeded mixtures of clients, pages and faults.
//!
//! A target that fails all requests also changes the selection, so the grid in `evenkeel-state` has that case.

use evenkeel_types::SplitMix64;

use super::*;
use crate::{HealthPolicy, Outcome, PassivePolicy, PoolHealth};

const TARGETS: usize = 3;
const REQUESTS: u64 = 1_200;
/// The fault begins with this request.
const FIRST_FAULTY: u64 = 200;
const SAMPLE_INTERVAL: Duration = Duration::from_millis(250);
const DEFAULT_POLICY: PassivePolicy = PassivePolicy {
    connect_errors: 3,
    ejects_for_errors: true,
    http_5xx_percent: 50,
    consecutive_5xx: 5,
    slow_factor: 0,
    min_requests: 20,
    window: Duration::from_secs(10),
    eject_for: Duration::from_secs(10),
    max_eject_for: Duration::from_secs(60),
    max_ejected_percent: 50,
};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Broken {
    /// The target fails two of three requests.
    TargetPartly,
    Client,
    Page,
    /// A page that has never worked gets half of the requests.
    NewPage,
}

#[derive(Debug, Clone, Copy)]
struct Scenario {
    broken: Broken,
    clients: u64,
    pages: u64,
    has_queries: bool,
    is_sticky: bool,
    pause: Duration,
}

#[derive(Debug, Clone, Copy)]
struct Attempt {
    target: usize,
    client: NonZeroU32,
    page: Page,
    now: Duration,
}

#[derive(Default)]
struct Record(FaultRecord, [TargetRecord; TARGETS]);

impl Record {
    fn succeed(&self, Attempt { target, client, page, .. }: Attempt, is_sampled: bool) {
        self.1[target].record_good_head();
        if is_sampled || self.0.has_suspects() {
            self.0.record_served_client(TargetId(target as u32), client);
            self.0.record_served_page(TargetId(target as u32), page);
        }
    }

    /// Returns how many errors count now.
    fn fail(&self, Attempt { target, client, page, now }: Attempt, scenario: Scenario) -> u64 {
        let id = TargetId(target as u32);
        let failure =
            Failure { target: id, class: FailureClass::Error, client: Some(client), page };
        let policy = FaultPolicy { takes_turns: !scenario.is_sticky, ..FaultPolicy::default() };

        match self.0.record_failure(failure, &self.1[target], policy, now) {
            Fault::Unknown => 0,
            Fault::Target { earlier } => u64::from(earlier) + 1,
        }
    }

    fn is_at_fault(&self, target: usize) -> bool {
        self.1[target].is_at_fault()
    }
}

/// The runs in which a healthy target was ejected, and the requests that a broken target has failed.
#[derive(Debug, Default, Clone, Copy)]
struct Harm {
    wrong_ejections: u64,
    failed_requests: u64,
}

fn hash(number: u64) -> NonZeroU32 {
    NonZeroU32::new(SplitMix64::new(number).below(u32::MAX.into()) as u32).unwrap()
}

fn draw(broken: Broken, random: &mut SplitMix64) -> Scenario {
    let mut count = || [1, 2, 50][random.below(3) as usize];
    let (clients, pages) = (count(), count());

    Scenario {
        broken,
        // A fault of the only client or page cannot be told from one of all targets.
        clients: if broken == Broken::Client { clients.max(2) } else { clients },
        pages: if broken == Broken::Page { pages.max(2) } else { pages },
        has_queries: random.below(4) == 0,
        is_sticky: random.below(2) == 0,
        pause: Duration::from_millis([10, 100, 2_000][random.below(3) as usize]),
    }
}

/// The client and the page of a request. Once the fault has begun, its cause gets half of the requests.
fn request(scenario: Scenario, is_faulty: bool, random: &mut SplitMix64) -> (u64, u64) {
    let (client, page) = (random.below(scenario.clients), random.below(scenario.pages));
    let is_cause = is_faulty && random.below(2) == 0;

    match scenario.broken {
        Broken::Client if is_cause => (0, page),
        Broken::Page if is_cause => (client, 0),
        Broken::NewPage if is_cause => (client, scenario.pages),
        _ => (client, page),
    }
}

/// Runs until the first ejection.
fn run(scenario: Scenario, random: &mut SplitMix64) -> Harm {
    let passive = Some(DEFAULT_POLICY);
    let mut health = PoolHealth::new(HealthPolicy { passive, ..HealthPolicy::default() });
    (0..TARGETS).for_each(|target| health.insert(target, Duration::ZERO));

    let record = Record::default();
    let mut harm = Harm::default();
    let (mut totals, mut counts) = ([0u64; TARGETS], [(0, 0); TARGETS]);
    let mut sampled_at = Duration::ZERO;

    for number in 0..REQUESTS {
        let now = scenario.pause * number as u32;
        let is_faulty = number >= FIRST_FAULTY;
        let (client, path) = request(scenario, is_faulty, random);
        let query = if scenario.has_queries { random.below(1_000) } else { 0 };

        let target = (if scenario.is_sticky { client } else { number }) as usize % TARGETS;
        let page = Page { path: hash(path).get(), url: hash(path + (query << 32)) };
        let attempt = Attempt { target, client: hash(client), page, now };

        let fails = match scenario.broken {
            Broken::TargetPartly => random.below(3) > 0 && target == 0,
            Broken::Client => client == 0,
            Broken::Page => path == 0,
            Broken::NewPage => path == scenario.pages,
        };
        let (requests, errors) = &mut counts[target];
        if is_faulty && fails {
            let counted = record.fail(attempt, scenario);
            (*requests, *errors) = (*requests + counted, *errors + counted);
            harm.failed_requests += u64::from(scenario.broken == Broken::TargetPartly);
        } else {
            record.succeed(attempt, totals[target] < 64 || totals[target].is_multiple_of(64));
            *requests += 1;
        }
        totals[target] += 1;

        if now >= sampled_at + SAMPLE_INTERVAL {
            sampled_at = now;
            if let Some(ejected) = sample(&mut health, std::mem::take(&mut counts), &record, now) {
                harm.wrong_ejections =
                    (scenario.broken != Broken::TargetPartly || ejected != 0).into();
                break;
            }
        }
    }
    harm
}

/// Reports the counts as the control plane does, and returns a target that is then ejected.
fn sample(
    health: &mut PoolHealth<usize>,
    counts: [(u64, u64); TARGETS],
    record: &Record,
    now: Duration,
) -> Option<usize> {
    let mut active: Vec<_> = (0..TARGETS).filter(|target| counts[*target].0 > 0).collect();
    active.sort_by_key(|target| counts[*target].1 > 0);

    active.into_iter().find(|target| {
        let (requests, failures_5xx) = counts[*target];
        let fault = (failures_5xx > 0 && record.is_at_fault(*target)).then_some(Outcome::AtFault);
        let mut outcomes =
            std::iter::once(Outcome::Responses { requests, failures_5xx }).chain(fault);

        outcomes.any(|outcome| {
            let transition = health.handle(*target, outcome, now);
            transition.is_some_and(|change| matches!(change.to, crate::HealthState::Ejected { .. }))
        })
    })
}

/// The limits are the results of release 0.7.0's rules with the same seeds.
#[test]
fn neither_wrong_ejections_nor_failed_requests_rise() {
    for (broken, max_wrong_ejections, max_failed_requests) in [
        (Broken::TargetPartly, 0, 7_461),
        (Broken::Client, 37, 0),
        (Broken::Page, 4, 0),
        (Broken::NewPage, 4, 0),
    ] {
        let mut sum = Harm::default();
        for seed in 0..60 {
            let random = &mut SplitMix64::new(seed);
            let harm = run(draw(broken, random), random);

            sum.wrong_ejections += harm.wrong_ejections;
            sum.failed_requests += harm.failed_requests;
        }

        assert!(sum.wrong_ejections <= max_wrong_ejections, "{broken:?}: {sum:?}");
        assert!(sum.failed_requests <= max_failed_requests, "{broken:?}: {sum:?}");
    }
}
