use std::time::Duration;

use clap::Parser;
use evenkeel_admin_api::{Answers, Latency, Traffic};

use super::*;
use crate::cli::{Cli, CliCommand};
use crate::fake_api::{FakeApi, FakeResponse};

pub(crate) fn seen(state: TargetState, in_flight: u64) -> ApiTarget {
    ApiTarget {
        pool: "app".into(),
        address: "10.0.0.1:80".into(),
        id: 1,
        state,
        reason: None,
        weight: 1,
        name: None,
        labels: [].into(),
        priority: 0,
        max_connections: None,
        emergency: false,
        pending: false,
        standby: false,
        resolved: Vec::new(),
        stale_since: None,
        stale_reason: None,
        fault: None,
        in_flight,
        finite_requests: 0,
        requests: 0,
        connects: 0,
        connect_errors: 0,
        reused: 0,
        answers: Answers::default(),
        failures: 0,
        retries: 0,
        failures_in_a_row: 0,
        bytes_to: 0,
        bytes_from: 0,
        latency: Latency::default(),
        recent: Traffic::default(),
    }
}

fn place() -> TargetArgs {
    TargetArgs {
        pool: evenkeel_types::PoolName::new("app").unwrap(),
        address: "10.0.0.1:80".parse().unwrap(),
    }
}

/// Runs `evenkeel target …` against a server that accepts everything. Returns the request.
fn sent_request(words: &[&str]) -> (String, String) {
    let api = FakeApi::start(|_| FakeResponse::Json(200, String::new()));
    let cli = Cli::try_parse_from([&["evenkeel", "target"], words].concat()).unwrap();
    let CliCommand::Target(target) = cli.subcommand else { panic!("{words:?}") };
    execute(&mut api.client(), &target).unwrap();
    let mut requests = api.received();
    assert_eq!(requests.len(), 1);
    let requests = requests.remove(0);
    (requests.line, requests.body)
}

#[test]
fn every_change_is_one_request() {
    let of = |line: &str, body: &str| (line.to_owned(), body.to_owned());
    assert_eq!(
        sent_request(&[
            "add",
            "app",
            "10.0.0.1:80",
            "--weight",
            "3",
            "--max-connections",
            "9",
            "--save"
        ]),
        of(
            "POST /api/v1/pools/app/targets",
            r#"{"address":"10.0.0.1:80","weight":3,"max_connections":9,"save":true}"#
        )
    );
    assert_eq!(
        sent_request(&["remove", "app", "unix:/run/a.sock", "--save"]),
        of("DELETE /api/v1/pools/app/targets/unix:%2Frun%2Fa.sock?save=1", "")
    );
    let path = "/api/v1/pools/app/targets/10.0.0.1:80";
    assert_eq!(sent_request(&["remove", "app", "10.0.0.1:80"]), of(&format!("DELETE {path}"), ""));
    assert_eq!(
        sent_request(&[
            "set",
            "app",
            "10.0.0.1:80",
            "--priority",
            "2",
            "--max-connections",
            "none"
        ]),
        of(&format!("PATCH {path}"), r#"{"priority":2,"max_connections":null}"#)
    );
    assert_eq!(
        sent_request(&["drain", "app", "10.0.0.1:80"]),
        of(&format!("POST {path}/drain"), "")
    );
    assert_eq!(
        sent_request(&["enable", "app", "10.0.0.1:80"]),
        of(&format!("PATCH {path}"), r#"{"state":"enabled"}"#)
    );
    assert_eq!(
        sent_request(&["disable", "app", "10.0.0.1:80"]),
        of(&format!("PATCH {path}"), r#"{"state":"disabled"}"#)
    );
}

#[test]
fn response_shows_the_target_status() {
    let describe = |seen: &ApiTarget| {
        describe_change(&place(), "changed", true, serde_json::to_string(seen).unwrap().as_bytes())
    };
    let limited = ApiTarget { priority: 2, max_connections: Some(1), ..seen(TargetState::Up, 5) };
    assert_eq!(
        describe(&limited),
        "changed 10.0.0.1:80 in app, and saved: up, weight 1, priority 2, at most 1 connection, 5 in flight\n"
    );
    let body = serde_json::to_string(&seen(TargetState::Draining, 37)).unwrap();
    let drain = super::describe_change(&place(), "draining", false, body.as_bytes());
    assert_eq!(drain, "draining 10.0.0.1:80 in app: weight 1, 37 in flight\n");
    let drained = ApiTarget { weight: 0, ..seen(TargetState::Draining, 0) };
    assert!(describe(&drained).contains("draining (its weight is 0)"), "{}", describe(&drained));
    let down = ApiTarget { reason: Some("probe-timeout".into()), ..seen(TargetState::Down, 0) };
    assert!(describe(&down).contains("down (probe-timeout)"), "{}", describe(&down));
}

/// Follows a drain with these successive states; the last one repeats.
fn followed(
    polls: Vec<Vec<ApiTarget>>,
    timeout: Option<Duration>,
) -> (Vec<String>, Result<String, CliError>) {
    followed_by(polls, timeout, None)
}

fn followed_by(
    polls: Vec<Vec<ApiTarget>>,
    timeout: Option<Duration>,
    then: Option<DrainAction>,
) -> (Vec<String>, Result<String, CliError>) {
    let mut polls = polls.into_iter();
    let mut last = Vec::new();
    let api = FakeApi::start(move |requests| {
        if requests.line.starts_with("DELETE /api/v1/connections?pool=app&target=10.0.0.1:80") {
            last = vec![seen(TargetState::Draining, 0)];
            return FakeResponse::Json(200, r#"{"closed":2}"#.into());
        }
        if requests.line.ends_with("/fleet") {
            let body = r#"{"error":{"reason":"not-found","message":"this is no node of a fleet"}}"#;
            return FakeResponse::Json(404, body.into());
        }
        if !requests.line.ends_with("/targets") {
            return FakeResponse::Json(200, "[]".into());
        }
        last = polls.next().unwrap_or_else(|| last.clone());
        FakeResponse::Json(200, serde_json::to_string(&last).unwrap())
    });
    let mut lines = Vec::new();
    let print = |line: &str| {
        lines.push(line.trim_end().to_owned());
        Ok(true)
    };
    let end = Drain::Target(&place()).wait(
        &mut api.client(),
        WaitOptions { timeout, idle: None, then },
        &mut drain_report(false, print),
    );
    (lines, end)
}

#[test]
fn a_drain_is_followed_to_its_end() {
    let polls = [37, 37, 5, 0].map(|n| vec![seen(TargetState::Draining, n)]).to_vec();
    let (lines, end) = followed(polls, None);
    assert_eq!(lines, ["37 in flight", "5 in flight", "0 in flight"]);
    assert_eq!(end.unwrap(), "drained 10.0.0.1:80 in app\n");
}

#[test]
fn drain_timeout_fails_but_the_drain_continues() {
    let (_, end) =
        followed(vec![vec![seen(TargetState::Draining, 2)]], Some(Duration::from_millis(20)));
    let failure = end.unwrap_err();
    assert_eq!(failure.exit, Exit::Failed);
    assert!(
        failure.message.contains("still has 2 in flight, and continues to drain"),
        "{}",
        failure.message
    );
}

#[test]
fn remaining_connections_are_closed_on_request() {
    let polls = vec![vec![seen(TargetState::Draining, 2)]];
    let (lines, end) =
        followed_by(polls, Some(Duration::from_millis(20)), Some(DrainAction::Close));
    assert_eq!(lines, ["2 in flight"]);
    assert_eq!(end.unwrap(), "closed 2 connections of 10.0.0.1:80 in app\n");
}

#[test]
fn drain_wait_ends_when_target_is_removed_or_enabled() {
    let emergency = ApiTarget { emergency: true, ..seen(TargetState::Up, 1) };
    let (_, end) = followed(vec![vec![seen(TargetState::Draining, 2)], vec![emergency]], None);
    assert_eq!(end.unwrap(), "10.0.0.1:80 is no longer in app\n");
    let (_, end) =
        followed(vec![vec![seen(TargetState::Draining, 2)], vec![seen(TargetState::Up, 2)]], None);
    assert!(end.unwrap_err().message.contains("is no longer draining"));
}
