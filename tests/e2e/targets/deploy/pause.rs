//! `pool pause` and `pool resume`.

use super::*;

fn wait_held(proxy: &Evenkeel, count: u64) {
    wait_until("held requests", WAIT_TIMEOUT, || proxy.admin.pool("app").waiting == count);
}

#[test]
fn the_only_server_restarts_without_a_failed_request() {
    let mut origin = Origin::start("a");
    let probes = "health = { check = 'http', path = '/healthz', interval = '1s', fall = 2 }";
    let proxy = start(
        config(&origin).pool(probes).pool("limits = { connections = 2, queue_timeout = '2s' }"),
    );
    let load = load(&proxy);
    load.wait_responses(50);

    assert_eq!(run(&proxy, "pool pause app"), "pool app is paused\n");
    origin.kill();
    wait_held(&proxy, 8);
    assert!(run(&proxy, "status").contains("app is paused"));

    // It waits for the server, which takes longer than the queue would allow.
    let resume = spawn(&proxy, "pool resume app");
    wait_state(&proxy, &origin, TargetState::Down);
    std::thread::sleep(Duration::from_secs(2));
    origin.restart();
    assert!(resume.wait_exit(WAIT_TIMEOUT).success());

    load.wait_responses(50);
    reconcile(&load.stop(), &[origin.journal()]).assert_all_succeeded("a restart");
}

#[test]
fn time_and_number_are_bounded_and_guards_come_first() {
    let mut origin = Origin::start("a");
    let guarded = config(&origin).route("path = '/admin'", "pool = 'app'\nallow = ['10.0.0.0/8']");
    let proxy = start(guarded.pool("limits.pending = 2"));
    origin.set(|o| o.hang = Some(HangPoint::Respond));
    let mut running = send_pending_gets(proxy.web(), 1);
    wait_until("the request", WAIT_TIMEOUT, || proxy.admin.pool("app").in_flight == 1);

    assert!(
        cli(&proxy, "pool pause app --max-wait 1s --drain-timeout 0")
            .stderr
            .contains("1 still in flight")
    );
    assert_rejected(&get(proxy.web()), 503, "paused");
    origin.set(|o| o.hang = None);
    assert_eq!(running[0].response("GET").status, 200);
    origin.kill();

    run(&proxy, "pool pause app --max-wait 1h");
    let held = send_pending_gets(proxy.web(), 2);
    wait_held(&proxy, 2);
    assert_rejected(&get(proxy.web()), 503, "queue-full");
    assert_eq!(Client::connect(proxy.web()).get("/admin").status, 403);
    held.into_iter().for_each(Client::reset);
    wait_held(&proxy, 0);

    assert_fails(&proxy, "pool resume app --timeout 2s", &["has resumed, but", "probe-refused"]);
    assert!(!proxy.admin.pool("app").paused);
}

#[test]
fn held_connections_survive_a_reload_and_an_upgrade() {
    let server = ScriptedServer::echo("a");
    let proxy = start(Config::tcp().target(&server));
    run(&proxy, "pool pause app --max-wait 1h");
    let mut before = Client::connect(proxy.web());
    wait_held(&proxy, 1);

    proxy.reload(Config::tcp().target(&server).pool("algorithm = 'random'"));
    let _new = upgrade(&proxy);
    let mut after = Client::connect(proxy.web());
    after.assert_silent(Duration::from_millis(300));
    assert!(!before.is_readable());

    run(&proxy, "pool resume app");
    for client in [&mut before, &mut after] {
        assert_eq!(client.reader().bytes(2).unwrap(), b"a\n");
    }
}
