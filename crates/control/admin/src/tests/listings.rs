//! The listings of the process, listeners, pools, targets, clients and connections.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::time::Instant;

use evenkeel_admin_api as api;
use evenkeel_types::{ClientAddr, Reason};

use super::harness::{TestApi, admit, lease};

#[test]
fn health_and_readiness() {
    let test_api = TestApi::new();
    assert_eq!(test_api.read::<api::Health>("/health").status, "alive");
    assert_eq!(test_api.read::<api::Health>("/ready").status, "ready");
    test_api.process.state().draining = true;
    let rejected = test_api.get("/ready");
    assert_eq!((rejected.status, rejected.rejection().reason.as_str()), (503, "draining"));
    test_api.process.state().draining = false;
    test_api.process.state().ready = false;
    let rejected = test_api.get("/ready");
    assert_eq!((rejected.status, rejected.rejection().reason.as_str()), (503, "starting"));
    assert_eq!(test_api.get("/health").status, 200);
}

#[test]
fn status_counts_listeners_pools_and_targets() {
    let test_api = TestApi::new();
    let status: api::Status = test_api.read("/api/v1/status");
    assert_eq!((status.version.as_str(), status.pid, status.workers), ("9.9.9", 4242, 2));
    assert_eq!((status.listeners_count, status.pools_count), (2, 2));
    // No target has served a request yet, and the emergency target is not counted.
    assert_eq!((status.targets_up, status.targets_unknown, status.targets_total), (0, 4, 4));
    assert_eq!(status.started, "1970-01-01T00:00:00.000Z");
    assert_eq!(status.config_file.as_deref(), Some("/etc/evenkeel.toml"));
    assert!(status.ready && !status.draining);
    assert!(status.resident_bytes.is_some_and(|bytes| bytes > 0));
}

#[test]
fn listeners_show_bound_addresses_and_close_reasons() {
    let test_api = TestApi::new();
    let worker = test_api.worker();
    let client = ClientAddr::Ip("192.0.2.7:1234".parse().unwrap());
    let mut admitted = admit(&worker, "web", client);
    admitted.counters().requests.add(5);
    admitted.counters().bytes_in.add(700);
    admitted.counters().bytes_out.add(900);
    let seen: Vec<api::Listener> = test_api.read("/api/v1/listeners");
    assert_eq!(seen.iter().map(|l| l.name.as_str()).collect::<Vec<_>>(), ["web", "sql"]);
    assert_eq!(seen[0].bound, ["127.0.0.1:41001"]);
    assert!(seen[1].bound.is_empty());
    assert_eq!((seen[0].protocol.as_str(), seen[1].protocol.as_str()), ("http", "tcp"));
    assert_eq!((seen[0].routes, seen[0].pool.as_deref()), (1, Some("app")));
    assert_eq!((seen[0].open, seen[0].accepted, seen[0].requests), (1, 1, 5));
    assert_eq!((seen[0].bytes_in, seen[0].bytes_out), (700, 900));
    assert!(seen[0].connections_ended.is_empty());
    admitted.set_close_reason(Reason::ClientReset);
    drop(admitted);
    let seen: Vec<api::Listener> = test_api.read("/api/v1/listeners");
    assert_eq!((seen[0].open, seen[0].connections_ended.get("client-reset")), (0, Some(&1)));
}

#[test]
fn pools_and_targets_show_their_counters() {
    let test_api = TestApi::new();
    let worker = test_api.worker();
    let pool = test_api.pool("app");
    let held = lease(&pool, &worker, "192.0.2.1:1");
    held.counters().connects.add(1);
    held.record_response(503, 1_500);
    held.failed(Reason::ConnectRefused);
    let pools: Vec<api::Pool> = test_api.read("/api/v1/pools");
    assert_eq!(pools.iter().map(|p| p.name.as_str()).collect::<Vec<_>>(), ["app", "db"]);
    // A second may have passed in between.
    let alone = api::Pool { recent: pools[0].recent, ..test_api.read("/api/v1/pools/app") };
    assert_eq!(pools[0], alone);
    let app = &pools[0];
    assert_eq!((app.algorithm.as_str(), app.targets, app.available), ("least-connections", 2, 2));
    assert_eq!((app.emergency.as_deref(), app.in_flight), (Some("10.0.0.9:80"), 1));
    assert_eq!((app.clients, app.check.as_deref()), (Some(1), Some("http")));
    assert_eq!((pools[1].available, pools[1].clients, pools[1].check.as_deref()), (1, None, None));

    let targets: Vec<api::Target> = test_api.read("/api/v1/pools/app/targets");
    assert_eq!(targets.iter().map(|t| t.emergency).collect::<Vec<_>>(), [false, false, true]);
    let used = targets.iter().find(|t| t.requests == 1).unwrap();
    assert_eq!(used.address, held.target().address.to_string());
    assert_eq!(
        (used.in_flight, used.connects, used.failures, used.failures_in_a_row),
        (1, 1, 1, 1)
    );
    assert_eq!(
        (used.answers.server_error, used.latency.count, used.latency.mean_us),
        (1, 1, 1_500)
    );
    assert_eq!((targets[1].weight, targets[1].max_connections), (3, Some(7)));
    assert_eq!(targets[0].resolved, ["10.0.0.1:80"]);
    assert_eq!(
        test_api.read::<api::Target>("/api/v1/pools/app/targets/10.0.0.2:80").id,
        targets[1].id
    );
}

#[test]
fn targets_are_filtered_by_state_and_pool() {
    let test_api = TestApi::new();
    let addresses = |query: &str| -> Vec<String> {
        let targets: Vec<api::Target> = test_api.read(&format!("/api/v1/targets{query}"));
        targets.into_iter().map(|target| target.address).collect()
    };
    assert_eq!(addresses("").len(), 5);
    assert_eq!(addresses("?pool=db"), ["db.internal:5432", "unix:/run/db \"one\".sock"]);
    let both = ["db.internal:5432", "unix:/run/db \"one\".sock"];
    assert_eq!(
        addresses("?status=unknown&pool=db"),
        both,
        "one is not looked up, the other has served nobody"
    );
    test_api.registry.discovery().resolved("db.internal", Vec::new());
    assert_eq!(addresses("?status=unresolved"), ["db.internal:5432"]);
    assert_eq!(addresses("?status=up&pool=db"), Vec::<String>::new());
    let worker = test_api.worker();
    let mut signals = test_api.registry.health().take_reports().unwrap();
    lease(&test_api.pool("db"), &worker, "192.0.2.1:1").connected(1);
    test_api.registry.health().handle_report(&signals.try_recv().unwrap());
    test_api.registry.flush();
    assert_eq!(addresses("?status=up&pool=db"), ["unix:/run/db \"one\".sock"]);
    assert_eq!(addresses("?status=ejected"), Vec::<String>::new());
    let rejected = test_api.get("/api/v1/targets?status=healthy");
    assert_eq!((rejected.status, rejected.rejection().at.as_deref()), (400, Some("status")));
    for known in api::TargetState::WORDS {
        assert!(rejected.rejection().message.contains(known), "{}", rejected.body);
    }
    let rejected = test_api.get("/api/v1/targets?pool=nope");
    assert_eq!((rejected.status, rejected.rejection().at.as_deref()), (404, Some("pool")));
}

#[test]
fn remembered_clients_are_listed_last_seen_first() {
    let test_api = TestApi::new();
    let worker = test_api.worker();
    let pool = test_api.pool("app");
    for client in ["192.0.2.1:1", "192.0.2.2:1", "192.0.2.1:2"] {
        drop(lease(&pool, &worker, client));
    }
    let clients: Vec<api::Client> = test_api.read("/api/v1/clients");
    let seen: Vec<_> =
        clients.iter().map(|c| (c.address.as_str(), c.uses, c.pool.as_str())).collect();
    assert_eq!(seen, [("192.0.2.1", 2, "app"), ("192.0.2.2", 1, "app")]);
    assert!(clients[0].target.starts_with("10.0.0."));
    let cut = test_api.get("/api/v1/clients?pool=app&limit=1");
    assert_eq!((cut.header("x-total-count"), cut.json::<Vec<api::Client>>().len()), (Some("2"), 1));
    assert!(test_api.read::<Vec<api::Client>>("/api/v1/clients?pool=db").is_empty());
    assert_eq!(test_api.get("/api/v1/clients?pool=nope").status, 404);
}

#[test]
fn connections_are_listed_and_closed() {
    let test_api = TestApi::new();
    let worker = test_api.worker();
    let pool = test_api.pool("app");
    let client = ClientAddr::Ip("192.0.2.7:1234".parse().unwrap());
    let begun = Instant::now();
    let admitted = admit(&worker, "web", client);
    let held = lease(&pool, &worker, "192.0.2.7:1234");
    admitted.live.set_target(Some(held.target().id));
    admitted.live.requests.add(3);
    let cut = Arc::new(AtomicBool::new(false));
    let flag = Arc::clone(&cut);
    admitted.live.on_close(move || flag.store(true, Relaxed));

    let seen: Vec<api::Connection> = test_api.read("/api/v1/connections");
    assert_eq!((seen[0].client.as_str(), seen[0].listener.as_str()), ("192.0.2.7:1234", "web"));
    assert_eq!(seen[0].target.as_deref(), Some(held.target().address.to_string().as_str()));
    assert_eq!(seen[0].requests, 3);
    assert!(seen[0].age_s <= begun.elapsed().as_secs(), "{} s", seen[0].age_s);
    let second = admit(&worker, "sql", ClientAddr::Unix);
    let few = test_api.get("/api/v1/connections?limit=1");
    assert_eq!(
        (few.header("x-total-count"), few.json::<Vec<api::Connection>>().len()),
        (Some("2"), 1)
    );
    drop(second);

    let path = api::connection_path(&seen[0].id);
    assert_eq!(test_api.json("DELETE", &path, "").status, 204);
    assert!(cut.load(Relaxed));
    drop(admitted);
    let gone = test_api.json("DELETE", &path, "");
    assert_eq!((gone.status, gone.rejection().reason.as_str()), (404, "not-found"));
    let outcomes: Vec<_> = test_api.audited().iter().map(|line| line["outcome"].clone()).collect();
    assert_eq!(outcomes, ["done", "not-found"]);
}

#[test]
fn connections_are_closed_by_pool_or_target() {
    let test_api = TestApi::new();
    let worker = test_api.worker();
    let pool = test_api.pool("app");
    let cut = Arc::new(AtomicUsize::new(0));
    let mut open = Vec::new();
    for client in ["192.0.2.1:1", "192.0.2.2:1", "192.0.2.3:1"] {
        let admitted = admit(&worker, "web", ClientAddr::Ip(client.parse().unwrap()));
        let held = lease(&pool, &worker, client);
        admitted.live.set_target(Some(held.target().id));
        let count = Arc::clone(&cut);
        admitted.live.on_close(move || {
            count.fetch_add(1, Relaxed);
        });
        open.push((admitted, held));
    }
    // Between requests, a connection belongs to the target that served it last, if any.
    open[2].0.live.set_target(None);
    let idle = admit(&worker, "web", ClientAddr::Unix);
    let served =
        open.iter().filter(|(_, held)| held.target().address == open[0].1.target().address).count();
    let closed = |pool, target: Option<&str>| {
        test_api
            .json("DELETE", &api::connections_path(pool, target), "")
            .json::<api::Closed>()
            .closed
    };
    assert_eq!(closed(Some("db"), None), 0);
    let address = open[0].1.target().address.to_string();
    assert_eq!((closed(None, Some(&address)), cut.load(Relaxed)), (served, served));
    assert_eq!(closed(Some("app"), None), 3);
    assert_eq!(test_api.audited().last().unwrap()["subject"], "app");
    drop(idle);
}

#[test]
fn pool_targets_support_search_sort_and_paging() {
    let test_api = TestApi::new();
    assert!(
        test_api.call("POST", "/api/v1/pools/app/targets/10.0.0.2:80/drain", &[], b"").status < 300
    );
    for (query, total, hosts) in [
        ("search=", "3", &[1, 2, 9][..]),
        ("offset=1&limit=1", "3", &[2]),
        ("offset=7", "3", &[]),
        ("sort=address&reverse=1&limit=2", "3", &[9, 2]),
        ("sort=weight&limit=2", "3", &[2, 1]),
        ("sort=state&limit=1", "3", &[2]),
        ("search=drain", "1", &[2]),
        ("search=DRAIN%2010.0.0", "1", &[2]),
        ("sort=name&reverse=1&limit=1", "3", &[9]),
        ("search=0.9:&sort=p99", "1", &[9]),
    ] {
        let response = test_api.get(&format!("/api/v1/pools/app/targets?{query}"));
        let found: Vec<evenkeel_admin_api::Target> = response.json();
        let expected: Vec<_> = hosts.iter().map(|host| format!("10.0.0.{host}:80")).collect();
        assert_eq!(
            found.into_iter().map(|target| target.address).collect::<Vec<_>>(),
            expected,
            "{query}"
        );
        assert_eq!(response.header("x-total-count"), Some(total), "{query}");
    }
}

#[test]
fn the_origin_of_a_target_has_its_own_state_and_what_lists_it() {
    use api::{Duty, ListedBy, TargetStore};

    let test_api = TestApi::new();
    assert!(test_api.json("PATCH", "/api/v1/pools/app", r#"{"draining": true}"#).status < 300);
    for (target, listed_by, state) in [
        ("10.0.0.2:80", Some(ListedBy::Pool), Some(Duty::Enabled)),
        ("10.0.0.9:80", Some(ListedBy::Emergency), Some(Duty::Enabled)),
        ("10.0.0", None, None),
    ] {
        let origin: api::TargetOrigin =
            test_api.read(&format!("/api/v1/pools/app/origin?target={target}"));
        let store = TargetStore::Process;
        assert_eq!(origin, api::TargetOrigin { store, listed_by, state, file_weight: None });
    }
}

#[test]
fn the_status_lists_the_newest_bans_of_operators() {
    let test_api = TestApi::new();
    for host in 1..=12 {
        let ban = format!(r#"{{"network": "192.0.2.{host}", "expires_in_s": 3600}}"#);
        assert_eq!(test_api.json("POST", "/api/v1/bans", &ban).status, 200);
    }

    let api::Status { bans, bans_total, .. } = test_api.read("/api/v1/status");
    assert_eq!((bans.len(), bans_total, bans[0].network.as_str()), (10, 12, "192.0.2.12"));
    assert!(bans[0].age_s < 3_600, "{bans:?}");
}

#[test]
fn the_routes_that_the_overview_omits_can_be_listed() {
    let mut config = "listener.web = { bind = ':81', protocol = 'http' }\n".to_owned();
    for number in 0..300 {
        config += &format!("site.'http://site{number}.test:81'.respond.status = 200\n");
    }
    let test_api = TestApi::with(&config, None);

    let overview: api::Overview = test_api.read("/api/v1/overview");
    let all: Vec<api::ListenerRoute> = test_api.read("/api/v1/overview/routes");
    assert_eq!([overview.routes.len(), all.len()], [200, 300]);
}
