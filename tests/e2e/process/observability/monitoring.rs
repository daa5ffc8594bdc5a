//! The Grafana dashboard and the alerts query only metrics, labels and values that a running proxy
//! has.

use std::collections::{BTreeMap, BTreeSet};

use evenkeel_admin_api::SiteState;
use evenkeel_testkit::{
    Client, Config, Origin, TempDir, TestCa, WAIT_TIMEOUT, command, need, wait_until,
};
use evenkeel_types::Reason;
use serde_json::{Value, json};

use crate::process::observability::metrics::parsed;
use crate::support::start;

const DASHBOARD: &str = include_str!("../../../../packaging/monitoring/grafana.json");
const ALERTS: &str = include_str!("../../../../packaging/monitoring/alerts.yml");
const ALERT_TESTS: &str = include_str!("../../../../packaging/monitoring/alerts_test.yml");

/// Words of PromQL and Grafana, and what Prometheus adds itself.
const BUILTIN_WORDS: &str = "sum min max by without or unless on rate increase topk bottomk histogram_quantile label_values __rate_interval labels up job instance";

/// The values of each label of each metric.
type Metrics = BTreeMap<String, BTreeMap<String, BTreeSet<String>>>;

fn real_metrics() -> Metrics {
    let origin = Origin::start("a");
    let dir = TempDir::new();
    let certificate = dir.path().join("site.pem");
    let source = dir.write("feed.toml", &format!("targets = ['{origin}']"));
    TestCa::new("monitoring").issue(&["example.com"]).write(&certificate);
    let config = Config::http().target(&origin).add_listener(
        "secure",
        "http",
        "found",
        &format!("tls.certificates = [{certificate:?}]"),
    );
    let proxy = start(config.append(format!("[pool.found]\ndiscover.file = {source:?}")));
    assert_eq!(Client::connect(proxy.web()).get("/").status, 200);
    wait_until("the end of the connection", WAIT_TIMEOUT, || {
        proxy
            .admin
            .request("GET", "/metrics", "")
            .text()
            .contains("\nevenkeel_connections_ended_total{")
    });
    let mut metrics = Metrics::new();
    for (name, labels, _) in parsed(&proxy.admin.request("GET", "/metrics", "").text()).1 {
        let known = metrics.entry(name).or_default();
        for (label, value) in labels.split(',').filter_map(|pair| pair.split_once('=')) {
            known.entry(label.to_owned()).or_default().insert(value.trim_matches('"').to_owned());
        }
    }
    metrics
}

fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_')
        .filter(|word| word.starts_with(|c: char| !c.is_ascii_digit()))
}

/// What a query and its caption name that does not exist.
fn unknown<'t>(query: &'t str, caption: &'t str, metrics: &Metrics) -> Vec<&'t str> {
    // The two sides share only the label `instance`, and the caption is about the left one.
    if let Some((left, right)) = query.split_once(" unless on (instance) ") {
        return [unknown(left, caption, metrics), unknown(right, "", metrics)].concat();
    }

    let used: Vec<_> = words(query).filter_map(|word| metrics.get(word)).collect();
    // A label that `without` removes need not be one of every metric in the query.
    let is_label = |word: &str| {
        let count = used.iter().filter(|labels| labels.contains_key(word)).count();
        count > 0 && (count == used.len() || query.contains(&format!("without ({word})")))
    };
    let placeholders = caption.split("{{").skip(1).filter_map(|rest| rest.split("}}").next());
    let names = query.split('"').step_by(2).chain(placeholders).flat_map(words);
    let mut unknown: Vec<_> = names
        .filter(|word| {
            !metrics.contains_key(*word)
                && !is_label(word)
                && !words(BUILTIN_WORDS).any(|known| known == *word)
        })
        .collect();
    for (before, values) in query.split('"').step_by(2).zip(query.split('"').skip(1).step_by(2)) {
        let exists = |value: &str| match words(before).last().unwrap() {
            "job" => true,
            "state" if query.contains("evenkeel_site_state") => SiteState::WORDS.contains(&value),
            "reason" => Reason::ALL.iter().any(|reason| reason.as_str() == value),
            label => {
                value.starts_with('$')
                    || used
                        .iter()
                        .any(|labels| labels.get(label).is_some_and(|all| all.contains(value)))
            }
        };
        unknown.extend(values.split('|').filter(|value| !exists(value)));
    }
    unknown
}

/// The queries of the board's panels, with their captions.
fn panels(board: &Value) -> Vec<(&str, &str)> {
    let targets = board["panels"]
        .as_array()
        .unwrap()
        .iter()
        .filter_map(|panel| panel["targets"].as_array())
        .flatten();
    targets
        .map(|target| (target["expr"].as_str().unwrap(), target["legendFormat"].as_str().unwrap()))
        .collect()
}

#[test]
fn dashboard_and_alerts_use_only_existing_metrics() {
    let (metrics, board): (_, Value) = (real_metrics(), serde_json::from_str(DASHBOARD).unwrap());
    let mut queries = panels(&board);
    let variables = board["templating"]["list"]
        .as_array()
        .unwrap()
        .iter()
        .filter(|variable| variable["type"] == "query");
    queries.extend(variables.map(|variable| (variable["query"].as_str().unwrap(), "")));
    queries.extend(ALERTS.split("expr: ").skip(1).map(|rule| rule.split_once('\n').unwrap()));
    assert!(queries.len() > 30);
    for (query, caption) in queries {
        assert_eq!(unknown(query, caption, &metrics), [""; 0], "{query}");
    }
    let wrong = r#"sum by (route) (evenkeel_pool_targets{state="down|dead"}) / evenkeel_nothing"#;
    assert_eq!(
        unknown(wrong, "{{target}}", &metrics),
        ["route", "evenkeel_nothing", "target", "dead"]
    );
}

#[test]
#[ignore = "needs promtool"]
fn prometheus_accepts_the_alerts_and_dashboard_queries() {
    need!("promtool");
    let dir = TempDir::new();
    let board = serde_json::from_str(DASHBOARD).unwrap();
    let rule = |(index, (query, _)): (usize, (&str, &str))| json!({ "record": format!("panel{index}"), "expr": query.replace("$__rate_interval", "1m") });
    let rules: Vec<_> = panels(&board).into_iter().enumerate().map(rule).collect();
    let files = [
        dir.write("alerts.yml", ALERTS),
        dir.write(
            "board.yml",
            &json!({ "groups": [{ "name": "board", "rules": rules }] }).to_string(),
        ),
    ];
    let output = command("promtool").args(["check", "rules"]).args(files).output().unwrap();
    assert!(output.status.success(), "{output:?}");
}

#[test]
#[ignore = "needs promtool"]
fn every_alert_has_a_case_in_which_it_fires_and_one_in_which_it_does_not() {
    let cases: Vec<&str> = ALERT_TESTS.split("alertname: ").skip(1).collect();
    for alert in ALERTS.split("- alert: ").skip(1).filter_map(|rule| rule.lines().next()) {
        let own = cases.iter().filter(|case| words(case).next() == Some(alert));
        let is_silent: BTreeSet<bool> = own.map(|case| case.contains("exp_alerts: []")).collect();
        assert_eq!(is_silent.len(), 2, "{alert} lacks a case in alerts_test.yml");
    }
    need!("promtool");
    let dir = TempDir::new();
    dir.write("alerts.yml", ALERTS);
    let file = dir.write("alerts_test.yml", ALERT_TESTS);
    let output = command("promtool").args(["test", "rules"]).arg(file).output().unwrap();
    assert!(output.status.success(), "{output:?}");
}
