//! A day's worth of pool changes in one scenario, while clients send requests at a fixed rate.

use evenkeel_admin_api::TargetState;
use evenkeel_testkit::{Config, Load, LoadPlan, Origin, WAIT_TIMEOUT, reconcile, wait_until};

use crate::support::start;
use crate::targets::helpers::{set_weight, target_events, wait_state};

/// So many that a single failure is the difference between 100 % and 99.99 %.
const REQUESTS: u64 = 10_000;

fn config(targets: &[&Origin], prefix: &str) -> Config {
    Config::http()
        .targets(targets)
        .pool("passive = false")
        .pool("retry = { on = ['connect', 'stale', 'failure', '503'] }")
        .pool("breaker = { window = '1s', min_requests = 5, open_for = '200ms', max_open_for = '400ms' }")
        .route(
            "path = '/api/**'",
            format!("pool = 'app'\nrewrite = {{ strip_prefix = '/api', add_prefix = '{prefix}' }}"),
        )
}

#[test]
#[ignore = "takes long"]
fn targets_weights_rewrites_and_a_breaker_change_and_no_request_fails() {
    let [a, b, c, d] = ["a", "b", "c", "d"].map(Origin::start);
    let proxy = start(config(&[&a, &b], "/v1"));
    let path = "/api/x".to_owned();
    let methods = vec!["GET", "PUT"];
    let plan = LoadPlan {
        connections: 16,
        rate: 2_000,
        path,
        methods,
        body_bytes: 300,
        ..LoadPlan::default()
    };
    let load = Load::start(proxy.web(), plan);
    let served = || [&a, &b, &c].map(|origin| proxy.admin.target("app", origin).requests);
    load.wait_responses(500);

    proxy.admin.add_target("app", &c);
    c.wait_requests(100);
    set_weight(&proxy, &c, 8);
    let before = served();
    wait_until("the new weight to show", WAIT_TIMEOUT, || {
        let now = served();
        now[2] - before[2] > 200 + 4 * (now[1] - before[1])
    });
    proxy.admin.remove_target("app", &a);
    load.wait_responses(500);

    // A request that was routed before a reload selects from the targets after it. With both changes
    // in one reload, `d` could therefore see the old prefix.
    proxy.reload(config(&[&b, &c], "/v2"));
    load.wait_responses(500);
    proxy.reload(config(&[&b, &c, &d], "/v2"));
    d.wait_requests(100);

    // The default budget repeats a fifth of all requests. With an eighth, it lasts however late the
    // breaker is.
    set_weight(&proxy, &c, 6);
    b.set(|origin| origin.status = 503);
    let has_opened =
        || target_events(&proxy, &b).iter().any(|event| event.to == Some(TargetState::Open));
    wait_until("the breaker to open", WAIT_TIMEOUT, has_opened);
    load.wait_responses(500);
    b.reset_behaviour();
    wait_state(&proxy, &b, TargetState::Up);
    b.wait_requests(b.journal().len() + 100);

    while load.responses() < REQUESTS {
        load.wait_responses(100);
    }
    reconcile(&load.stop(), &[&a, &b, &c, &d].map(Origin::journal))
        .assert_all_succeeded("changes under load");
    for (origin, path) in [(&a, "/v1/x"), (&d, "/v2/x")] {
        assert!(origin.journal().entries().iter().all(|seen| seen.path == path), "{path}");
    }
}
