//! A deployment tries what clients would use, whatever the pool's own probes do.

use std::net::UdpSocket;

use evenkeel_testkit::TestCa;

use super::*;

const EXEC: &str = "health = { check = 'exec', command = ['true'] }";

fn port_of(origin: &Origin) -> u16 {
    origin.to_string().rsplit_once(':').unwrap().1.parse().unwrap()
}

fn udp_socket() -> UdpSocket {
    let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
    socket.set_read_timeout(Some(WAIT_TIMEOUT)).unwrap();
    socket
}

/// Begins a deployment, waits until a probe fails for this reason, and cancels the deployment.
#[track_caller]
fn assert_held_back(proxy: &Evenkeel, arguments: impl Display, reason: &str) {
    let deploy = spawn(proxy, format!("deploy app {arguments} --timeout 1h"));
    wait_until(reason, WAIT_TIMEOUT, || {
        assert!(deploy.exited().is_none(), "{}{}", deploy.stdout(), deploy.stderr());

        let text = proxy.admin.request("GET", DEPLOYMENT, "").text();
        let Ok(now) = serde_json::from_str::<Deployment>(&text) else { return false };
        now.state == DeploymentState::Waiting && now.probes.iter().any(|one| one.reason == reason)
    });

    run(proxy, "deploy app --cancel");
    assert_eq!(deploy.wait_exit(WAIT_TIMEOUT).code(), Some(1));
}

#[test]
fn a_program_that_succeeds_does_not_prove_an_open_port() {
    let [old, new] = ["old", "new"].map(Origin::start);
    let closed = reserve_port();

    for base in [Config::http(), Config::tcp()] {
        let proxy = start(base.target(&old).top_level("state_dir = 'state'").pool(EXEC));
        assert_held_back(&proxy, &closed, "probe-refused");
        assert_held_back(&proxy, format!("{closed} --canary 50% --for 1h"), "probe-refused");
        assert_eq!(serving(&proxy), "old");

        run(&proxy, format!("deploy app {new}"));
        assert_eq!(serving(&proxy), "new");
    }
}

#[test]
fn the_port_of_an_authentication_service_is_tried() {
    let old = Origin::start("old");
    let route = "respond.status = 204\nforward_auth.pool = 'app'";
    let config = config(&old).without_default_pool().pool(EXEC);
    let proxy = start(config.append(format!("[[listener.web.route]]\n{route}")));

    assert_held_back(&proxy, reserve_port(), "probe-refused");
}

#[test]
fn a_target_with_its_own_health_port_is_tried_on_its_traffic_port() {
    let monitor = Origin::start("monitor");
    let closed = reserve_port();
    let config =
        Config::http().target_with(&closed, format!("health_port = {}", port_of(&monitor)));
    let proxy = start(config.top_level("state_dir = 'state'").pool(HEALTH));

    assert_held_back(&proxy, &closed, "probe-refused");
}

#[test]
fn a_probe_without_tls_does_not_prove_the_handshake() {
    let old = reserve_port();
    let plain = ScriptedServer::echo("this is no TLS record");
    let dir = TempDir::new();
    let authority = dir.write("ca.pem", &TestCa::new("targets").pem());
    let config = config(&old).pool(format!("tls.ca = '{}'", authority.display()));
    let proxy = start(config.pool("health = { check = 'tcp', tls = false }"));

    assert_held_back(&proxy, &plain, "tls-handshake-failed");
}

#[test]
fn a_udp_port_must_accept_datagrams_but_need_not_reply() {
    let monitor = Origin::start("monitor");
    let on_monitor = format!("health = {{ check = 'http', port = {} }}", port_of(&monitor));

    for health in [&on_monitor, EXEC] {
        let [old, new, closed] = [(); 3].map(|()| udp_socket());
        let config = Config::udp().target(old.local_addr().unwrap());
        let proxy = start(config.top_level("state_dir = 'state'").pool(health));

        // A connected socket keeps its port, and the kernel rejects the datagrams of all others.
        closed.connect(old.local_addr().unwrap()).unwrap();
        assert_held_back(&proxy, closed.local_addr().unwrap(), "probe-refused");

        run(&proxy, format!("deploy app {}", new.local_addr().unwrap()));
        udp_socket().send_to(b"ping", proxy.web()).unwrap();

        // The empty datagrams of the probes come first.
        let mut received = [0; 4];
        while new.recv(&mut received).unwrap() == 0 {}
        assert_eq!(&received, b"ping");
    }
}

#[test]
fn a_probe_of_the_traffic_port_needs_no_page_at_the_root() {
    let [old, new] = ["old", "new"].map(Origin::start);
    new.set(|o| o.status = 500);
    let proxy = start(config(&old).pool(HEALTH));

    run(&proxy, format!("deploy app {new}"));
    assert!(new.journal().is_empty());
}

#[test]
fn a_target_that_a_program_has_checked_needs_no_page_at_the_root() {
    let [old, new] = ["old", "new"].map(Origin::start);
    new.set(|o| o.status = 500);
    let on_old = format!("health = {{ check = 'http', port = {} }}", port_of(&old));
    let proxy = start(config(&old).pool(on_old));
    assert_held_back(&proxy, &new, "probe-status");

    proxy.reload(config(&old).pool(EXEC));
    run(&proxy, format!("deploy app {new} --timeout 10s"));
}
