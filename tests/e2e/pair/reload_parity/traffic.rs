//! State that traffic has built up.

use evenkeel_admin_api::TargetState;
use evenkeel_testkit::{Client, Config, Origin, ScriptedServer, WAIT_TIMEOUT, wait_until};

use super::{Apply, get};
use crate::pair::helpers::client_address;
use crate::support::start;

pub(super) fn rate_limit_budgets_stay_used(apply: Apply) {
    let origin = Origin::start("a");
    let limit = |burst: u32| format!("rate_limit = {{ rate = '1/d', burst = {burst} }}");
    let config = |first: &str| {
        let route = format!("pool = 'app'\n{}", limit(2));
        let config = Config::http().target(&origin).listener(limit(6));
        config.route(format!("path = '{first}'"), &route).route("path = '/login'", &route)
    };
    let proxy = start(config("/old"));
    let allowed = |client: u32, path: &str, requests: usize| {
        let mut client = Client::connect_from(client_address(client), proxy.web());
        (0..requests).take_while(|_| client.get(path).status == 200).count()
    };
    assert_eq!([allowed(1, "/", 4), allowed(2, "/login", 2), allowed(3, "/old", 2)], [4, 2, 2]);
    proxy.write_config(config("/new"));
    let _new = apply.to(&proxy);
    let left = [allowed(1, "/", 9), allowed(2, "/login", 9), allowed(3, "/new", 9)];
    assert_eq!((left, allowed(4, "/", 9)), ([2, 0, 2], 6));
}

pub(super) fn metrics_continue(apply: Apply) {
    let origin = Origin::start("a");
    let config = Config::http().target(&origin).route("path = '/a'", "name = 'a'\npool = 'app'");
    let proxy = start(config.append("[access_log]\npath = '/dev/full'"));
    let metrics = || {
        let of_route = |name| proxy.admin.metric(name, &["route=\"a\""]);
        [
            of_route("evenkeel_route_requests_total"),
            of_route("evenkeel_route_answers_total"),
            of_route("evenkeel_route_latency_seconds_count"),
            proxy.admin.metric("evenkeel_access_log_dropped_total", &[]),
        ]
    };
    let send = |total: f64| {
        assert_eq!([(); 3].map(|()| Client::connect(proxy.web()).get("/a").status), [200; 3]);
        wait_until("the counts", WAIT_TIMEOUT, || metrics() == [total; 4]);
    };
    send(3.0);
    let _new = apply.to(&proxy);
    assert_eq!(metrics(), [3.0; 4]);
    send(6.0);
}

pub(super) fn breakers_and_ejections_continue(apply: Apply) {
    let [good, bad] = ["good", "bad"].map(Origin::start);
    bad.set(|behaviour| behaviour.status = 500);
    let breaker = |time: &str| {
        format!(
            "passive = false\nbreaker = {{ min_requests = 2, open_for = '{time}', max_open_for = '1h' }}"
        )
    };
    let proxy = start(
        Config::http()
            .targets([&good, &bad])
            .pool("passive = { min_requests = 2, eject_for = '1h', max_eject_for = '1h' }")
            .route("path = '/open'", "pool = 'open'")
            .route("path = '/half'", "pool = 'half'")
            .add_pool("open", [&bad], &breaker("1h"))
            .add_pool("half", [&bad], &breaker("10ms")),
    );
    let state = |pool| proxy.admin.target(pool, &bad).state;
    for (pool, path) in [("app", "/"), ("open", "/open"), ("half", "/half")] {
        wait_until(pool, WAIT_TIMEOUT, || {
            Client::connect(proxy.web()).get(path);
            matches!(state(pool), TargetState::Ejected | TargetState::Open | TargetState::HalfOpen)
        });
    }
    let expected = [TargetState::Ejected, TargetState::Open, TargetState::HalfOpen];
    wait_until("the states", WAIT_TIMEOUT, || ["app", "open", "half"].map(state) == expected);
    bad.reset_behaviour();
    let _new = apply.to(&proxy);
    assert_eq!(["app", "open", "half"].map(state), expected);
    let rejected = Client::connect(proxy.web()).get("/open");
    assert_eq!(rejected.status_and_reason(), (503, "breaker-open"));
    wait_until("the trials to close the breaker", WAIT_TIMEOUT, || {
        Client::connect(proxy.web()).get("/half");
        state("half") == TargetState::Up
    });
}

pub(super) fn an_added_target_waits_for_its_first_probe(apply: Apply) {
    let origin = Origin::start("a");
    let silent = ScriptedServer::start(|call| {
        let mut wire = call.into_reader();
        while wire.head().is_ok() {}
    });
    let health = "health = { check = 'http', path = '/health', interval = '10m', timeout = '5m' }";
    let config = Config::http().target(&origin).pool(health);
    let proxy = start(&config);
    wait_until("the probe", WAIT_TIMEOUT, || {
        proxy.admin.target("app", &origin).state == TargetState::Up
    });
    proxy.write_config(config.target(silent.addr()));
    let _new = apply.to(&proxy);
    assert!(proxy.admin.target("app", silent.addr()).pending);
    assert_eq!([(); 4].map(|()| get(proxy.web()).status), [200; 4]);
}

pub(super) fn slow_start_continues(apply: Apply) {
    let origins = ["old", "warming", "added"].map(Origin::start);
    let config = |count: usize| Config::http().targets(&origins[..count]).pool("slow_start = '1h'");
    let proxy = start(config(1));
    proxy.reload(config(2));
    proxy.write_config(config(3));
    let _new = apply.to(&proxy);
    let mut client = Client::connect(proxy.web());
    let to_old = (0..120).filter(|_| client.get("/").origin() == "old").count();
    assert!((95..=105).contains(&to_old), "{to_old} of 120 with shares of 10, 1 and 1");
}
