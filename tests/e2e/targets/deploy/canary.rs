//! `deploy --canary`.

use super::*;

#[test]
#[ignore = "takes long"]
fn failing_slow_and_dying_versions_are_rolled_back() {
    let old = Origin::start("old");
    let proxy = start(config(&old).pool(HEALTH).pool("passive = false"));
    let _load = load(&proxy);

    for (status, delay_ms, time, why) in [
        (500, 0, "1h", "failed, against 0 of"),
        (404, 0, "1h", "got a 4xx response"),
        (200, 1_000, "10s", "(canary-slow)"),
    ] {
        let new = Origin::start("new");
        new.set(|o| o.status = status);
        new.set(|o| o.delay_head = Duration::from_millis(delay_ms));
        assert_fails(
            &proxy,
            format!("deploy app {new} --canary 20% --for {time}"),
            &["rolled back", why],
        );
        assert!((0..30).all(|_| serving(&proxy) == "old"));
    }

    let mut new = Origin::start("new");
    let deploy = spawn_until(&proxy, format!("deploy app {new} --canary 20% --for 1h"), "canary");
    new.kill();
    assert!((0..30).all(|_| serving(&proxy) == "old"), "retries go to the old targets");
    assert_eq!(deploy.wait_exit(WAIT_TIMEOUT).code(), Some(1));
}

#[test]
fn a_redirect_fails_a_canary_in_a_loop_or_if_it_leaves_the_page() {
    let [old, new] = ["old", "new"].map(Origin::start);
    let proxy = start(config(&old).pool("health = true"));
    let plan =
        LoadPlan { connections: 2, rate: 40, path: "/cart?id=1".into(), ..LoadPlan::default() };
    let _load = Load::start(proxy.web(), plan);
    let redirect_to = |location: &str| {
        new.set(|o| o.status = 308);
        new.set(|o| o.headers = vec![("location".into(), location.into())]);
    };

    redirect_to("/cart?id=1");
    assert_fails(&proxy, format!("deploy app {new} --canary 50% --for 1h"), &["in a loop"]);

    redirect_to("/login?next=/cart");
    assert_fails(&proxy, format!("deploy app {new} --canary 50% --for 1h"), &["--allow-redirects"]);
    let allowed = "--canary 50% --for 4s --min-requests 10 --allow-redirects";
    assert_eq!(cli(&proxy, format!("deploy app {new} {allowed}")).code, Some(0));
    assert_eq!(cli(&proxy, format!("deploy app {old}")).code, Some(0));

    redirect_to("/cart?id=1&lang=en");
    let output = cli(&proxy, format!("deploy app {new} --canary 50% --for 4s --min-requests 10"));
    assert!(
        output.code == Some(0) && output.stderr.contains("redirect clearly more"),
        "{output:?}"
    );
}

#[test]
fn a_loop_is_judged_by_the_url_that_the_client_has_written() {
    let scripts = crate::http::scripts::Scripts::new();
    let table = scripts.table("own", "h:headers():replace(':path', '/cart')", "");

    for keys in ["rewrite.strip_prefix = '/shop'", "rewrite.host = 'inner.test'", "scripts = 'own'"]
    {
        let [old, new] = ["old", "new"].map(Origin::start);
        let route = format!("pool = 'app'\nrewrite_response = false\n{keys}");
        let proxy =
            start(config(&old).pool("health = true").route("path = '/**'", &route).append(&table));
        let plan =
            LoadPlan { connections: 2, rate: 40, path: "/shop/cart".into(), ..LoadPlan::default() };
        let _load = Load::start(proxy.web(), plan);
        new.set(|o| o.status = 308);

        new.set(|o| o.headers = vec![("location".into(), "/shop/cart".into())]);
        assert_fails(&proxy, format!("deploy app {new} --canary 50% --for 20s"), &["in a loop"]);

        // The target's own path is another URL for the client.
        new.set(|o| o.headers = vec![("location".into(), "/cart".into())]);
        let options = "--canary 50% --for 3s --min-requests 10 --allow-redirects";
        let output = cli(&proxy, format!("deploy app {new} {options}"));
        assert_eq!(output.code, Some(0), "{keys}: {output:?}");
    }
}

#[test]
fn a_canary_gets_its_share_and_keeps_its_clients_until_it_ends() {
    let [old, new] = ["old", "new"].map(Origin::start);
    let proxy = start(config(&old).pool(HEALTH).pool("affinity.by = 'header:x-user'"));
    let _deploy = spawn_until(&proxy, format!("deploy app {new} --canary 10% --for 1h"), "canary");
    let mut client = Client::connect(proxy.web());

    let share = (0..1_000).filter(|_| client.get("/").origin() == "new").count();
    assert!((45..170).contains(&share), "{share}");

    let mut users_of_new = || -> Vec<u32> {
        let gets_new = |user: &u32| {
            client.send(format!("GET / HTTP/1.1\r\nhost: a\r\nx-user: {user}\r\n\r\n"));
            client.response("GET").origin() == "new"
        };
        (0..200).filter(gets_new).collect()
    };
    let users = users_of_new();
    assert!((5..50).contains(&users.len()) && users_of_new() == users, "{users:?}");

    run(&proxy, "deploy app --cancel");
    assert!(users_of_new().is_empty());
}

#[test]
fn a_good_version_is_promoted_only_with_enough_requests() {
    let [old, new] = ["old", "new"].map(Origin::start);
    old.set(|o| o.delay_head = Duration::from_millis(100));
    let proxy = start(config(&old).pool(HEALTH));
    let line = format!("deploy app {new} --canary 50%");
    assert_fails(&proxy, format!("{line} --for 1s"), &["too few requests to compare: 0 in 1s"]);

    let load = load(&proxy);
    let output = run(&proxy, format!("{line} --for 4s --min-requests 5"));
    assert!(output.contains(&format!("switched to {new} (new: ")), "{output}");
    assert_eq!(serving(&proxy), "new");
    reconcile(&load.stop(), &[old.journal(), new.journal()]).assert_all_succeeded("a canary");
}

#[test]
fn a_rollback_closes_the_websockets_of_the_canary_even_without_its_command() {
    for is_killed in [false, true] {
        let [old, new] = ["old", "new"].map(Origin::start);
        let proxy = start(config(&old).pool(HEALTH));
        let connect = || WebSocket::connect(proxy.web(), "/", WAIT_TIMEOUT).unwrap();
        let mut of_old = connect();
        let line = format!("deploy app {new} --canary 50% --for 1h --drain-timeout 300ms");
        let deploy = spawn_until(&proxy, line, "canary");

        let mut of_new = connect();
        while proxy.admin.target("app", &new).in_flight == 0 {
            of_new = connect();
        }
        if is_killed {
            deploy.signal(signal::SIGKILL);
        }
        run(&proxy, "deploy app --cancel");

        assert!(!deploy.wait_exit(WAIT_TIMEOUT).success());
        wait_until("its removal", WAIT_TIMEOUT, || proxy.admin.targets("app").len() == 1);
        drop(of_new);

        of_old.renew_timeout(WAIT_TIMEOUT);
        of_old.send("still there").unwrap();
        assert_eq!(of_old.receive().unwrap(), "still there");
    }
}

#[test]
fn a_canary_gets_all_requests_while_the_old_version_is_down() {
    let [mut old, new] = ["old", "new"].map(Origin::start);
    let health = "health = { check = 'http', path = '/healthz', interval = '1s', fall = 1 }";
    let proxy = start(config(&old).pool(health));
    let _deploy = spawn_until(&proxy, format!("deploy app {new} --canary 10% --for 1h"), "canary");

    old.kill();
    assert!((0..10).all(|_| serving(&proxy) == "new"), "by a retry");
    wait_state(&proxy, &old, TargetState::Down);
    assert!((0..30).all(|_| serving(&proxy) == "new"));
}
