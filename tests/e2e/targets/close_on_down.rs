//! `health.close_on_down` for HTTP requests. TCP is covered with a real Redis. Also
//! `health.close_on_failback`.

use evenkeel_admin_api::TargetState;
use evenkeel_testkit::{
    Client, Config, HangPoint, Origin, WAIT_TIMEOUT, WebSocket, get, wait_until,
};

use crate::support::start;

#[test]
fn requests_and_websockets_end_when_their_target_goes_down() {
    let origin = Origin::start("a");
    // Its port is probed instead, so that the target itself can hang.
    let mut probed = Origin::start("probed");
    let port = probed.addr().to_string().rsplit(':').next().unwrap().to_owned();
    let health = format!(
        "health = {{ port = {port}, interval = '1s', fall = 1, close_on_down = true }}\nfail_open = true"
    );
    let proxy = start(Config::http().target(&origin).pool(health));
    let wait = |state| {
        wait_until("a probe", WAIT_TIMEOUT, || proxy.admin.target("app", &origin).state == state);
    };
    wait(TargetState::Up);
    let _socket = WebSocket::connect(proxy.web(), "/", WAIT_TIMEOUT).unwrap();
    origin.set(|behaviour| behaviour.hang = Some(HangPoint::Respond));
    let mut waiting = Client::connect(proxy.web());
    waiting.send(get("/"));
    origin.wait_requests(2);
    probed.stop();
    let response = waiting.response("GET");
    assert_eq!((response.status, response.header("x-evenkeel-reason")), (502, Some("target-down")));
    wait_until("both to end", WAIT_TIMEOUT, || proxy.admin.requests_ended("target-down") == 2);
    wait(TargetState::Down);
    origin.reset_behaviour();
    assert_eq!(waiting.get("/").status, 200, "`fail_open` still uses the target");
}

#[test]
fn sessions_on_a_backup_end_when_the_primary_returns() {
    let [primary, backup] = ["primary", "backup"].map(Origin::start);
    let config = (Config::http().target(&primary).add_listener("tcp", "tcp", "app", ""))
        .pool("affinity = true\nhealth.path = '/healthz'\nhealth.interval = '1s'")
        .pool("health.check = 'http'\nhealth.rise = 1\nhealth.fall = 1\nhealth.close_on_failback = true");
    for config in [
        config.clone().target_with(&backup, "priority = 1"),
        config.pool(format!("emergency = '{backup}'")),
    ] {
        let proxy = start(config);
        let set_health = |status, state| {
            primary.set(|behaviour| behaviour.health = status);
            wait_until("a probe", WAIT_TIMEOUT, || {
                proxy.admin.target("app", &primary).state == state
            });
        };
        let connect = |expected: &str| {
            let mut client = Client::connect(proxy.listener_addr("tcp"));
            assert_eq!(client.get("/").origin(), expected);
            client
        };
        let mut on_primary = connect("primary");
        set_health(503, TargetState::Down);
        let mut on_backup = connect("backup");
        let _socket = WebSocket::connect(proxy.web(), "/", WAIT_TIMEOUT).unwrap();
        set_health(200, TargetState::Up);
        on_backup.wait_closed();
        wait_until("the WebSocket", WAIT_TIMEOUT, || proxy.admin.requests_ended("failback") == 1);
        connect("primary");
        on_primary.assert_usable();
    }
}
