//! Tokens at a tunnel listener whose key the issuer has only just published.

use evenkeel_testkit::timing::{TimedStep, retry_if_late};
use evenkeel_testkit::{Client, Config, Evenkeel, Origin, TempDir, WAIT_TIMEOUT, need, wait_until};

use crate::agents::helpers::{agent, agent_count, listener, port};
use crate::agents::rejections::handshake_request;
use crate::real::http::jwks::{Issuer, KEY_WAIT, token_of_key, wait_keys};
use crate::support::start;

const AGENT_PATH: &str = "/piko/v1/upstream/shop";
/// The issuer's tokens list no endpoints.
const ANY_ENDPOINT: &str = "tunnel.require_endpoints = false";

fn start_balancer(issuer: &Issuer) -> Evenkeel {
    let jwt = format!("jwt.jwks = '{}'", issuer.url("/keys"));
    let tenant = format!("tunnel.tenant = [{{ id = 'acme', {jwt}, endpoints = 'shop' }}]");
    let agents = listener(&format!("{jwt}\n{tenant}\ntunnel.forward = true\n{ANY_ENDPOINT}"));
    let balancer = start(Config::http().pool("discover.agents = 'shop'").append(agents));
    wait_keys(&balancer, "agents");
    balancer
}

/// The status of a handshake, and its connection.
fn connect(balancer: &Evenkeel, path: &str, tenant: &str, key: usize) -> (u16, Client) {
    let token = token_of_key(key);
    let mut client = Client::connect(balancer.listener_addr("agents"));
    let fields = format!("Authorization: Bearer {token}\r\nX-Piko-Tenant-Id: {tenant}\r\n");
    client.send(handshake_request(path, &fields));
    (client.response("GET").status, client)
}

#[test]
#[ignore = "needs python3"]
fn the_first_handshake_with_a_new_key_waits_for_it() {
    need!("python3");
    retry_if_late(|| {
        let issuer = Issuer::start();
        let balancer = start_balancer(&issuer);
        let mut open = Vec::new();
        for (key, path, tenant) in
            [(1, AGENT_PATH, ""), (2, AGENT_PATH, "acme"), (3, "/_piko/v1/tcp/shop", "")]
        {
            issuer.publish(key);
            let _hurry = TimedStep::within(KEY_WAIT);
            let (status, client) = connect(&balancer, path, tenant, key);
            assert_eq!(status, 101, "{path} {tenant}");
            open.push(client);
        }
    });
}

#[test]
#[ignore = "needs python3"]
fn an_unknown_key_gets_401_only_if_the_issuer_confirms_it() {
    need!("python3");
    retry_if_late(|| {
        let issuer = Issuer::start();
        let balancer = start_balancer(&issuer);
        let hurry = TimedStep::within(KEY_WAIT);
        assert_eq!(connect(&balancer, AGENT_PATH, "", 1).0, 401);
        drop(hurry);
        issuer.hang();
        assert_eq!(connect(&balancer, AGENT_PATH, "", 2).0, 503);
    });
}

#[test]
#[ignore = "needs python3"]
fn a_renewal_with_a_new_key_is_accepted_at_the_first_attempt() {
    need!("python3");
    retry_if_late(|| {
        let origin = Origin::start("a");
        let issuer = Issuer::start();
        let balancer = start_balancer(&issuer);
        let dir = TempDir::new();
        let file = dir.write("token", &token_of_key(0));
        let settings = format!("agent = {{ connections = 1, token.file = {file:?},");
        let agent = start(agent(port(&balancer), "http", &origin).replace("agent = {", &settings));
        wait_until("the agent", WAIT_TIMEOUT, || agent_count(&balancer, "app") == 1);
        issuer.publish(1);
        std::fs::rename(dir.write("next", &token_of_key(1)), &file).unwrap();
        let _hurry = TimedStep::within(KEY_WAIT);
        assert!(agent.wait_stderr("has accepted the new token", WAIT_TIMEOUT).is_some());
        assert!(!agent.stderr().contains("token-key-unknown"), "{}", agent.stderr());
    });
}
