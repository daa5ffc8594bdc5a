use DeploymentState::{Canary, Failed, Passed, Ready, Waiting};
use evenkeel_deploy::Traffic;
use evenkeel_types::SplitMix64;
use serde_json::json;

use super::*;

const START: Duration = Duration::ZERO;
const MOMENT: Duration = Duration::from_millis(1);

/// A deployment with a canary.
fn start(hold: bool) -> Coordinator {
    let request =
        json!({ "targets": ["a:1"], "hold": hold, "canary": { "percent": 10, "duration_ms": 1 } });
    let view = json!({
        "id": "id", "state": "waiting", "message": "", "targets": ["a:1"], "old_targets": [],
        "probes": [], "warnings": [],
    });
    let request = serde_json::from_value(request).unwrap();
    Coordinator::new("app", &request, serde_json::from_value(view).unwrap(), START)
}

/// Running nodes in these states, whose canaries have had 50 requests each.
fn nodes(states: &[DeploymentState]) -> BTreeMap<String, Member> {
    let mut members = BTreeMap::new();
    for (index, &state) in states.iter().enumerate() {
        let progress = RolloutProgress {
            id: "id".into(),
            state,
            reason: None,
            message: state.to_string(),
            probes: Vec::new(),
            canary_requests: 50,
            canary: None,
        };

        let mut member = Member { lease: Some(String::new()), ..Member::default() };
        member.report.rollouts.insert("app".into(), progress);
        members.insert(format!("n{index}"), member);
    }
    members
}

fn poll(coordinator: &mut Coordinator, states: &[DeploymentState]) -> Result<Step, Failure> {
    coordinator.poll(Ok(&nodes(states)), START)
}

#[test]
fn each_step_waits_for_the_slowest_node_and_for_the_client() {
    let own = &mut start(true);
    assert_eq!(poll(own, &[Ready, Ready]), Ok(Step::Wait));
    own.handle_client(Some(Ready), START);
    assert_eq!(poll(own, &[Ready, Waiting]), Ok(Step::Wait));

    // The first write of the release is lost.
    for _ in 0..2 {
        assert_eq!(poll(own, &[Ready, Ready]), Ok(Step::Release));
    }
    own.handle_released();
    assert_eq!(poll(own, &[Ready, Canary]), Ok(Step::Wait));

    assert_eq!(poll(own, &[Passed, Passed]), Ok(Step::Wait));
    own.handle_client(Some(Passed), START);
    assert_eq!(poll(own, &[Passed, Canary]), Ok(Step::Wait));
    let figures = "on all running nodes (2), after 100 requests".to_owned();
    assert_eq!(poll(own, &[Passed, Passed]), Ok(Step::Switch(figures)));
}

#[test]
fn a_failed_node_or_too_few_requests_fail_all() {
    assert_eq!(poll(&mut start(false), &[Passed, Failed]).unwrap_err().message, "node n1: failed");
    assert_eq!(poll(&mut start(false), &[Passed]).unwrap_err().reason, "canary-too-few-requests");
}

#[test]
fn a_silent_node_or_store_is_awaited_for_longer_than_a_lease() {
    let mut members = nodes(&[Ready, Ready]);
    members.get_mut("n1").unwrap().report.rollouts.get_mut("app").unwrap().id = "earlier".into();

    for read in [Ok(&members), Err(&StoreError::Contended)] {
        let mut own = start(false);
        assert_eq!(own.poll(read, SILENCE_TIMEOUT), Ok(Step::Wait));
        own.poll(read, SILENCE_TIMEOUT + MOMENT).unwrap_err();
    }

    members.get_mut("n1").unwrap().lease = None;
    assert_eq!(start(false).poll(Ok(&members), SILENCE_TIMEOUT), Ok(Step::Release));
}

#[test]
fn nothing_switches_without_the_client_or_the_lease() {
    let passed = nodes(&[Passed, Passed]);
    for end in [Coordinator::handle_cancel, Coordinator::handle_lease_lost] {
        let mut own = start(false);
        end(&mut own);
        assert_eq!(own.poll(Ok(&passed), START).unwrap_err().reason, "deployment-cancelled");
    }

    let mut held = start(true);
    held.handle_client(None, CLIENT_TIMEOUT);
    assert_eq!(held.poll(Ok(&passed), 2 * CLIENT_TIMEOUT), Ok(Step::Wait));
    held.poll(Ok(&passed), 2 * CLIENT_TIMEOUT + MOMENT).unwrap_err();
}

/// Five nodes give the canary 40 requests each, of which one in `odds` fails. One in 200 is normal.
fn is_rolled_back(seed: u64, odds: u64) -> bool {
    let mut random = SplitMix64::new(seed);
    let mut draw = |requests: u64, odds| {
        let errors = (0..requests).filter(|_| random.below(odds) == 0).count() as u64;
        Traffic { requests, errors, latencies_us: [(2_048, requests)].into(), ..Traffic::default() }
    };

    let mut members = nodes(&[Passed; 5]);
    for progress in members.values_mut().flat_map(|member| member.report.rollouts.values_mut()) {
        progress.canary =
            Some(Comparison { new: draw(40, odds), old: draw(360, 200), is_warming_up: false });
    }
    start(false).poll(Ok(&members), START).is_err_and(|failure| failure.reason == "canary-errors")
}

#[test]
fn the_errors_of_all_nodes_are_added_up() {
    let rollbacks = |odds| (0..1_000).filter(|seed| is_rolled_back(*seed, odds)).count();
    assert_eq!(rollbacks(7), 1_000);
    assert!(rollbacks(200) <= 10);
}
