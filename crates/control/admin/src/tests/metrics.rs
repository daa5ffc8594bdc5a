//! The page of metrics, parsed as strictly as Prometheus does.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::time::Instant;

use evenkeel_health::Outcome;
use evenkeel_state::EventKind;
use evenkeel_types::{ClientAddr, Reason};

use super::harness::{CONFIG, TestApi, admit, config, lease};

/// Checks the syntax of every line, and returns the samples by name and labels.
fn parsed(page: &str) -> BTreeMap<String, f64> {
    let mut samples = BTreeMap::new();
    let mut families = BTreeMap::new();
    let mut closed = HashSet::new();
    let mut family = "";
    let mut kind = "";
    assert!(page.ends_with('\n'));
    let mut lines = page.lines();
    while let Some(line) = lines.next() {
        if let Some(help) = line.strip_prefix("# HELP ") {
            closed.insert(family);
            let (name, text) = help.split_once(' ').unwrap();
            assert!(!text.is_empty() && text.ends_with('.'), "{line}");
            let declared =
                lines.next().unwrap().strip_prefix("# TYPE ").unwrap().split_once(' ').unwrap();
            assert_eq!(declared.0, name);
            assert!(!closed.contains(name), "{name} is declared twice");
            (family, kind) = declared;
            families.insert(family, kind);
            assert_eq!(kind == "counter", name.ends_with("_total"), "{name} is a {kind}");
            continue;
        }
        let (series, value) = line.rsplit_once(' ').unwrap();
        let (name, labels) = series.split_once('{').map_or((series, ""), |(name, rest)| {
            (name, rest.strip_suffix('}').unwrap_or_else(|| panic!("{line}")))
        });
        let suffix =
            name.strip_prefix(family).unwrap_or_else(|| panic!("{name} stands under {family}"));
        match kind {
            "histogram" => assert!(["_bucket", "_sum", "_count"].contains(&suffix), "{line}"),
            _ => assert_eq!(suffix, "", "{line}"),
        }
        check_labels(labels);
        let value: f64 = value.parse().unwrap_or_else(|_| panic!("{line}"));
        assert!(value >= 0.0, "{line}");
        assert!(samples.insert(series.to_owned(), value).is_none(), "{series} is there twice");
    }
    samples
}

fn check_labels(labels: &str) {
    let mut rest = labels;
    let mut names = BTreeSet::new();
    while !rest.is_empty() {
        let (name, after) = rest.split_once("=\"").unwrap_or_else(|| panic!("{labels}"));
        assert!(name.bytes().all(|b| b.is_ascii_lowercase()), "{labels}");
        assert!(names.insert(name), "{labels}");
        let mut escaped = false;
        let end = after.bytes().position(|b| {
            let ends = b == b'"' && !escaped;
            escaped = b == b'\\' && !escaped;
            ends
        });
        rest = &after[end.unwrap_or_else(|| panic!("{labels}")) + 1..];
        rest = rest.strip_prefix(',').unwrap_or(rest);
    }
}

#[test]
fn the_page_is_well_formed_and_complete() {
    let test_api = TestApi::new();
    let worker = test_api.worker();
    let pool = test_api.pool("app");
    let client = ClientAddr::Ip("192.0.2.7:1234".parse().unwrap());
    let admitted = admit(&worker, "web", client);
    admitted.counters().request_ends.count(Reason::NoRoute);
    let held = lease(&pool, &worker, "192.0.2.7:1");
    for (status, us) in [(200, 60), (204, 1_500), (404, 70), (500, 30_000_000)] {
        held.record_response(status, us);
    }
    held.counters().bytes_to.add(11);
    let proved: Vec<_> = test_api.registry.snapshot().pools["app"]
        .targets
        .iter()
        .map(|target| (target.id, Outcome::ProbeOk))
        .collect();
    test_api.registry.health().handle("app", &proved);
    test_api.registry.discovery().resolved("db.internal", Vec::new());
    test_api.registry.flush();
    let generation = test_api.registry.snapshot().generation;
    let response = test_api.get("/metrics");
    assert_eq!(response.header("content-type"), Some("text/plain; version=0.0.4; charset=utf-8"));
    let samples = parsed(&response.body);
    let target = format!("pool=\"app\",target=\"{}\"", held.target().address);
    let at = |series: &str| {
        let series = series.replace("$T", &target);
        *samples.get(&series).unwrap_or_else(|| panic!("{series} is not there:\n{}", response.body))
    };
    assert_eq!(at("evenkeel_build_info{version=\"9.9.9\"}"), 1.0);
    assert_eq!(at("evenkeel_config_generation"), generation as f64);
    assert!(at("evenkeel_uptime_seconds") >= 0.0);
    assert_eq!((at("evenkeel_ready"), at("evenkeel_workers")), (1.0, 2.0));
    assert!(at("process_resident_memory_bytes") > 1e6 && at("process_open_fds") >= 3.0);
    assert_eq!(at("evenkeel_listener_connections_open{listener=\"web\"}"), 1.0);
    assert_eq!(at("evenkeel_listener_connections_accepted_total{listener=\"web\"}"), 1.0);
    assert_eq!(at("evenkeel_listener_requests_total{listener=\"sql\"}"), 0.0);
    assert_eq!(at("evenkeel_requests_ended_total{listener=\"web\",reason=\"no-route\"}"), 1.0);
    assert_eq!(at("evenkeel_panics_total{listener=\"web\"}"), 0.0);
    assert_eq!(at("evenkeel_pool_targets{pool=\"app\",state=\"up\"}"), 2.0);
    assert_eq!(at("evenkeel_pool_targets{pool=\"db\",state=\"unresolved\"}"), 1.0);
    assert_eq!(at("evenkeel_pool_waiting{pool=\"db\"}"), 0.0);
    assert_eq!(at("evenkeel_pool_clients{pool=\"app\"}"), 1.0);
    assert_eq!((at("evenkeel_target_up{$T}"), at("evenkeel_target_in_flight{$T}")), (1.0, 1.0));
    assert_eq!(at("evenkeel_target_up{pool=\"db\",target=\"db.internal:5432\"}"), 0.0);
    assert_eq!(at("evenkeel_target_up{pool=\"db\",target=\"unix:/run/db \\\"one\\\".sock\"}"), 1.0);
    assert_eq!(at("evenkeel_pool_targets{pool=\"db\",state=\"unknown\"}"), 1.0);
    assert_eq!(at("evenkeel_target_answers_total{$T,class=\"2xx\"}"), 2.0);
    assert_eq!(at("evenkeel_target_bytes_to_total{$T}"), 11.0);
    let bucket =
        |le: &str| at(&format!("evenkeel_target_latency_seconds_bucket{{$T,le=\"{le}\"}}"));
    assert_eq!((bucket("0.00005"), bucket("0.0001"), bucket("0.0016")), (0.0, 2.0, 3.0));
    assert_eq!((bucket("26.2144"), bucket("+Inf")), (3.0, 4.0));
    assert_eq!(at("evenkeel_target_latency_seconds_count{$T}"), 4.0);
    assert!((at("evenkeel_target_latency_seconds_sum{$T}") - 30.001_63).abs() < 1e-9);
    drop(admitted);
}

#[test]
fn buckets_never_decrease() {
    let test_api = TestApi::new();
    let worker = test_api.worker();
    let pool = test_api.pool("app");
    let held = lease(&pool, &worker, "192.0.2.7:1");
    for us in (0..64).map(|bit| 1_u64 << bit) {
        held.record_response(200, us >> 1);
    }
    let page = test_api.get("/metrics").body;
    parsed(&page);
    let buckets: Vec<u64> = page
        .lines()
        .filter(|line| line.starts_with("evenkeel_target_latency_seconds_bucket"))
        .map(|line| line.rsplit_once(' ').unwrap().1.parse().unwrap())
        .collect();
    assert_eq!(buckets.len(), 21);
    assert!(buckets.is_sorted(), "{buckets:?}");
    assert_eq!(buckets.last(), Some(&64));
}

#[test]
fn transitions_are_counted_with_the_reason_of_their_event() {
    let test_api = TestApi::new();
    let path = "/api/v1/pools/app/targets/10.0.0.1:80";
    for state in ["draining", "enabled", "draining", "disabled"] {
        assert_eq!(test_api.json("PATCH", path, &format!(r#"{{"state": "{state}"}}"#)).status, 200);
    }
    assert_eq!(test_api.call("DELETE", path, &[], b"").status, 204);
    let samples = parsed(&test_api.get("/metrics").body);
    let count = |to: &str, reason: &str| {
        let series = "evenkeel_target_transitions_total{pool=\"app\",target=\"10.0.0.1:80\"";
        samples.get(&format!("{series},to=\"{to}\",reason=\"{reason}\"}}")).copied()
    };
    assert_eq!(count("draining", "drained"), Some(2.0));
    assert_eq!(count("unknown", "enabled"), Some(1.0));
    assert_eq!(count("disabled", "disabled"), Some(1.0));
    assert_eq!(count("removed", "removed"), Some(1.0));
    assert_eq!(samples["evenkeel_target_transitions_untold_total"], 0.0);
}

#[test]
fn no_transition_is_lost_silently() {
    let test_api = TestApi::new();
    let pool = "app".to_owned();
    let target = "10.0.0.1:80".to_owned();
    for _ in 0..5_000 {
        let kind = EventKind::Target {
            pool: evenkeel_types::PoolName::new(&pool).unwrap(),
            target: target.parse().unwrap(),
            name: None,
            from: Some("up"),
            to: Some("down"),
            error: None,
        };
        test_api.registry.events().emit(kind, Reason::ProbeTimeout);
    }
    let samples = parsed(&test_api.get("/metrics").body);
    let series = "evenkeel_target_transitions_total{pool=\"app\",target=\"10.0.0.1:80\",to=\"down\",reason=\"probe-timeout\"}";
    let counted = samples[series];
    let untold = samples["evenkeel_target_transitions_untold_total"];
    assert!(counted >= 1_024.0, "{counted}");
    assert_eq!(counted + untold, 5_000.0);
}

#[test]
fn stalled_scraper_holds_one_of_few_permits() {
    let targets: Vec<String> =
        (0..10_000).map(|n| format!("\"10.1.{}.{}:8080\"", n / 250, n % 250)).collect();
    let test_api =
        TestApi::with(&format!("{CONFIG}\n[pool.big]\ntargets = [{}]\n", targets.join(", ")), None);
    let mut idle: Vec<_> = (0..4)
        .map(|_| {
            let mut stream = test_api.open("/metrics", &[]);
            // A busy machine takes seconds for each of these pages.
            stream.set_read_timeout(Some(6 * super::harness::WAIT_TIMEOUT)).unwrap();
            std::io::Read::read_exact(&mut stream, &mut [0; 12]).unwrap();
            stream
        })
        .collect();
    let rejected = test_api.get("/metrics");
    assert_eq!((rejected.status, rejected.rejection().reason.as_str()), (503, "overloaded"));
    assert_eq!(test_api.get("/health").status, 200);
    drop(idle.pop());
    let deadline = Instant::now() + super::harness::WAIT_TIMEOUT;
    while test_api.get("/metrics").status != 200 {
        assert!(Instant::now() < deadline, "the place is not given back");
    }
}

/// A test API with `count` more targets, each of which has responded once.
fn api_with_targets(count: usize) -> TestApi {
    let targets: Vec<String> =
        (0..count).map(|n| format!("\"10.1.{}.{}:8080\"", n / 250, n % 250)).collect();
    let text = format!("{CONFIG}\n[pool.big]\ntargets = [{}]\n", targets.join(", "));
    let test_api = TestApi::with(CONFIG, None);
    test_api.registry.apply(config(&text));
    let worker = test_api.worker();
    let pool = test_api.pool("big");
    for n in 0..pool.targets.len() {
        lease(&pool, &worker, &format!("192.0.2.1:{}", n + 1)).record_response(200, n as u64);
    }
    test_api
}

#[test]
fn the_page_takes_time_in_proportion_to_its_targets() {
    let small = api_with_targets(1_000);
    let large = api_with_targets(10_000);
    let time = |test_api: &TestApi, pages: usize| {
        let begun = Instant::now();
        for _ in 0..pages {
            assert_eq!(test_api.get("/metrics").status, 200);
        }
        begun.elapsed()
    };
    // Both are the same work, so a slow machine slows both alike; if it were quadratic, the large
    // page would take ten times as long. That would show in every run, whereas a stall spoils only
    // one.
    assert!((0..5).any(|_| time(&large, 1) < time(&small, 10) * 3));
}

#[test]
fn page_covers_ten_thousand_targets() {
    let test_api = api_with_targets(10_000);
    let page = test_api.get("/metrics").body;
    assert!(page.len() > 20 << 20, "{} bytes", page.len());
    assert_eq!(page.matches("# TYPE evenkeel_target_latency_seconds ").count(), 1);
    assert!(test_api.get("/health").status == 200);
}
