//! Permits never leak, however a request ends; and target selection terminates with every
//! algorithm.

use std::io::Write;
use std::thread;

use evenkeel_testkit::{
    ALGORITHMS, Client, Config, Evenkeel, HangPoint, Load, LoadPlan, Origin, Stream, WAIT_TIMEOUT,
    reconcile, wait_until,
};

use crate::support::start;
use crate::targets::helpers::{ms, send_pending_gets, wait_idle};

/// For about a second, ends requests in every possible way: responses, resets and closes from
/// either side, response and queue timeouts, and clients that give up.
fn churn(proxy: &Evenkeel, origins: [&Origin; 2]) {
    let web = proxy.web();
    let methods = vec!["GET", "POST"];
    let plan = LoadPlan {
        connections: 16,
        methods,
        body_bytes: 100,
        timeout: ms(3000),
        ..LoadPlan::default()
    };
    let load = Load::start(web, plan);
    for turn in 0..10 {
        let origin = origins[turn % 2];
        origin.set(|o| o.hang = Some([HangPoint::Respond, HangPoint::Read][turn % 2]));
        // Some of them are rejected while they connect, which is one more way to end.
        let mut gone: Vec<_> =
            (0..8).filter_map(|_| Stream::connect(&web.into(), ms(3000)).ok()).collect();
        for (n, client) in gone.iter_mut().enumerate() {
            let _ = client.write_all(b"GET / HTTP/1.1\r\nhost: x\r\n\r\n");
            if n % 2 == 0 {
                client.reset_on_close();
            }
        }
        thread::sleep(ms(if turn % 3 == 0 { 150 } else { 20 }));
        drop(gone);
        if turn % 4 < 2 {
            origin.reset_connections();
        } else {
            origin.close_connections();
        }
        origin.set(|o| o.hang = None);
        thread::sleep(ms(30));
        // Some must be served in between, however slow the machine is.
        load.wait_responses(11);
    }
    drop(load);
    // Requests of clients that have gone may still be on their way to a target.
    wait_until("all clients to have left", WAIT_TIMEOUT, || proxy.admin.listener("web").open == 0);
}

/// Checks that the whole capacity is available: exactly this many requests reach the origins at
/// once.
fn assert_capacity(proxy: &Evenkeel, origins: [&Origin; 2], per_target: u64, capacity: u64) {
    for origin in origins {
        origin.reset_behaviour();
        wait_idle(proxy, origin);
    }
    wait_until("an empty queue", WAIT_TIMEOUT, || proxy.admin.pool("app").waiting == 0);
    for origin in origins {
        origin.set(|o| o.hang = Some(HangPoint::Respond));
    }
    let clients = send_pending_gets(proxy.web(), capacity as usize + 4);
    wait_until("the capacity to be used", WAIT_TIMEOUT, || {
        let pool = proxy.admin.pool("app");
        (pool.in_flight, pool.waiting) == (capacity, 4)
    });
    for origin in origins {
        assert!(proxy.admin.target("app", origin).in_flight <= per_target);
        origin.set(|o| o.hang = None);
    }
    for mut client in clients {
        assert_eq!(client.response("GET").status, 200);
    }
}

#[test]
fn request_permits_never_leak() {
    let a = Origin::start("a");
    let b = Origin::start("b");
    let with_timeouts = |queue: &str, response: &str| {
        let config = [&a, &b]
            .into_iter()
            .fold(Config::http(), |c, origin| c.target_with(origin, "max_connections = 4"));
        config
            .pool("passive = false")
            .pool(format!(
                "limits = {{ connections = 7, pending = 12, queue_timeout = '{queue}' }}"
            ))
            .listener(format!("timeouts.response = '{response}'"))
    };
    let proxy = start(with_timeouts("400ms", "100ms"));
    churn(&proxy, [&a, &b]);
    // The same limits, with longer timeouts so that there is time to look.
    proxy.reload(with_timeouts("20s", "20s"));
    assert_capacity(&proxy, [&a, &b], 4, 7);
}

#[test]
fn connection_permits_never_leak() {
    let a = Origin::start("a");
    let b = Origin::start("b");
    let with_timeouts = |queue: &str| {
        let limits =
            format!("limits = {{ connections = 6, pending = 12, queue_timeout = '{queue}' }}");
        Config::tcp().target(&a).target(&b).pool("passive = false").pool(limits)
    };
    let proxy = start(with_timeouts("400ms"));
    churn(&proxy, [&a, &b]);
    proxy.reload(with_timeouts("20s"));
    for origin in [&a, &b] {
        wait_idle(&proxy, origin);
        origin.set(|o| o.hang = Some(HangPoint::Respond));
    }
    let web = proxy.web();
    let clients = send_pending_gets(web, 9);
    wait_until("the capacity to be used", WAIT_TIMEOUT, || {
        let pool = proxy.admin.pool("app");
        (pool.in_flight, pool.waiting) == (6, 3)
    });
    a.reset_behaviour();
    b.reset_behaviour();
    // A connection keeps its permit until it is closed: three of them get theirs from the others,
    // whichever those are.
    thread::scope(|scope| {
        for mut client in clients {
            scope.spawn(move || assert_eq!(client.response("GET").status, 200));
        }
    });
}

/// A pool and a listener for each algorithm, all with the same three targets that take one request
/// each.
fn start_all(origins: &[Origin; 3]) -> Evenkeel {
    let target = |origin: &Origin| format!("{{ address = '{origin}', max_connections = 1 }}");
    let targets = origins.each_ref().map(target).join(", ");
    let with = |config: Config, algorithm: &&str| {
        config.add_listener(algorithm, "http", algorithm, "").append(format!(
            "[pool.{algorithm}]\nalgorithm = '{algorithm}'\ntargets = [{targets}]\nlimits.queue_timeout = '20s'"
        ))
    };
    start(ALGORITHMS.iter().fold(Config::http(), with))
}

#[test]
#[ignore = "takes long"]
fn every_algorithm_ends_when_two_hundred_clients_meet_limits_of_one() {
    let origins = ["a", "b", "c"].map(Origin::start);
    let proxy = start_all(&origins);
    for algorithm in ALGORITHMS {
        let plan = LoadPlan { connections: 200, requests: Some(400), ..LoadPlan::default() };
        let client = Load::run(proxy.listener_addr(algorithm), plan);
        let journals = origins.each_ref().map(Origin::journal);
        reconcile(&client, &journals).assert_all_succeeded(&format!("limits of one, {algorithm}"));
        origins.iter().for_each(|origin| drop(origin.journal().take()));
    }
}

#[test]
fn queued_requests_use_no_cpu_with_any_algorithm() {
    let origins = ["a", "b", "c"].map(Origin::start);
    origins.iter().for_each(|origin| origin.set(|o| o.hang = Some(HangPoint::Respond)));
    let proxy = start_all(&origins);
    let send_all = |algorithm: &&str| send_pending_gets(proxy.listener_addr(algorithm), 20);
    let clients: Vec<Vec<Client>> = ALGORITHMS.iter().map(send_all).collect();
    let all_wait = || ALGORITHMS.iter().all(|algorithm| proxy.admin.pool(algorithm).waiting == 17);
    wait_until("all of them to wait", WAIT_TIMEOUT, all_wait);
    let before = proxy.cpu_seconds();
    thread::sleep(ms(500));
    let used = proxy.cpu_seconds() - before;
    println!("{} waiting clients took {used} s of CPU in 0.5 s", ALGORITHMS.len() * 17);
    assert!(used < 0.15, "somebody searches instead of waiting: {used} s of CPU in 0.5 s");
    origins.iter().for_each(|origin| origin.set(|o| o.hang = None));
    for mut client in clients.into_iter().flatten() {
        assert_eq!(client.response("GET").status, 200);
    }
}
