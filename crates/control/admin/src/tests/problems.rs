//! Which states are problems, and in which order.

use std::collections::BTreeMap;

use evenkeel_admin_api::{Listener, Overview, ReasonClass, Status};
use evenkeel_health::Outcome;
use evenkeel_state::ErrorDetail;
use evenkeel_types::{ClientAddr, Reason};

use super::harness::{TestApi, admit};
use crate::FileStatus;

const LISTENER: &str = "[listener.web]\nbind = '127.0.0.1:8081'\nprotocol = 'http'\npool = 'app'\n";
const PROBED: &str = "targets = ['10.0.0.1:80', '10.0.0.2:80']\nhealth.check = 'tcp'";

fn problems(test_api: &TestApi) -> Vec<String> {
    let status: Status = test_api.read("/api/v1/status");
    let all = status.problems.iter();
    all.map(|one| format!("{} {}: {}", one.severity, one.kind, one.message)).collect()
}

/// Gives the pool's targets these states: `up`, `drained`, or the reason of a failed probe.
fn set_states(test_api: &TestApi, pool: &str, states: &[&str]) {
    for (target, state) in test_api.pool(pool).targets.iter().zip(states) {
        let outcome = match *state {
            "up" | "drained" => Outcome::ProbeOk,
            reason => Outcome::ProbeFailed(reason.parse().unwrap()),
        };
        test_api.registry.health().handle(pool, &[(target.id, outcome)]);
        if *state == "drained" {
            let path = format!("/api/v1/pools/{pool}/targets/{}/drain", target.address);
            assert_eq!(test_api.call("POST", &path, &[], b"").status, 200);
        }
    }
    test_api.registry.flush();
}

#[test]
fn only_targets_that_do_not_work_or_are_missed_are_problems() {
    let unavailable = "critical pool-unavailable: Pool app has no available target.";
    for (keys, states, expected) in [
        ("", ["up", "up"], ""),
        ("", ["up", "probe-wrong-role"], ""),
        ("", ["up", "drained"], ""),
        (
            "",
            ["up", "probe-refused"],
            "warning targets-down: Target 10.0.0.2:80 of pool app is down (probe-refused).",
        ),
        ("", ["drained", "drained"], "warning pool-unavailable: Pool app has no available target."),
        ("", ["probe-wrong-role", "probe-wrong-role"], unavailable),
        ("fail_open = true", ["probe-refused", "probe-refused"], unavailable),
        (
            "fail_open = true",
            ["probe-wrong-role", "drained"],
            "warning pool-unavailable: Pool app has no available target, and uses a server of another role.",
        ),
        (
            "emergency = '10.0.0.9:80'",
            ["probe-refused", "drained"],
            "warning pool-unavailable: Pool app has no available target, and uses its emergency target 10.0.0.9:80.",
        ),
    ] {
        let test_api = TestApi::with(&format!("{LISTENER}[pool.app]\n{PROBED}\n{keys}"), None);
        set_states(&test_api, "app", &states);
        assert_eq!(problems(&test_api).concat(), expected, "{keys} {states:?}");
        let metric =
            format!("_unavailable{{pool=\"app\"}} {}\n", u8::from(expected == unavailable));
        assert!(test_api.get("/metrics").body.contains(&metric), "{keys} {states:?}");
    }
}

#[test]
fn the_pool_of_a_site_that_is_switched_off_is_in_maintenance_unless_another_site_needs_it() {
    let site = |name: &str, is_off: bool| {
        format!("[site.'{name}']\nlistener = 'web'\npool = 'shop'\nmaintenance = {is_off}\n")
    };

    let dead = ["probe-refused"; 2];
    for (is_other_off, states, expected) in [
        (true, ["up", "up"], None),
        (true, ["up", "probe-refused"], Some("notice targets-down")),
        (true, dead, Some("notice pool-unavailable: Pool shop is in maintenance.")),
        (false, dead, Some("critical pool-unavailable: Pool shop has no available target.")),
    ] {
        let sites = site("a.test", true) + &site("b.test", is_other_off);
        let pools = format!("[pool.app]\ntargets = ['10.0.0.3:80']\n[pool.shop]\n{PROBED}\n");
        let test_api = TestApi::with(&format!("{LISTENER}{pools}{sites}"), None);
        set_states(&test_api, "shop", &states);

        let found = problems(&test_api);
        assert_eq!(found.len(), usize::from(expected.is_some()), "{found:?}");
        assert!(found.concat().starts_with(expected.unwrap_or_default()), "{found:?}");
    }
}

#[test]
fn the_problem_of_a_pool_names_its_sites() {
    for (names, expected) in [
        (&["a.test"][..], " This affects a.test."),
        (&["a.test", "b.test"], " This affects a.test and b.test."),
        (&["a.test", "b.test", "c.test"], " This affects a.test and 2 more sites."),
        (&["app"], ""),
    ] {
        let sites =
            names.iter().map(|name| format!("[site.'{name}']\nlistener = 'web'\npool = 'app'\n"));
        let config = format!("{LISTENER}[pool.app]\n{PROBED}\n{}", String::from_iter(sites));
        let test_api = TestApi::with(&config, None);
        set_states(&test_api, "app", &["probe-refused", "probe-refused"]);

        let text =
            format!("critical pool-unavailable: Pool app has no available target.{expected}");
        assert_eq!(problems(&test_api), [text]);
    }
}

#[test]
fn a_target_that_is_down_is_called_by_its_name() {
    let targets = "targets = ['10.0.0.1:80', { address = '10.0.0.2:80', name = 'web2' }]";
    let test_api = TestApi::with(&format!("{LISTENER}[pool.app]\n{targets}\nhealth = {{}}"), None);
    set_states(&test_api, "app", &["up", "probe-refused"]);

    let message = "Target web2 (10.0.0.2:80) of pool app is down (probe-refused).";
    assert_eq!(problems(&test_api), [format!("warning targets-down: {message}")]);
}

#[test]
fn problems_are_ranked_and_unused_pools_may_be_empty() {
    let test_api = TestApi::with(
        &format!(
            "{LISTENER}[[listener.web.route]]\nwhen.path = '/a'\nsplit = {{ empty = 1, blue = 0 }}\n\
             [pool.app]\ntargets = ['10.0.0.1:80']\ndiscover.dns = 'app.test:80'\n\
             [pool.blue]\n{PROBED}\n[pool.old]\n{PROBED}\n\
             [pool.spare]\ntargets = []\n[pool.empty]\ntargets = []"
        ),
        None,
    );
    set_states(&test_api, "blue", &["drained", "drained"]);
    set_states(&test_api, "old", &["probe-timeout", "probe-refused"]);
    let error = ErrorDetail { reason: Reason::DiscoveryFailed, what: "no response".into() };
    test_api.registry.discovery().record("app", Some(error));
    test_api.process.state().file_status =
        FileStatus { rejection: Some("e.toml:1:1: bad".into()), has_unsaved_changes: true };
    assert_eq!(
        problems(&test_api),
        [
            "critical pool-unavailable: Pool empty has no targets.",
            "warning reload-rejected: The last reload was rejected, and changed nothing: e.toml:1:1: bad.",
            "warning targets-down: 2 of 2 targets of pool old do not work.",
            "warning discovery-failing: The targets of pool app may be out of date: no response.",
            "notice unsaved-changes: The configuration has unsaved changes, which a reload undoes.",
        ]
    );
    let overview: Overview = test_api.read("/api/v1/overview");
    let subjects: Vec<_> = overview.problems.iter().map(|one| one.subject.as_deref()).collect();
    assert_eq!(subjects, [Some("empty"), None, Some("old"), Some("app"), None]);

    test_api.process.state().file_status.rejection = Some("did you mean `bind`?".into());
    assert!(problems(&test_api)[1].ends_with("did you mean `bind`?"));
}

#[test]
fn normal_endings_are_not_errors() {
    let test_api = TestApi::new();
    let worker = test_api.worker();
    let connection = admit(&worker, "web", ClientAddr::Ip("10.9.9.9:1".parse().unwrap()));
    for reason in [Reason::Moved, Reason::Finished, Reason::NoTarget] {
        connection.counters().connection_ends.count_all(reason, 3);
        connection.counters().request_ends.count_all(reason, 2);
    }
    let listeners: Vec<Listener> = test_api.read("/api/v1/listeners");
    assert_eq!(listeners[0].errors, BTreeMap::from([("no-target".to_owned(), 3)]));
    let classes: BTreeMap<String, ReasonClass> = test_api.read("/api/v1/reasons/classes");
    assert_eq!(
        ["moved", "bad-host", "no-target", "drained"].map(|reason| classes[reason].as_str()),
        ["normal", "rejection", "failure", "change"]
    );
}
