//! When a deployment switches, and what it leaves if it does not.

use evenkeel_test_size::test_size;

use super::*;

fn starting(name: &str) -> Origin {
    let origin = Origin::start(name);
    origin.set(|o| o.health = 503);
    origin
}

#[test]
#[ignore = "takes long"]
fn repeated_deployments_lose_no_request_and_no_message() {
    let mut versions = vec![Origin::start("v0")];
    // A retry would hide a request that was sent to a stopped server.
    let proxy = start(config(&versions[0]).pool(HEALTH).pool("retry.attempts = 0"));
    let load = load(&proxy);

    for number in 1..=test_size(10, 50) {
        let mut socket = WebSocket::connect(proxy.web(), "/", WAIT_TIMEOUT).unwrap();
        let new = Origin::start(&format!("v{number}"));
        new.set(|o| o.delay_head = Duration::from_millis(10));
        let deploy = spawn_until(&proxy, format!("deploy app {new}"), "draining");
        assert_eq!(serving(&proxy), new.name());

        socket.send("still there").unwrap();
        assert_eq!(socket.receive().unwrap(), "still there");
        assert!(deploy.exited().is_none());
        socket.close().unwrap();

        assert!(deploy.wait_exit(WAIT_TIMEOUT).success(), "{}", deploy.stderr());
        versions.last_mut().unwrap().kill();
        versions.push(new);
        load.wait_responses(10);
    }

    let journals: Vec<_> = versions.iter().map(Origin::journal).collect();
    reconcile(&load.stop(), &journals).assert_all_succeeded("deployments");
}

#[test]
fn an_unhealthy_version_gets_no_request_and_its_probe_is_shown() {
    let [old, good] = ["old", "good"].map(Origin::start);
    let failing = starting("failing");
    let dead = reserve_port();
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let proxy = start(config(&old).pool(HEALTH).pool("fail_open = true"));
    let load = load(&proxy);

    for (address, why) in [
        (failing.to_string(), ["last probe: GET /healthz to", "< HTTP/1.1 503"]),
        (dead.to_string(), ["probe-refused", "1 of 2 healthy after 3s"]),
        (
            silent.local_addr().unwrap().to_string(),
            ["no response yet", "the targets are unchanged"],
        ),
    ] {
        assert_fails(&proxy, format!("deploy app {good} {address} --timeout 3s"), &why);
    }

    reconcile(&load.stop(), &[old.journal()]).assert_all_succeeded("rejected versions");
    assert!(good.journal().is_empty() && failing.journal().is_empty());
    wait_until("their removal", WAIT_TIMEOUT, || proxy.admin.targets("app").len() == 1);
}

#[test]
fn a_site_without_probes_needs_a_response_and_keeps_its_limit() {
    let [old, new] = ["old", "new"].map(Origin::start);
    let site = format!(
        "[site.'a.test']\nlistener = 'web'\ntargets = [{{ address = '{old}', max_connections = 7 }}]"
    );
    let proxy = start(config(&new).append(site));

    new.set(|o| o.status = 500);
    assert_fails(
        &proxy,
        format!("deploy a.test {new} --timeout 3s"),
        &["GET / to", "< HTTP/1.1 500"],
    );
    new.set(|o| o.status = 404);
    assert_fails(&proxy, format!("deploy a.test {new} --timeout 3s --health /up"), &["GET /up to"]);

    assert!(
        run(&proxy, format!("deploy a.test {new}")).ends_with(&format!("{old} may be stopped\n"))
    );
    assert_eq!(proxy.admin.target("a.test", &new).max_connections, Some(7));
    assert!(run(&proxy, "status pools").contains("a.test has deployed targets"));
}

#[test]
fn tcp_connections_stay_until_the_drain_timeout() {
    let [a, b] = ["a", "b"].map(ScriptedServer::echo);
    let proxy = start(
        Config::tcp().target(&a).top_level("state_dir = 'state'").pool("affinity.by = 'client-ip'"),
    );
    let mut open = Client::connect(proxy.web());
    assert_eq!(open.reader().bytes(2).unwrap(), b"a\n");

    let deploy = spawn_until(&proxy, format!("deploy app {b} --drain-timeout 1h"), "draining: 1");
    assert_eq!(Client::connect(proxy.web()).reader().bytes(2).unwrap(), b"b\n");
    deploy.signal(signal::SIGINT);
    assert_eq!(deploy.wait_exit(WAIT_TIMEOUT).code(), Some(1));
    open.send("on");
    assert_eq!(open.reader().bytes(2).unwrap(), b"on");

    // Repeating the command completes it.
    assert!(
        run(&proxy, format!("deploy app {b} --drain-timeout 0"))
            .contains(&format!("{a} may be stopped"))
    );
    open.assert_closed();
}

#[test]
#[ignore = "takes long"]
fn an_interrupted_or_overtaken_deployment_changes_nothing() {
    let old = Origin::start("old");
    let new = starting("new");
    let proxy = start(config(&old).pool(HEALTH));
    let begin = || spawn_until(&proxy, format!("deploy app {new} --timeout 1h"), "waiting");

    let ends: [&dyn Fn(&ChildProcess); 3] = [
        &|deploy| deploy.signal(signal::SIGTERM),
        &|_| drop(run(&proxy, "deploy app --cancel")),
        &|_| crate::targets::helpers::set_weight(&proxy, &old, 2),
    ];
    for end in ends {
        let deploy = begin();
        assert_fails(&proxy, "deploy app 127.0.0.1:1", &["is in progress"]);
        assert_fails(&proxy, "upgrade", &["a deployment of pool app"]);
        end(&deploy);
        assert_eq!(deploy.wait_exit(WAIT_TIMEOUT).code(), Some(1));
        assert!(deploy.stderr().contains("the targets are unchanged"), "{}", deploy.stderr());
    }

    drop(begin());
    new.set(|o| o.health = 200);
    assert!(wait_deployment(&proxy, DeploymentState::Failed).message.contains("has gone"));
    assert!(serving(&proxy) == "old" && new.journal().is_empty());
}

#[test]
fn the_api_deploys_with_one_request_and_across_a_reload() {
    let old = Origin::start("old");
    let new = starting("new");
    let proxy =
        start(config(&old).pool(HEALTH).append("[pool.listed]\ndiscover.file = 'targets.toml'"));
    for body in [
        r#"{"targets": []}"#,
        r#"{"targets": ["a"]}"#,
        r#"{"targets": ["127.0.0.1:1", "127.0.0.1:1"]}"#,
        r#"{"targets": ["127.0.0.1:1"], "health": "/a\r\nb: c"}"#,
        r#"{"targets": ["127.0.0.1:1"], "canary": {"percent": 51, "duration_ms": 1}}"#,
    ] {
        assert_eq!(proxy.admin.request("POST", DEPLOYMENT, body).status, 400, "{body}");
    }
    assert_fails(&proxy, format!("deploy listed {new}"), &["are discovered"]);

    proxy.admin.change("POST", DEPLOYMENT, &format!(r#"{{"targets": ["{new}"]}}"#));
    proxy.reload(config(&old).pool(HEALTH).pool("algorithm = 'auto'"));
    new.set(|o| o.health = 200);
    assert_eq!(wait_deployment(&proxy, DeploymentState::Done).old_targets, [old.to_string()]);
    assert_eq!(serving(&proxy), "new");
}

#[test]
fn no_balancer_switches_unless_all_are_ready() {
    let old = Origin::start("old");
    let new = starting("new");
    let ready = start(config(&old));
    let strict = start(config(&old).pool(HEALTH));
    let line = format!("deploy app {new} --api {}", ready.admin.addr());

    assert_fails(&strict, format!("{line} --timeout 3s"), &["probe-status"]);
    assert_fails(
        &strict,
        format!("{line} --api {}", reserve_port()),
        &["the targets are unchanged"],
    );
    assert_eq!(
        cli(&strict, format!("--api {} deploy app {new}", ready.admin.addr())).code,
        Some(2)
    );
    assert_eq!([serving(&ready), serving(&strict)], ["old", "old"]);

    new.set(|o| o.health = 200);
    run(&strict, line);
    assert_eq!([serving(&ready), serving(&strict)], ["new", "new"]);
}

#[test]
fn a_health_port_that_the_old_version_answers_proves_nothing() {
    let old = Origin::start("old");
    let port = old.to_string().rsplit_once(':').unwrap().1.to_owned();
    let proxy = start(config(&old).pool(format!("health = {{ check = 'http', port = {port} }}")));

    let closed = reserve_port();
    assert_fails(&proxy, format!("deploy app {closed} --timeout 1s"), &["probe-refused"]);
    assert_eq!(serving(&proxy), "old");
}
