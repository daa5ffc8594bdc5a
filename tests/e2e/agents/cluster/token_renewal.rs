//! Short-lived tokens in a cluster.

use std::fs;
use std::time::Duration;

use evenkeel_testkit::timing::{TimedStep, retry_if_late};
use evenkeel_testkit::{Client, TempDir, need, wait_until};

use super::helpers::{
    LONG_TIMEOUT, TestCluster, agents, assert_cli_output, resumed, wait_agents, wait_healthy,
};
use crate::agents::tokens::{SECRET, connect_with_token, has_expired_tunnels, sign};
use crate::support::start;

#[test]
#[ignore = "needs python3"]
fn relayed_stream_survives_token_expiry_and_a_move() {
    need!("python3");
    retry_if_late(renew_and_move);
}

fn renew_and_move() {
    let site = TestCluster::new();
    let dir = TempDir::new();
    let guarded = "jwt = { secret.env = 'JWT', leeway = '0s' }\n";
    let [first] = site.nodes();
    let [second, third] = [1, 2]
        .map(|number| site.launch(site.config(number, "") + guarded).env("JWT", SECRET).start());
    [&first, &second, &third].iter().for_each(|node| wait_healthy(node, 3));
    // The short token comes by a renewal, so that starting takes none of its time.
    let file = dir.write("token", &sign(&[SECRET, "600", "shop", "echo"]));
    let config = site.agents_config(&site.tunnels[1], 1, 1);
    let agent = start(config.replace("connect =", &format!("token.file = {file:?}, connect =")));
    wait_agents(&first, 2, &["n1"]);
    let echo = agents(&first).remove(0).id;
    let mut client = Client::connect(first.listener_addr("raw")).with_timeout(LONG_TIMEOUT);
    assert_eq!(client.reader().bytes(5).unwrap(), b"echo\n");
    let mut assert_echoes = |text: &str| {
        assert!(client.send(text));
        assert_eq!(client.reader().bytes(text.len()).unwrap(), text.as_bytes());
    };
    let renew = |seconds: &str, accepted: usize| {
        fs::rename(dir.write("next", &sign(&[SECRET, seconds, "shop", "echo"])), &file).unwrap();
        wait_until("both tunnels to be renewed", LONG_TIMEOUT, || {
            agent.stderr().matches("has accepted the new token").count() >= accepted
        });
    };

    let hurry = TimedStep::within(Duration::from_secs(10));
    renew("12", 2);
    // This one does not renew, so its end shows that the short token has expired.
    let (response, _witness) =
        connect_with_token(&second, "/piko/v1/upstream/shop", "", &[SECRET, "12", "shop"]);
    assert_eq!(response.status, 101);
    renew("6000", 4);
    drop(hurry);
    wait_until("the witness to be gone", LONG_TIMEOUT, || has_expired_tunnels(&second));
    assert_echoes("after the expiry");
    // If its tunnel had been retired, the stream would have resumed in another one.
    assert!(resumed(&first) < 1.0);
    assert_eq!(second.admin.listener("agents").connections_ended.get("token-expired"), Some(&1));

    assert_cli_output(&second, &format!("agent move {echo} --to n2"), 0, "1 switched");
    assert_echoes("after the move");
}
