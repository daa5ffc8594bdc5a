//! The writer and the reader on a real file, in virtual time.

mod figures;
mod migration;
mod outages;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant, UNIX_EPOCH};

use evenkeel_admin_api::{HistoryFilter, Problem, SiteHistory, TopEntry, TopOrder};
use evenkeel_config::HistoryStorage;
use evenkeel_telemetry::history::{HistoryQueue, RequestBatch, RequestFigures, RequestTexts};
use evenkeel_testkit::{TempDir, WAIT_TIMEOUT, wait_until};
use evenkeel_types::Reason;
use serde_json::json;

use crate::database::time_text;
use crate::totals::DAY_S;
use crate::writer::Writer;
use crate::{History, HistoryError, ListOptions, Period, PeriodStart, Reader, Settings, SiteQuery};

/// Noon of some day.
const START_MS: u64 = (20_000 * DAY_S + DAY_S / 2) * 1_000;

struct World {
    _dir: TempDir,
    settings: Settings,
    writer: Writer,
    now_ms: u64,
}

#[derive(Clone, Copy)]
struct Request<'r> {
    site: &'r str,
    client: &'r str,
    path: &'r str,
    status: u16,
    user_agent: &'r str,
    latency_us: u64,
}

const PAGE: Request<'_> = Request {
    site: "shop",
    client: "192.0.2.1",
    path: "/",
    status: 200,
    user_agent: "Browser\x1b[2J",
    latency_us: 5_000,
};

impl World {
    fn new(config: HistoryStorage) -> Self {
        let dir = TempDir::new();
        let settings = Settings { path: dir.path().join("history/test.db"), config, geo: None };
        Self { _dir: dir, settings, writer: Writer::new(1), now_ms: START_MS }
    }

    fn add(&mut self, count: usize, request: Request<'_>) {
        self.writer.add(&self.batch(count, request), &self.settings);
    }

    fn batch(&self, count: usize, request: Request<'_>) -> RequestBatch {
        let figures = RequestFigures {
            time_ms: self.now_ms,
            client: request.client.parse().ok(),
            status: request.status,
            reason: match request.status {
                502 => Reason::TargetReset,
                503 => Reason::ConnectRefused,
                _ => Reason::Finished,
            },
            is_cache_hit: false,
            bytes_in: 10,
            bytes_out: 100,
            latency_us: request.latency_us,
            target_us: if request.path == "/search" { 900_000 } else { 4_000 },
        };
        let texts = RequestTexts {
            site: request.site.as_bytes(),
            method: b"GET",
            host: b"shop.test",
            path: request.path.as_bytes(),
            referrer: if request.path == "/" { b"news.test" } else { b"shop.test" },
            user_agent: request.user_agent.as_bytes(),
            pool: b"app",
            target: b"10.0.0.1:80",
        };

        let mut batch = RequestBatch::default();
        (0..count).for_each(|_| batch.push(figures, texts));
        batch
    }

    fn write_after(&mut self, seconds: u64) {
        self.now_ms += seconds * 1_000;
        self.writer.write(&self.settings, self.now_ms).unwrap();
    }

    fn reader(&self) -> Reader {
        Reader::open(&self.settings, self.now_ms).unwrap()
    }

    fn report(&self, length_s: u64, edit: impl FnOnce(&mut SiteQuery)) -> SiteHistory {
        let mut query = SiteQuery {
            site: "shop".to_owned(),
            pools: vec!["app".to_owned()],
            period: last(length_s),
            filter: HistoryFilter::default(),
            lists: ListOptions::default(),
        };
        edit(&mut query);
        self.reader().site(&query).unwrap()
    }

    fn day(&self) -> SiteHistory {
        self.report(DAY_S, |_| ())
    }
}

fn last(length_s: u64) -> Period {
    Period { start: PeriodStart::Before(length_s), until_ms: None }
}

fn counts(list: &[TopEntry]) -> Vec<(&str, u64)> {
    list.iter().map(|entry| (entry.value.as_str(), entry.requests)).collect()
}

#[test]
fn a_report_has_totals_lists_and_requests_and_a_filter_narrows_all_of_them() {
    let mut world = World::new(HistoryStorage::default());
    assert_eq!(world.day().totals.requests, 0);

    world.add(5, PAGE);
    world.add(2, Request { client: "2001:db8:1:2::3", path: "/search", ..PAGE });
    world.add(1, Request { path: "/cart", status: 502, ..PAGE });
    world.add(9, Request { site: "blog", ..PAGE });
    world.write_after(1);

    let day = world.day();
    let totals = &day.totals;
    assert_eq!(
        [totals.requests, totals.visitors, totals.status_5xx, totals.failed, totals.bytes_out],
        [8, 2, 1, 1, 800]
    );
    assert_eq!((day.is_sampled, day.requests.len(), &day.requests_from), (false, 8, &None));
    assert_eq!(counts(&day.top.pages), [("/", 5), ("/search", 2), ("/cart", 1)]);
    assert_eq!(counts(&day.top.referrers), [("news.test", 5)]);
    assert_eq!(counts(&day.top.networks), [("192.0.2.0/24", 6), ("2001:db8:1::/48", 2)]);
    assert_eq!(counts(&day.top.user_agents), [("Browser\u{fffd}[2J", 8)]);
    assert_eq!(counts(&day.top.errors), [("502 target-reset", 1)]);
    assert_eq!(
        world.report(DAY_S, |query| query.lists.order = TopOrder::Time).top.pages[0].value,
        "/search"
    );

    let of_network =
        world.report(DAY_S, |query| query.filter.network = Some("192.0.2.0/24".to_owned()));
    assert_eq!(
        [of_network.totals.requests, of_network.totals.visitors, of_network.totals.failed],
        [6, 1, 1]
    );
    assert_eq!(counts(&of_network.top.pages), [("/", 5), ("/cart", 1)]);
    assert_eq!(
        world.report(DAY_S, |query| query.filter.failed = true).requests[0].reason,
        "target-reset"
    );
    assert_eq!(
        world.report(DAY_S, |query| query.filter.page = Some("' OR 1 --".to_owned())).requests,
        []
    );

    let sites = world.reader().sites(last(DAY_S), &HashMap::new()).unwrap().sites;
    let listed: Vec<_> = sites.iter().map(|one| (one.site.as_str(), one.totals.requests)).collect();
    assert_eq!(listed, [("blog", 9), ("shop", 8)]);
}

#[test]
fn a_flood_is_sampled_while_totals_failures_and_quiet_sites_stay_whole() {
    let mut world = World::new(HistoryStorage::default());
    for _ in 0..20 {
        world.add(3_000, PAGE);
        world.add(3, Request { status: 502, ..PAGE });
        world.add(5, Request { site: "blog", ..PAGE });
        world.write_after(2);
    }

    let day = world.day();
    assert_eq!((day.totals.requests, day.is_sampled), (60_060, true));
    assert_eq!(counts(&day.top.pages), [("/", 60_060)]);

    let failures = world.report(DAY_S, |query| query.filter.failed = true);
    assert_eq!((failures.requests.len(), failures.is_sampled), (60, false));
    let quiet = world.report(DAY_S, |query| query.site = "blog".to_owned());
    assert_eq!((quiet.requests.len(), quiet.is_sampled), (100, false));

    let connection = rusqlite::Connection::open(&world.settings.path).unwrap();
    let stored: i64 =
        connection.query_row("SELECT count(*) FROM requests", [], |row| row.get(0)).unwrap();
    assert!((1_900..=20 * (60 + 40)).contains(&stored), "{stored}");
}

#[test]
fn two_processes_add_up_and_count_a_visitor_once_a_day() {
    let mut world = World::new(HistoryStorage::default());
    let mut other = Writer::new(2);

    for _ in 0..4 {
        world.add(1, PAGE);
        world.write_after(60);
        std::mem::swap(&mut world.writer, &mut other);
    }
    world.write_after(DAY_S);
    world.add(1, PAGE);
    world.write_after(1);

    let totals = world.report(7 * DAY_S, |_| ()).totals;
    assert_eq!([totals.requests, totals.visitors], [5, 2]);
}

#[test]
fn totals_get_coarser_and_outlast_their_requests() {
    let mut world = World::new(HistoryStorage::default());
    world.add(3, PAGE);
    world.write_after(1);
    let of_first_hour = |query: &mut SiteQuery| query.period.until_ms = Some(START_MS + 3_600_000);

    for (days, step_s, requests, stored) in
        [(1, 60, 3, 3), (9, 3_600, 3, 3), (90, DAY_S, 3, 0), (310, DAY_S, 0, 0)]
    {
        world.write_after(days * DAY_S);

        let report = world.report(3_600, of_first_hour);
        assert_eq!(
            (report.step_s, report.totals.requests, report.requests.len()),
            (step_s, requests, stored)
        );
    }
}

#[test]
fn the_file_keeps_its_size_and_loses_its_oldest_requests() {
    let mut world =
        World::new(HistoryStorage { size: 2 << 20, rate: 1_000, ..HistoryStorage::default() });
    let long_path = "/a".repeat(100);

    for size in [2 << 20, 1 << 20] {
        world.settings.config.size = size;
        for _ in 0..20 {
            world.add(300, Request { path: &long_path, ..PAGE });
            world.write_after(600);
        }

        world.writer = Writer::new(1);
        let length = world.settings.path.metadata().unwrap().len();
        assert!((size / 2..=size).contains(&length), "{length}");
    }

    let day = world.day();
    assert_eq!(day.totals.requests, 12_000);
    assert!(day.requests_from.unwrap() > time_text(START_MS + 20 * 600_000));
}

#[test]
fn large_writes_never_let_the_file_exceed_its_size() {
    let size = 1 << 20;
    let mut world = World::new(HistoryStorage { size, rate: 100_000, ..HistoryStorage::default() });

    // Each write is more than the free tenth, and some of them start a checkpoint.
    for _ in 0..20 {
        world.add(2_000, Request { path: &"/a".repeat(100), ..PAGE });
        world.write_after(2);

        let length = world.settings.path.metadata().unwrap().len();
        assert!(length <= size, "{length}");
    }
    assert_eq!(world.day().totals.requests, 40_000);
}

#[test]
fn an_unusable_file_stays_as_it_is_and_the_totals_wait_for_a_new_one() {
    let mut world = World::new(HistoryStorage::default());
    world.write_after(1);
    let path = world.settings.path.clone();
    let run = |sql: &str| rusqlite::Connection::open(&path).unwrap().execute_batch(sql).unwrap();

    let mut error_after = |damage: &dyn Fn()| {
        world.writer = Writer::new(1);
        damage();
        let before = std::fs::read(&path).unwrap();

        world.add(2, PAGE);
        let error = world.writer.write(&world.settings, world.now_ms).unwrap_err();
        assert!(std::fs::read(&path).unwrap() == before);
        error
    };
    assert!(matches!(error_after(&|| run("PRAGMA user_version = 2")), HistoryError::Newer(2)));
    assert!(matches!(error_after(&|| run("PRAGMA application_id = 0")), HistoryError::Foreign));
    assert!(matches!(
        error_after(&|| std::fs::write(&path, [7; 9_000]).unwrap()),
        HistoryError::Database(_)
    ));

    std::fs::remove_file(&path).unwrap();
    world.write_after(1);
    assert_eq!(world.day().totals.requests, 2);
}

#[test]
fn a_history_that_is_turned_off_writes_its_pending_requests() {
    let mut world = World::new(HistoryStorage::default());
    world.now_ms = UNIX_EPOCH.elapsed().unwrap().as_millis() as u64 - 1_000;
    let queue = Arc::new(HistoryQueue::default());
    let history = History::new(Arc::clone(&queue));

    let path = world.settings.path.clone();
    history.configure(Some(Settings { path, config: HistoryStorage::default(), geo: None }));
    queue.send(world.batch(3, PAGE));
    history.configure(None);

    world.now_ms += 1_000;
    wait_until("the requests to be written", WAIT_TIMEOUT, || {
        let reader = Reader::open(&world.settings, world.now_ms);
        let report = reader.and_then(|reader| reader.sites(last(DAY_S), &HashMap::new()));
        report.is_ok_and(|report| report.sites.iter().any(|site| site.totals.requests == 3))
    });
    history.finish();
}

#[test]
fn short_addresses_leave_no_whole_one_in_the_file() {
    let mut world =
        World::new(HistoryStorage { short_addresses: true, ..HistoryStorage::default() });
    for client in ["192.0.2.77", "::ffff:192.0.2.78", "2001:db8:1:2::3"] {
        world.add(1, Request { client, ..PAGE });
        world.write_after(1);
    }

    let clients: Vec<_> = world.day().requests.into_iter().map(|request| request.client).collect();
    assert_eq!(clients, ["2001:db8:1::", "192.0.2.0", "192.0.2.0"]);
}

#[test]
fn a_site_has_its_own_problems_and_one_of_a_killed_process_ends() {
    let mut world = World::new(HistoryStorage::default());
    let since = time_text(world.now_ms);
    let problem = |subject: &str, sites: &[&str]| -> Problem {
        let fields = json!({ "kind": "targets-down", "severity": "warning", "subject": subject, "sites": sites, "message": "", "since": since });
        serde_json::from_value(fields).unwrap()
    };
    let event = |pool: Option<&str>, sequence: u64| {
        let fields = json!({ "sequence": sequence, "time": since, "kind": "config", "reason": "", "pool": pool });
        serde_json::from_value(fields).unwrap()
    };

    for _ in 0..2 {
        let problems = [
            problem("app", &["x"]),
            problem("auth", &["shop"]),
            problem("node", &[]),
            problem("other", &["blog"]),
        ];
        world
            .writer
            .notes
            .add(vec![event(None, 1), event(Some("app"), 2), event(Some("other"), 3)], problems);
        world.write_after(5);
    }

    let day = world.day();
    let mut subjects: Vec<_> =
        day.problems.iter().map(|one| one.subject.as_deref().unwrap()).collect();
    subjects.sort_unstable();
    assert_eq!(subjects, ["app", "auth", "node"]);
    assert_eq!(day.events.iter().map(|event| event.sequence).collect::<Vec<_>>(), [1, 2]);
    assert_eq!(day.problems[0].until, None);

    world.write_after(600);
    assert_eq!(world.day().problems[0].until, Some(time_text(START_MS + 10_000)));
}

#[test]
fn pages_of_requests_follow_each_other_without_a_gap() {
    let mut world = World::new(HistoryStorage::default());
    for _ in 0..37 {
        world.add(7, PAGE);
        world.write_after(1);
    }

    let mut until_ms = None;
    let mut listed = 0;
    loop {
        let page = world.report(DAY_S, |query| query.period.until_ms = until_ms);
        listed += page.requests.len();

        let Some(earlier) = page.earlier_until else { break };
        until_ms =
            (0..37).map(|second| START_MS + second * 1_000).find(|ms| time_text(*ms) == earlier);
    }
    assert_eq!(listed, 37 * 7);
}

/// `EVENKEEL_HISTORY_ROWS=10000000` with `--nocapture` prints the time of each report.
#[test]
#[ignore = "takes long"]
fn many_requests_are_estimated_from_a_sample() {
    let rows = std::env::var("EVENKEEL_HISTORY_ROWS").map_or(60_000, |text| text.parse().unwrap());
    let config = HistoryStorage {
        rate: 100_000,
        size: 1 << 40,
        keep: Duration::from_hours(9_000),
        ..HistoryStorage::default()
    };
    let mut world = World::new(config);

    let rounds = rows / 5_000;
    for _ in 0..rounds {
        world.add(3_750, PAGE);
        world.add(1_249, Request { path: "/search", ..PAGE });
        world.add(1, Request { path: "/rare", status: 502, ..PAGE });
        world.write_after(29 * DAY_S / rounds);
    }

    let timed = |edit: &dyn Fn(&mut SiteQuery)| {
        let begun = Instant::now();
        let report = world.report(30 * DAY_S, edit);
        println!("{:?}", begun.elapsed());
        report
    };
    let month = timed(&|_| ());
    assert_eq!((month.totals.requests, month.is_sampled), (rows, true));
    assert!(month.top.pages[1].requests.abs_diff(rows / 4) < rows / 50, "{:?}", month.top.pages);
    assert_eq!(counts(&month.top.errors), [("502 target-reset", rounds)]);
    assert_eq!(timed(&|query| query.filter.page = Some("/none".to_owned())).requests, []);
    assert_eq!(timed(&|query| query.filter.bot = Some("none".to_owned())).requests, []);

    let begun = Instant::now();
    let all = world.reader().sites(last(30 * DAY_S), &HashMap::new()).unwrap();
    println!("{:?}", begun.elapsed());
    assert_eq!(all.summary.page_views, Some(rows - rounds));
}

#[test]
fn many_sites_leave_requests_a_share_of_the_file_and_get_coarser_totals() {
    let mut world = World::new(HistoryStorage { size: 1 << 20, ..HistoryStorage::default() });
    for _ in 0..20 {
        for _ in 0..60 {
            world.add(1, PAGE);
            (0..9).for_each(|site| world.add(1, Request { site: &format!("{site}"), ..PAGE }));
            world.now_ms += 60_000;
        }
        world.write_after(0);
    }

    let day = world.day();
    assert_eq!((day.totals.requests, day.summary.page_views), (1_200, Some(1_200)));
    assert_eq!((day.step_s, day.requests.is_empty()), (3_600, false));
    let hour = world.report(3_600, |_| ());
    assert_eq!((hour.step_s, hour.totals.requests), (60, 60));
}
