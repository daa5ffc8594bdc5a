//! The stored history, across reloads, upgrades, kills and a full disk.

use std::path::Path;

use evenkeel_admin_api::{SiteHistory, TargetState, TopEntry, Totals};
use evenkeel_testkit::GeoValue::{Map, Text};
use evenkeel_testkit::{
    Client, Config, Evenkeel, NewProcess, Origin, SmallDisk, TempDir, WAIT_TIMEOUT, geo_database,
    need, signal, skip, wait_until,
};
use serde_json::Value;

use crate::process::helpers::run_cli_on;
use crate::real::helpers::run_ok;
use crate::support::{launch, start};

const SECRET: &str = "s3cr3t";

fn config(state: &Path, origin: &Origin) -> Config {
    Config::http()
        .workers(4)
        .target(origin)
        .listener("http.trust_forwarded = '127.0.0.1'")
        .top_level(format!("state_dir = {state:?}\nhistory = true"))
}

fn visit(proxy: &Evenkeel, visitor: usize, path: &str) -> u16 {
    response_to(proxy, visitor, path).status
}

fn response_to(proxy: &Evenkeel, visitor: usize, path: &str) -> evenkeel_testkit::Response {
    let mut client = Client::connect(proxy.web());
    client.send(format!(
        "GET {path}?key={SECRET} HTTP/1.1\r\nhost: a.test\r\nx-forwarded-for: 192.0.2.{}\r\n\
         user-agent: Mozilla/5.0 Firefox/{}.0\r\nreferer: https://anna:{SECRET}@news.test/{SECRET}\r\n\
         cookie: id={SECRET}\r\nauthorization: Bearer {SECRET}\r\n\r\n",
        1 + visitor % 7,
        100 + visitor % 2,
    ));
    client.response("GET")
}

fn counts(list: &[TopEntry]) -> Vec<(&str, u64)> {
    list.iter().map(|entry| (&*entry.value, entry.requests)).collect()
}

#[track_caller]
fn wait_for_requests(proxy: &Evenkeel, count: u64) -> SiteHistory {
    let read = || proxy.admin.read::<SiteHistory>("/api/v1/history/sites/web");
    wait_until("the history has all requests", WAIT_TIMEOUT, || read().totals.requests >= count);

    let report = read();
    assert_eq!(report.totals.requests, count);
    report
}

#[test]
fn an_outage_without_a_probe_lasts_from_the_first_failed_request_to_the_first_success() {
    let mut origin = Origin::start("a");
    let state = TempDir::new();
    let proxy = start(config(state.path(), &origin));

    origin.stop();
    assert_eq!(visit(&proxy, 0, "/"), 503);
    // Failures are an outage once they span a second.
    std::thread::sleep(std::time::Duration::from_millis(1_100));
    assert_eq!(visit(&proxy, 0, "/"), 503);
    wait_for_requests(&proxy, 2);
    origin.restart();
    assert_eq!(visit(&proxy, 0, "/"), 200);

    let SiteHistory { outages, requests, .. } = wait_for_requests(&proxy, 3);
    let times: Vec<_> =
        outages.iter().map(|one| [one.since.as_ref(), one.until.as_ref()]).collect();
    assert_eq!(times, [[Some(&requests[2].time), Some(&requests[0].time)]], "{outages:?}");
}

#[test]
fn the_history_outlasts_an_upgrade_a_stop_and_a_kill_and_has_no_secrets() {
    let origin = Origin::start("a");
    let state = TempDir::new();
    let config = config(state.path(), &origin);
    let visit_all = |proxy: &Evenkeel| {
        (0..14).for_each(|visitor| assert_eq!(visit(proxy, visitor, "/page"), 200));
    };

    let first = start(&config);
    visit_all(&first);
    first.signal(signal::SIGTERM);
    assert!(first.wait_exit(WAIT_TIMEOUT).success());

    let second = start(&config);
    visit_all(&second);
    wait_for_requests(&second, 28);
    second.signal(signal::SIGKILL);
    second.wait_exit(WAIT_TIMEOUT);

    let proxy = start(&config);
    visit_all(&proxy);
    let upgraded = run_cli_on(&proxy, &["upgrade"]);
    let _successor = NewProcess::wait(&proxy.admin, proxy.pid());
    upgraded.expect_success();
    visit_all(&proxy);

    let report = wait_for_requests(&proxy, 56);
    assert_eq!((report.totals.status_2xx, report.requests.len()), (56, 56));
    assert_eq!(
        (&*report.top.referrers[0].value, &*report.requests[0].target),
        ("news.test", &*origin.to_string())
    );

    // The upgrade is no outage.
    let outages: Vec<_> = report.outages.iter().map(|one| one.message.as_str()).collect();
    assert!(
        matches!(outages[..], [stop, kill] if stop.contains("stopped") && kill.contains("crash")),
        "{outages:?}"
    );
    assert!(report.summary.outage_ms > 0);

    let printed = run_cli_on(&proxy, &["history", "web", "--page", "/page"]).expect_success();
    assert!(printed.contains("192.0.2.0/24") && printed.contains("GET /page"), "{printed}");

    // Scripts find the columns by their position.
    let printed = run_cli_on(&proxy, &["history"]).expect_success();
    let heading = printed.lines().find(|line| line.starts_with("SITE")).unwrap();
    let columns: Vec<_> = heading.split_whitespace().take(4).collect();
    assert_eq!(columns, ["SITE", "REQUESTS", "VISITORS", "FAILED"]);

    for file in state.path().join("history").read_dir().unwrap() {
        let bytes = std::fs::read(file.unwrap().path()).unwrap();
        assert!(!String::from_utf8_lossy(&bytes).contains(SECRET));
    }
}

#[test]
fn a_reload_turns_it_on_and_an_outage_is_in_the_report() {
    let origin = Origin::start("a");
    let state = TempDir::new();
    let proxy = start(Config::http().workers(4).target(&origin));
    assert!(run_cli_on(&proxy, &["history"]).expect_failure(1).contains("history = true"));

    proxy.reload(
        config(state.path(), &origin)
            .pool("health = { check = 'tcp', interval = '100ms', timeout = '100ms' }"),
    );
    drop(origin);

    wait_until("the outage is stored", WAIT_TIMEOUT, || {
        let SiteHistory { events, problems, .. } = proxy.admin.read("/api/v1/history/sites/web");
        events.iter().any(|event| event.target.is_some())
            && problems.iter().any(|one| one.kind == "pool-unavailable")
    });
    assert_eq!(visit(&proxy, 0, "/"), 503);
    assert!(wait_for_requests(&proxy, 1).top.errors[0].value.starts_with("503 "));
}

#[test]
fn the_last_events_before_an_upgrade_and_a_stop_are_stored() {
    let origin = Origin::start("a");
    let state = TempDir::new();
    let config = config(state.path(), &origin);
    let drain = |proxy: &Evenkeel| {
        proxy.admin.change("POST", &format!("/api/v1/pools/app/targets/{origin}/drain"), "");
    };

    let first = start(&config);
    drain(&first);
    first.signal(signal::SIGTERM);
    first.wait_exit(WAIT_TIMEOUT);

    let proxy = start(&config);
    drain(&proxy);
    let upgraded = run_cli_on(&proxy, &["upgrade"]);
    let _successor = NewProcess::wait(&proxy.admin, proxy.pid());
    upgraded.expect_success();

    wait_until("both events are stored", WAIT_TIMEOUT, || {
        let SiteHistory { events, .. } = proxy.admin.read("/api/v1/history/sites/web");
        events.iter().filter(|event| event.to == Some(TargetState::Draining)).count() == 2
    });
}

#[test]
fn a_banned_client_counts_for_the_site_that_it_names_and_is_no_bot() {
    let origin = Origin::start("a");
    let state = TempDir::new();
    let site = "[site.'a.test']\nlistener = 'web'\nrespond.status = 200";
    let proxy = start(config(state.path(), &origin).append(site));
    let ban = |network| run_cli_on(&proxy, &["ban", "add", network]).expect_success();

    ban("192.0.2.1");
    assert_eq!(visit(&proxy, 0, "/"), 403);
    let of_site =
        || proxy.admin.read::<SiteHistory>("/api/v1/history/sites/a.test?client=192.0.2.1");
    wait_until("the rejection is stored", WAIT_TIMEOUT, || !of_site().top.errors.is_empty());
    assert_eq!(of_site().top.errors[0].value, "403 client-banned");

    // The peer itself is rejected before its request is read.
    ban("127.0.0.1");
    assert_eq!(visit(&proxy, 1, "/"), 403);
    let SiteHistory { top, summary, .. } = wait_for_requests(&proxy, 1);
    assert_eq!(top.errors[0].value, "403 client-banned");
    assert_eq!((top.bots, summary.people), (Vec::new(), Some(0)));
}

#[test]
fn countries_are_listed_and_narrow_a_report() {
    let origin = Origin::start("a");
    let state = TempDir::new();
    let database = geo_database(&[
        ("192.0.2.0/30", Map(&[("country_code", Text("DE"))])),
        ("192.0.2.4/31", Map(&[("country_code", Text("FR"))])),
    ]);
    std::fs::write(state.path().join("countries.mmdb"), database).unwrap();
    let geo = state.expand("geo.files = ['{dir}/countries.mmdb']");
    let proxy = start(config(state.path(), &origin).top_level(geo));

    // The last two addresses have no country.
    (0..7).for_each(|visitor| assert_eq!(visit(&proxy, visitor, "/"), 200));
    let report = wait_for_requests(&proxy, 7);
    assert_eq!(counts(&report.top.countries), [("DE", 3), ("FR", 2)]);

    let french: SiteHistory = proxy.admin.read("/api/v1/history/sites/web?country=FR");
    assert_eq!(counts(&french.top.clients), [("192.0.2.4", 1), ("192.0.2.5", 1)]);
    assert_eq!(french.summary.people, Some(2));
}

#[test]
#[ignore = "needs faketime"]
fn a_process_that_runs_through_midnight_counts_a_visitor_once_on_each_day() {
    need!("faketime");
    let origin = Origin::start("a");
    let state = TempDir::new();
    // The balancer reads this file at any moment, so it is replaced as a whole.
    let set_clock = |time: &str| {
        std::fs::rename(state.write("clock.new", time), state.path().join("clock")).unwrap();
    };

    set_clock("@2040-02-28 23:30:00");
    let library = run_ok("faketime", &["-m", "now", "printenv", "LD_PRELOAD"]);
    let proxy = launch(config(state.path(), &origin))
        .env("LD_PRELOAD", library.trim())
        .env("FAKETIME_TIMESTAMP_FILE", &state.expand("{dir}/clock"))
        .env("FAKETIME_NO_CACHE", "1")
        .env("FAKETIME_DONT_FAKE_MONOTONIC", "1")
        .env("TZ", "UTC")
        .start();

    [0, 1, 2, 0].into_iter().for_each(|visitor| assert_eq!(visit(&proxy, visitor, "/"), 200));
    wait_for_requests(&proxy, 4);
    set_clock("@2040-02-29 00:30:00");
    [0, 3, 0].into_iter().for_each(|visitor| assert_eq!(visit(&proxy, visitor, "/"), 200));
    let both_days = wait_for_requests(&proxy, 7);

    let figures = |period: &str| {
        let report: SiteHistory = proxy.admin.read(&format!("/api/v1/history/sites/web?{period}"));
        (report.totals.requests, report.summary.people)
    };
    assert_eq!(figures("from=2040-02-28T00:00:00Z&until=2040-02-29T00:00:00Z"), (4, Some(3)));
    assert_eq!(figures("from=2040-02-29T00:00:00Z"), (3, Some(2)));
    assert_eq!((both_days.summary.people, both_days.outages), (Some(5), Vec::new()));
}

#[test]
fn a_full_disk_is_a_problem_and_costs_no_request_and_no_total() {
    let Ok(disk) = SmallDisk::mount(4 << 20) else { skip!("needs a tmpfs") };
    let origin = Origin::start("a");
    let proxy = start(config(disk.path(), &origin));
    let has_problem =
        || proxy.admin.status().problems.iter().any(|one| one.kind == "history-failing");

    visit(&proxy, 0, "/");
    wait_for_requests(&proxy, 1);
    disk.set_full(true);
    (0..20).for_each(|visitor| assert_eq!(visit(&proxy, visitor, "/"), 200));
    wait_until("the problem begins", WAIT_TIMEOUT, has_problem);

    disk.set_full(false);
    wait_until("the problem ends", WAIT_TIMEOUT, || !has_problem());
    wait_for_requests(&proxy, 21);
}

#[test]
#[ignore = "needs goaccess"]
fn the_totals_agree_with_goaccess() {
    need!("goaccess");
    let origin = Origin::start("a");
    let state = TempDir::new();
    let log = "[access_log]\npath = '{dir}/access.log'\nformat = 'combined'";
    let config = config(state.path(), &origin).append(log).to_string();
    let proxy = start(config.replace("history = true", "history.rate = 1"));

    // More than the history stores at that rate, however slow the machine is.
    let mut body_bytes = 0;
    for visitor in 0..1_500 {
        body_bytes +=
            response_to(&proxy, visitor, ["/", "/a", "/b"][visitor % 3]).body.len() as u64;
    }
    let report = wait_for_requests(&proxy, 1_500);
    assert!(report.is_sampled);

    let file = proxy.dir().join("access.log").display().to_string();
    wait_until("the log is whole", WAIT_TIMEOUT, || {
        std::fs::read_to_string(&file).unwrap().lines().count() == 1_500
    });
    let json =
        run_ok("goaccess", &[&file, "--log-format=COMBINED", "--no-global-config", "-o", "json"]);
    let general = &serde_json::from_str::<Value>(&json).unwrap()["general"];

    let Totals { requests, visitors, bytes_out, .. } = report.totals;
    let theirs = ["valid_requests", "unique_visitors", "bandwidth"]
        .map(|key| general[key].as_u64().unwrap());
    assert_eq!([requests, visitors, body_bytes], theirs);

    // The history also counts the heads, which all have the same length here.
    assert!(bytes_out > body_bytes && (bytes_out - body_bytes) % requests == 0, "{bytes_out}");
}
