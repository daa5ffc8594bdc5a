//! One row for each outage, and the availability.

use super::*;
use crate::heartbeat::Phase;

/// The kind, the start and the end of each, in seconds since the test began.
fn rows(problems: &[Problem]) -> Vec<(&str, u64, Option<u64>)> {
    let second =
        |text: &String| (0..9_000).find(|s| time_text(START_MS + s * 1_000) == *text).unwrap();
    let times =
        |one: &Problem| (second(one.since.as_ref().unwrap()), one.until.as_ref().map(second));
    problems.iter().map(|one| (one.kind.as_str(), times(one).0, times(one).1)).collect()
}

impl World {
    /// Stores an open problem of the pool `app` every two seconds.
    fn suffer(&mut self, kind: &str, severity: &str, since_s: u64, seconds: u64) {
        let since = time_text(START_MS + since_s * 1_000);
        let fields = json!({ "kind": kind, "severity": severity, "subject": "app", "sites": ["shop"],
                             "message": "", "fix": "Start it.", "since": since });
        let problem: Problem = serde_json::from_value(fields).unwrap();

        for _ in 0..seconds / 2 {
            self.writer.notes.add(Vec::new(), [problem.clone()]);
            self.write_after(2);
        }
    }

    /// Adds a request with this status, and lets time pass.
    fn request(&mut self, status: u16, pause_s: u64) {
        self.add(1, Request { status, ..PAGE });
        self.write_after(pause_s);
    }

    fn end_and_start(&mut self, phase: Phase, pause_s: u64) {
        self.writer.heartbeat.phase = phase;
        self.write_after(0);

        self.now_ms += pause_s * 1_000;
        self.writer = Writer::new(self.now_ms);
        self.writer.heartbeat.started_ms = Some(self.now_ms);
        self.write_after(0);
    }
}

#[test]
fn an_outage_has_one_row_with_its_cause_and_advice_only_while_it_lasts() {
    let mut world = World::new(HistoryStorage::default());
    world.write_after(0);

    world.suffer("requests-failing", "warning", 0, 4);
    world.suffer("requests-failing", "critical", 0, 6);
    world.suffer("pool-unavailable", "critical", 0, 50);
    // The new process of an upgrade finds it again.
    world.suffer("pool-unavailable", "critical", 62, 40);

    let during = world.day();
    assert_eq!(rows(&during.incidents), [("pool-unavailable", 6, None)]);
    assert!(during.outages[0].fix.is_some());

    world.write_after(900);
    let after = world.day();
    assert_eq!(rows(&after.outages), [("pool-unavailable", 6, Some(100))]);
    assert_eq!((&after.incidents, &after.outages[0].fix), (&after.outages, &None));
    assert!(after.problems.len() == 3 && after.problems.iter().all(|one| one.fix.is_some()));
    assert_eq!((after.summary.outage_ms, after.summary.observed_ms), (92_000, 1_000_000));

    let other = world.report(DAY_S, |query| (query.site, query.pools) = ("blog".into(), vec![]));
    assert_eq!((other.summary.outage_ms, other.outages), (0, vec![]));
}

#[test]
fn an_outage_lasts_from_the_first_failed_request_to_the_first_success() {
    let mut world = World::new(HistoryStorage::default());
    world.request(200, 10);
    world.request(503, 10);
    // The problem begins after several failures, and ends well after the first success.
    for status in [503, 503, 500, 200, 200] {
        world.request(status, 0);
        world.suffer("pool-unavailable", "critical", 20, 8);
    }

    let day = world.day();
    assert_eq!(rows(&day.incidents), [("pool-unavailable", 10, Some(44))]);
    assert_eq!((day.summary.outage_ms, &day.outages[0].evidence), (34_000, &vec![]));
}

#[test]
fn a_quiet_site_has_an_outage_without_a_problem_and_its_end_is_only_a_bound() {
    let mut world = World::new(HistoryStorage::default());
    // One failure is no outage.
    world.request(503, 5);
    world.request(200, 5);
    world.request(503, 30);
    world.request(503, 180);

    let unknown = world.day().outages;
    assert_eq!(rows(&unknown), [("requests-failing", 10, Some(40))]);
    assert_eq!(unknown[0].evidence[0], "The end is not known: no request has come for 3m.");

    // The success may come to the new process of an upgrade.
    world.writer = Writer::new(2);
    world.request(200, 2);
    let bounded = world.day().outages;
    assert_eq!(rows(&bounded), [("requests-failing", 10, Some(220))]);
    assert!(bounded[0].evidence[0].starts_with("The end is only a bound"), "{bounded:?}");
}

#[test]
fn a_probe_ends_an_outage_before_the_next_request_does() {
    let mut world = World::new(HistoryStorage::default());
    world.request(503, 2);
    world.request(503, 0);
    world.suffer("pool-unavailable", "critical", 2, 58);
    world.write_after(3_000);
    world.request(200, 2);

    let outages = world.day().outages;
    assert_eq!(rows(&outages), [("pool-unavailable", 0, Some(60))]);
    assert!(outages[0].evidence.is_empty(), "{outages:?}");
}

#[test]
fn a_long_warning_is_no_part_of_the_outage_that_follows_it() {
    let mut world = World::new(HistoryStorage::default());
    world.suffer("targets-down", "warning", 0, 200);
    world.suffer("pool-unavailable", "critical", 0, 20);
    world.write_after(100);

    let expected = [("targets-down", 0, Some(200)), ("pool-unavailable", 202, Some(220))];
    assert_eq!(rows(&world.day().incidents), expected);
    assert_eq!(world.day().summary.outage_ms, 18_000);
}

#[test]
fn stops_and_crashes_are_outages_but_a_history_that_was_off_is_none() {
    let mut world = World::new(HistoryStorage::default());
    world.write_after(10);

    world.end_and_start(Phase::Stopped { since_ms: world.now_ms }, 60);
    world.now_ms += 30_000;
    world.add(1, PAGE);
    world.end_and_start(Phase::Serving, 20);
    world.end_and_start(Phase::Off, 500);
    world.end_and_start(Phase::Replaced, 500);

    let SiteHistory { outages, summary, .. } = world.day();
    assert_eq!(
        rows(&outages),
        [("process-stopped", 10, Some(70)), ("process-stopped", 100, Some(120))]
    );
    assert!(outages[0].message.contains("stopped") && outages[1].message.contains("crash"));
    assert_eq!(summary.outage_ms, 80_000);
}

#[test]
fn an_idle_history_writes_nothing() {
    let mut world = World::new(HistoryStorage::default());
    world.add(1, PAGE);
    world.write_after(2);

    let log = world.settings.path.with_extension("db-wal");
    let before = std::fs::read(&log).unwrap();
    (0..100).for_each(|_| world.write_after(100));
    assert!(std::fs::read(&log).unwrap() == before);
}
