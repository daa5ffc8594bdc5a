//! A target that turns its clients away at once must not attract them.

use std::time::{Duration, Instant};

use evenkeel_admin_api::TargetState;
use evenkeel_testkit::{Config, Load, LoadPlan, Origin, ScriptedServer, WAIT_TIMEOUT, wait_until};

use crate::support::start;

#[test]
fn a_target_with_429_does_not_drain_the_queue() {
    let [good, refusing] = ["good", "refusing"].map(Origin::start);
    good.set(|origin| origin.delay_head = Duration::from_millis(10));
    refusing.set(|origin| origin.status = 429);

    let config = Config::http().target_with(&good, "max_connections = 2").target(&refusing);
    let proxy = start(config.pool("limits.queue_timeout = '1h'"));
    let begun = Instant::now();
    let load = Load::start(proxy.web(), LoadPlan { connections: 8, ..LoadPlan::default() });
    load.wait_responses(200);

    // The first requests of all clients, three for the streak, and the tests.
    let refused = refusing.journal().len();
    assert!(refused <= 8 + 3 + 3 + begun.elapsed().as_secs() as usize, "{refused}");

    refusing.set(|origin| origin.status = 200);
    wait_until("its return", WAIT_TIMEOUT, || refusing.journal().len() > refused + 100);
}

#[test]
fn a_tcp_target_that_accepts_and_closes_is_ejected() {
    let [a, b] = ["a", "b"].map(Origin::start);
    let closing = ScriptedServer::start(drop);
    let proxy = start(Config::tcp().target(&a).target(&b).target(&closing));

    let plan = LoadPlan { rate: 200, requests_per_connection: Some(1), ..LoadPlan::default() };
    let _load = Load::start(proxy.web(), LoadPlan { connections: 4, ..plan });
    let target = || proxy.admin.target("app", &closing);
    wait_until("the ejection", WAIT_TIMEOUT, || target().state == TargetState::Ejected);
    assert!((5..30).contains(&target().failures), "{:?}", target());
}
