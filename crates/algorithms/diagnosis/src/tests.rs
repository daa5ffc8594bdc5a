//! The rules and the ledger in virtual time.

mod alerts;
mod shedding;

use std::net::IpAddr;
use std::time::{Duration, UNIX_EPOCH};

use evenkeel_admin_api::{Problem, ProblemKind, Severity};
use evenkeel_outcomes::{
    ChangedParts, History, LatencyBucket, Observations, Outcome, Page, Phase, Progress, Redirect,
    Reload, RequestFacts, RequestLine, RequestSample, Scope, SiteKey, UserAgent, WorkerLoad,
};
use evenkeel_site_state::{Requests, Sites};
use evenkeel_types::{Reason, SplitMix64, TargetId};

use crate::ledger::{Ledger, Moment};
use crate::{Causes, Diagnosis, Finding, FindingKey};

#[derive(Default)]
struct World {
    history: History,
    sites: Sites,
    seen: Observations,
    diagnosis: Diagnosis,
    /// The findings about targets.
    components: Vec<Finding>,
    causes: Causes,
    ledger: Ledger,
    logged: Vec<Problem>,
    now: u64,
}

fn request(path: &str, status: u16, latency_ms: u64) -> RequestSample {
    let site = SiteKey { listener: "web".parse().unwrap(), name: Some("shop".into()) };
    let line = RequestLine::of(format!("GET {path} HTTP/1.1").as_bytes());
    RequestSample {
        scope: Scope { route: site.name.clone(), site, pool: "app".parse().ok() },
        progress: Progress::Ended(Outcome::of_status(status)),
        latency_us: latency_ms * 1_000,
        target_us: latency_ms * 1_000,
        longest_phase: Phase::Target,
        weight: 1,
        facts: RequestFacts {
            line,
            target: Some(TargetId(1)),
            ..RequestFacts::of_client(client(1))
        },
    }
}

fn client(number: u64) -> Option<IpAddr> {
    format!("10.0.2.{number}").parse().ok()
}

fn ended(status: u16, reason: Reason) -> Progress {
    Progress::Ended(Outcome { status, reason })
}

impl World {
    fn healthy() -> Self {
        let mut world = Self::default();
        world.run(30, |_| ());
        world
    }

    fn add(&mut self, request: RequestSample) {
        let scope = request.scope.clone();
        match request.progress {
            Progress::Ended(outcome) => {
                let requests = Requests {
                    scope: &scope,
                    client: request.facts.client,
                    page: Some(Page::of(b"shop", &request.facts.line)),
                    outcome,
                    count: request.weight,
                };
                self.sites.record(requests, true, self.now);

                let record = self.history.record_mut(scope, self.now);
                record.record(outcome, request.latency_us, request.weight);
                record.time_us[request.longest_phase] += request.latency_us * request.weight;
            }
            Progress::Waiting(phase) => {
                let record = self.seen.waiting.scopes.entry(scope).or_default();
                record.waiting[phase] += request.weight;
                record.latencies.add(LatencyBucket::of(request.latency_us), request.weight);
            }
        }
        self.seen.samples.push(request);
    }

    fn reload(&mut self, pool: &str) {
        let parts = ChangedParts::of_pool(pool.parse().unwrap());
        let summary = format!("pool {pool}: changed");
        self.seen.reloads.push(Reload {
            at: Duration::from_secs(self.now),
            parts,
            summary,
            is_of_content: false,
        });
    }

    fn tick(&mut self) {
        self.now += 1;
        self.history.expire(self.now);
        let mut symptoms =
            self.diagnosis.run(&self.history, std::mem::take(&mut self.seen), self.now);
        self.diagnosis.rate(&mut symptoms, &mut self.sites, self.now);

        let mut findings = self.components.clone();
        self.diagnosis.rate_ejections(&mut findings, &symptoms, &mut self.sites, self.now);
        self.causes.fold(&mut findings, &symptoms, &|one| Vec::from_iter(one.pool()), self.now);

        let now = Moment { second: self.now, time: UNIX_EPOCH + Duration::from_secs(self.now) };
        self.logged.extend(self.ledger.update(findings, now));
    }

    /// Each second has six healthy requests for `/`, and three for `/cart` that `fault` changes.
    fn run(&mut self, seconds: u64, fault: fn(&mut RequestSample)) {
        for _ in 0..seconds {
            for _ in 0..3 {
                let mut changed = request("/cart?secret", 200, 5);
                fault(&mut changed);
                self.add(changed);
                self.add(request("/", 200, 5));
                self.add(request("/", 200, 5));
            }
            self.tick();
        }
    }

    #[track_caller]
    fn only_problem(&self) -> String {
        let open = self.ledger.open();
        let [one] = &open[..] else { panic!("{open:#?}") };
        let fix = one.fix.as_ref().unwrap();
        format!("{} {}: {} {} {fix}", one.severity, one.kind, one.message, one.evidence.join(" "))
    }
}

fn slow_in(phase: Phase, request: &mut RequestSample) {
    request.latency_us = 2_000_000;
    request.longest_phase = phase;
}

#[test]
fn each_symptom_is_one_problem_with_a_fix_a_start_and_an_end() {
    type Fault = fn(&mut RequestSample);
    let incidents: [(Fault, &[&str]); 13] = [
        (
            |it| (it.progress, it.facts.target) = (ended(404, Reason::Finished), None),
            &["cache purge"],
        ),
        (
            |it| it.progress = ended(502, Reason::Finished),
            &["critical requests-failing: shop: 33 % of requests fail with the application's 502"],
        ),
        (|it| it.progress = ended(200, Reason::TargetClosedEarly), &["GET /cart.", "crashed"]),
        (|it| it.progress = ended(404, Reason::FileMissing), &["warning", "`files.root`"]),
        (|it| it.progress = ended(429, Reason::RateLimited), &["notice", "from 10.0.2.1"]),
        (
            |it| {
                it.progress = ended(429, Reason::RateLimited);
                it.facts.is_from_untrusted_proxy = true;
            },
            &["warning", "`http.trust_forwarded`"],
        ),
        (|it| slow_in(Phase::Target, it), &["has become slow", "GET /cart wait about 2.00 s"]),
        (|it| slow_in(Phase::Authentication, it), &["wait for authentication"]),
        (|it| slow_in(Phase::Disk, it), &["wait for the disk of the cache"]),
        (|it| slow_in(Phase::Queue, it), &["`max_connections`"]),
        (
            |it| (it.progress, it.latency_us) = (Progress::Waiting(Phase::Target), 9_000_000),
            &["critical", "does not respond"],
        ),
        (
            |it| {
                it.progress = ended(301, Reason::Finished);
                it.facts.redirect = Some(Redirect { from: 1, to: 1 });
            },
            &["redirect-loop", "X-Forwarded-Proto"],
        ),
        (|it| (it.facts.client, it.weight) = (client(9), 30), &["Client 10.0.2.9 sends about 94"]),
    ];

    for (fault, expected) in incidents {
        let mut world = World::healthy();
        world.run(14, fault);
        assert_eq!(world.logged.len(), 1, "{expected:?}");
        let text = world.only_problem();
        assert!(expected.iter().all(|part| text.contains(part)), "{expected:?}: {text}");
        assert!(!text.contains("secret") && !world.logged[0].message.contains("/cart"));

        world.run(20, |_| ());
        assert_eq!((world.ledger.open().len(), world.logged.len()), (0, 2), "{text}");
    }
}

#[test]
fn a_few_clients_that_wait_for_each_response_are_enough() {
    for (progress, phase, expected) in [
        (Progress::Waiting(Phase::Target), Phase::Target, "does not respond"),
        (ended(200, Reason::Finished), Phase::Target, "has become slow"),
        (ended(200, Reason::Finished), Phase::Scripts, "wait for scripts"),
        (ended(504, Reason::RequestTimeout), Phase::Target, "100 % of requests fail"),
    ] {
        let mut world = World::default();
        world.run(30, |it| it.weight = 300);
        for _ in 0..14 {
            world.add(RequestSample { progress, longest_phase: phase, ..request("/", 0, 1_000) });
            world.tick();
        }
        assert!(world.only_problem().contains(expected), "{}", world.only_problem());
    }
}

#[test]
fn an_ended_outage_keeps_its_times_and_figures_for_a_day() {
    let mut world = World::healthy();
    world.run(20, |it| it.progress = ended(503, Reason::NoTarget));
    world.run(20, |_| ());

    world.now += 23 * 3_600;
    world.tick();
    let ended = world.ledger.ended().remove(0);
    assert_eq!(ended.message, "shop: 33 % of requests fail with 503 (no-target).");
    assert_eq!(ended.since.unwrap(), "1970-01-01T00:00:30.000Z");
    assert_eq!(ended.until.unwrap(), "1970-01-01T00:00:50.000Z");

    world.now += 3_600;
    world.tick();
    assert_eq!(world.ledger.ended(), []);
}

#[test]
fn only_a_change_that_precedes_a_problem_and_touches_its_site_is_blamed() {
    let fault: fn(&mut RequestSample) = |it| it.progress = ended(500, Reason::Finished);

    for (pool, failing_before, is_blamed) in
        [("app", 0, true), ("other", 0, false), ("app", 4, false)]
    {
        let mut world = World::healthy();
        world.run(failing_before, fault);
        world.reload(pool);
        world.run(90, fault);

        let text = world.only_problem();
        assert_eq!(text.contains("`evenkeel rollback` to undo"), is_blamed, "{text}");
        assert_eq!(text.contains("pool app: changed"), is_blamed, "{text}");

        // A plain rollback would undo only this later change.
        world.reload("other");
        world.run(10, fault);
        assert_eq!(world.only_problem().contains("rollback --list"), is_blamed);
    }
}

#[test]
fn a_saturated_worker_is_a_warning_once_a_site_is_slow() {
    for (delay_ms, severity) in [(1, "notice"), (200, "warning")] {
        let mut world = World::default();
        let [elapsed, busy, delay] = [5_000, 4_900, delay_ms].map(Duration::from_millis);
        for _ in 0..10 {
            world
                .add(RequestSample { longest_phase: Phase::Worker, ..request("/", 200, delay_ms) });
            world.seen.loads = vec![WorkerLoad::default(), WorkerLoad { elapsed, busy, delay }];
            world.tick();
        }

        let expected = format!("{severity} worker-saturated: One of 2 workers is saturated.");
        assert!(world.only_problem().starts_with(&expected));
    }
}

#[test]
fn a_guard_that_begins_to_reject_many_clients_is_a_warning_and_a_retired_page_is_not() {
    for (progress, others, expected) in [
        (ended(401, Reason::TokenUntrusted), 1, "warning"),
        (ended(404, Reason::Finished), 6, "notice"),
    ] {
        let mut world = World::healthy();
        for second in 0..14 {
            let mut rejected = RequestSample { progress, weight: 2, ..request("/cart", 0, 1) };
            rejected.facts.client = client(2 + second);
            world.add(rejected);
            (0..2 * others).for_each(|_| world.add(request("/", 200, 1)));
            world.tick();
        }
        assert!(world.only_problem().starts_with(expected), "{}", world.only_problem());
    }
}

#[test]
fn a_change_after_which_a_site_has_worked_is_blamed_only_for_its_probes() {
    type Fault = fn(&mut RequestSample);
    let faults: [(Fault, bool); 2] = [
        (|it| it.progress = ended(500, Reason::Finished), false),
        (|it| it.progress = ended(503, Reason::NoTarget), true),
    ];

    for (fault, is_blamed) in faults {
        let mut world = World::healthy();
        world.reload("app");
        world.run(20, |_| ());
        world.run(14, fault);
        assert_eq!(world.only_problem().contains("rollback"), is_blamed);
    }
}

#[test]
fn requests_that_hang_and_then_time_out_are_one_ended_problem() {
    let mut world = World::healthy();
    world.run(20, |it| slow_in(Phase::Target, it));
    let since = world.ledger.open().remove(0).since;

    world.run(20, |it| it.progress = ended(504, Reason::RequestTimeout));
    world.run(20, |_| ());
    let ended: Vec<_> = world.ledger.ended().into_iter().map(|one| (one.kind, one.since)).collect();
    assert_eq!(ended, [("requests-failing".to_owned(), since)]);
}

/// One in a hundred requests fails, one in twenty is cancelled, and one in fifty takes a second.
fn ordinary_request(random: &mut SplitMix64) -> RequestSample {
    let path = ["/", "/cart", "/items/17"][random.below(3) as usize];
    let mut request = request(path, 200, 2 << random.below(7));
    request.facts.client = client(random.below(20));

    match random.below(100) {
        0 => request.progress = ended(502, Reason::TargetReset),
        1..6 => request.progress = ended(0, Reason::ClientReset),
        6..8 => request.latency_us = 1_000_000,
        8..12 => request.progress = ended(404, Reason::Finished),
        _ => {}
    }
    request
}

#[test]
fn healthy_traffic_with_scanners_long_polls_and_reloads_gives_no_problem() {
    for seed in 0..40 {
        let mut random = SplitMix64::new(seed);
        let rate = [1, 2, 5, 15][seed as usize % 4];
        let [scan_from, polls_from, reload_at] = [(); 3].map(|()| 10 + random.below(60));

        let mut world = World::default();
        while world.now < 120 {
            for _ in 0..random.below(2 * rate + 1) {
                world.add(ordinary_request(&mut random));
            }
            if (scan_from..scan_from + 15).contains(&world.now) {
                (0..20).for_each(|_| {
                    world.add(request(&format!("/{}.zip", random.below(999)), 404, 1));
                });
            }
            if let Some(age) = world.now.checked_sub(polls_from) {
                let mut poll = request("/news", 200, (age % 25 + 1) * 1_000);
                if age % 25 < 24 {
                    poll.progress = Progress::Waiting(Phase::Target);
                }
                (0..8).for_each(|_| world.add(poll.clone()));
            }
            if world.now == reload_at {
                world.reload("app");
            }
            world.tick();
        }
        assert_eq!(world.logged, [], "seed {seed}");
    }
}

#[test]
fn a_stranger_causes_at_most_a_notice_even_after_a_change() {
    for progress in [
        ended(404, Reason::Finished),
        ended(500, Reason::Finished),
        ended(301, Reason::Finished),
        ended(504, Reason::DeadlineExceeded),
        ended(429, Reason::RateLimited),
        ended(403, Reason::AddressDenied),
    ] {
        let mut world = World::healthy();
        for second in 0..60 {
            let mut own = request("/cart", 200, 5);
            own.facts.client = client(66);
            if second == 20 {
                world.reload("app");
            } else if second > 20 {
                own.progress = progress;
                own.facts.redirect = Some(Redirect { from: 1, to: 1 });
            }

            (0..12).for_each(|_| world.add(own.clone()));
            if second % 8 == 0 {
                world.add(request("/", 200, 5));
            }
            world.tick();

            for problem in world.ledger.open() {
                assert_eq!(problem.severity, Severity::Notice, "{problem:?}");
                assert!(!problem.fix.unwrap().contains("rollback"));
            }
        }
    }
}

#[test]
fn a_stranger_causes_at_most_a_notice_on_a_site_without_other_clients() {
    for (status, latency_ms) in [(500, 5), (400, 5), (404, 5), (413, 5), (200, 2_000)] {
        for served_seconds in [0, 20] {
            let mut world = World::default();
            for second in 0..60 {
                let is_served = second < served_seconds;
                let mut own =
                    if is_served { request("/", 200, 5) } else { request("/", status, latency_ms) };
                own.facts.client = "203.0.113.9".parse().ok();
                (0..3).for_each(|_| world.add(own.clone()));
                world.tick();

                let open = world.ledger.open();
                assert!(open.iter().all(|one| one.severity == Severity::Notice), "{open:?}");
            }
        }
    }
}

#[test]
fn the_outage_of_a_quiet_site_is_critical_until_a_request_succeeds() {
    for progress in [
        ended(500, Reason::Finished),
        ended(400, Reason::Finished),
        ended(403, Reason::FileForbidden),
    ] {
        let mut world = World::healthy();
        for second in 0..900 {
            if second < 300 && second % 60 == 0 {
                world.add(RequestSample { progress, ..request("/", 0, 1) });
            }
            world.tick();
            assert_eq!(world.logged.len(), usize::from(second >= 240));
        }

        let text = world.only_problem();
        assert!(text.starts_with("critical") && text.contains("shop: nobody is served"), "{text}");
        world.run(1, |_| ());
        assert_eq!(world.ledger.open(), []);
    }
}

#[test]
fn a_cured_outage_does_not_return_without_requests() {
    let mut world = World::default();
    for _ in 0..14 {
        world.add(RequestSample {
            progress: ended(502, Reason::TlsVerifyFailed),
            ..request("/", 0, 1)
        });
        world.tick();
    }
    assert!(world.only_problem().starts_with("critical"));

    world.add(request("/", 200, 1));
    for _ in 0..120 {
        world.tick();
        assert_eq!(world.ledger.open(), []);
    }
}

#[test]
fn the_expired_session_of_the_only_client_is_a_notice() {
    let mut world = World::healthy();
    for _ in 0..60 {
        world.add(request("/cart", 401, 1));
        world.tick();
    }
    assert!(world.only_problem().starts_with("notice"));
}

#[test]
fn what_an_operator_has_ordered_is_less_severe_for_five_minutes() {
    let mut world = World::default();
    let key = FindingKey::new(ProblemKind::PoolUnavailable, Some("app"));
    let finding = Finding::new(key, Severity::Critical, "Pool app is draining");
    world.components.push(Finding { is_ordered: true, ..finding });

    for second in 0..400 {
        world.tick();
        assert!(world.only_problem().starts_with(if second < 300 {
            "warning"
        } else {
            "critical"
        }));
    }
}

#[test]
fn a_slowdown_lasts_until_requests_are_fast_again() {
    let mut world = World::healthy();
    world.run(400, |it| it.latency_us = 600_000);
    assert!(world.only_problem().starts_with("warning requests-slow"));
    assert_eq!(world.logged.len(), 1);

    world.run(20, |_| ());
    assert_eq!(world.ledger.open(), []);
}

#[test]
fn a_problem_that_gets_worse_is_reported_once_more() {
    let mut world = World::healthy();
    world.run(14, |it| it.progress = ended(429, Reason::RateLimited));
    assert_eq!(world.ledger.take_worsened(), []);

    for _ in 0..15 {
        world.add(RequestSample {
            progress: ended(400, Reason::Finished),
            weight: 9,
            ..request("/", 0, 1)
        });
        world.tick();
    }
    assert_eq!(world.ledger.take_worsened()[0].severity, Severity::Critical);
    assert_eq!(world.ledger.take_worsened(), []);
}

fn world_after_deployment() -> World {
    let mut world = World::healthy();
    let at = Duration::from_secs(world.now);
    let pool = "app".parse().unwrap();
    let previous = ["10.0.0.1:80", "[::1]:80"].map(|address| address.parse().unwrap());
    world.diagnosis.changes.add_deployment(&pool, "switched", &previous, at, &world.history);
    world.run(3, |_| ());
    world
}

#[test]
fn the_advice_to_roll_back_a_deployment_has_the_whole_command() {
    let mut world = world_after_deployment();
    world.run(14, |it| it.progress = ended(500, Reason::Finished));

    let text = world.only_problem();
    assert!(text.contains("run `evenkeel deploy app 10.0.0.1:80 '[::1]:80'`."), "{text}");
}

#[test]
fn servers_that_stop_after_a_deployment_are_no_reason_to_roll_back() {
    let mut world = world_after_deployment();
    world.run(14, |it| it.progress = ended(503, Reason::ConnectRefused));

    let text = world.only_problem();
    assert!(text.contains("after a deployment") && !text.contains("roll back"), "{text}");
}

#[test]
fn an_ejection_is_a_notice_while_it_concerns_only_one_of_the_clients() {
    // Client 1 is the only one that the site has served. Without failures, retries have hidden them.
    for (failing, expected) in
        [(66..67, "notice"), (66..69, "critical"), (1..2, "critical"), (0..0, "critical")]
    {
        let mut world = World::healthy();
        for number in failing {
            let mut failed = RequestSample { weight: 3, ..request("/crash", 502, 1) };
            failed.facts.client = client(number);
            world.add(failed);
        }

        let key = FindingKey::new(ProblemKind::PoolUnavailable, Some("app"));
        let finding = Finding::new(key, Severity::Critical, "Pool app has no available target");
        world.components.push(Finding { ejecting_pool: "app".parse().ok(), ..finding });
        for _ in 0..300 {
            world.tick();
            assert!(world.only_problem().starts_with(expected), "{}", world.only_problem());
        }

        world.run(14, |it| it.progress = ended(500, Reason::Finished));
        assert!(world.only_problem().starts_with("critical"));
    }
}

/// For 20 s, one network gets a quarter of its requests served, and the others end for `reason`.
fn crawl(reason: Reason, visitor: Option<Progress>) -> World {
    let mut world = World::default();
    for second in 0..20 {
        for number in 0..20 {
            let mut crawled = request("/log/17", 200, 200);
            crawled.facts.client = format!("198.51.100.{number}").parse().ok();
            crawled.facts.user_agent = UserAgent::of(b"ExampleBot/1.0");
            if number % 4 != 0 {
                slow_in(Phase::Queue, &mut crawled);
                (crawled.progress, crawled.target_us) = (ended(503, reason), 0);
            }
            world.add(crawled);
        }

        if let Some(progress) = visitor {
            let mut visit = RequestSample { progress, ..request("/", 0, 20) };
            visit.facts.client = client(second);
            world.add(visit);
        }
        world.tick();
    }
    world
}

#[test]
fn shedding_is_a_notice_while_visitors_are_served_and_names_who_uses_the_time() {
    let served = Some(ended(200, Reason::Finished));

    for (reason, visitor, expected) in [
        (Reason::QueueShed, served, "notice requests-shed: shop: the pool is full, and sheds 71 %"),
        (Reason::Challenged, served, "notice requests-shed"),
        (Reason::QueueShed, None, "notice requests-shed"),
        (Reason::QueueTimeout, served, "requests-failing"),
    ] {
        let text = crawl(reason, visitor).only_problem();
        assert!(text.contains(expected), "{text}");

        for named in ["time: 198.51.100.0/24 (", "time: \"ExampleBot/1.0\" (", "time: GET /log/* ("]
        {
            assert!(text.contains(named), "{text}");
        }
        assert_eq!(text.contains("`limits.fair`"), reason == Reason::QueueTimeout, "{text}");
    }
}

#[test]
fn a_pool_that_sheds_everything_is_critical_despite_an_earlier_success() {
    let mut world = World::default();
    world.add(request("/", 0, 20));
    for _ in 0..40 {
        for number in 0..10 {
            let mut shed =
                RequestSample { progress: ended(503, Reason::QueueShed), ..request("/", 0, 0) };
            shed.facts.client = format!("198.51.{number}.1").parse().ok();
            world.add(shed);
        }
        world.tick();
    }

    let text = world.only_problem();
    assert!(text.starts_with("critical") && !text.contains("nothing needs to be done"), "{text}");
}

#[test]
fn shedding_does_not_hide_that_visitors_fail() {
    let open = crawl(Reason::QueueShed, Some(ended(503, Reason::QueueTimeout))).ledger.open();

    let failing = open.iter().find(|problem| problem.kind == "requests-failing").unwrap();
    assert_eq!(failing.severity, Severity::Critical);
}
