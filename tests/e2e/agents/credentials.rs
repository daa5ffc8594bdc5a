//! Static tokens and names in client certificates, and the endpoints that they permit.

use std::fs;
use std::io::Write;

use evenkeel_testkit::{
    Client, Config, Evenkeel, Origin, Response, Stream, TempDir, TestCa, TlsClient, WAIT_TIMEOUT,
    need, read_response, reserve_port, wait_until,
};

use crate::agents::helpers::{EndpointClient, agent, agent_count, listener, port};
use crate::agents::rejections::handshake_request;
use crate::agents::tokens::{SECRET, connect_with_token, sign};
use crate::support::{launch, start};

/// An entry for the token `shop-secret`, which is good for `shop` and `shop-*`.
const SHOP_TOKEN: &str = "{ sha256 = '3c655a3878fd8e4145a5facca30188ce74792ddff5d57aaf2203bbe74a940cb5', endpoints = ['shop', 'shop-*'] }";

/// The status, reason and body text of a response.
#[derive(Clone, Copy)]
struct ExpectedResponse {
    status: u16,
    reason: &'static str,
    printed: &'static str,
}

const ADMITTED: ExpectedResponse = ExpectedResponse { status: 101, reason: "-", printed: "" };
const UNKNOWN: ExpectedResponse =
    ExpectedResponse { status: 401, reason: "agent-refused", printed: "invalid token" };
const DENIED: ExpectedResponse =
    ExpectedResponse { status: 401, reason: "endpoint-denied", printed: "endpoint not permitted" };

fn config(lines: &str) -> Config {
    Config::http().pool("discover.agents = '*'").append(listener(lines))
}

fn handshake(path: &str, token: &str) -> String {
    handshake_request(path, &format!("Authorization: Bearer {token}\r\n"))
}

fn connect(balancer: &Evenkeel, path: &str, token: &str) -> (Response, Client) {
    let mut client = Client::connect(balancer.listener_addr("agents"));
    client.send(handshake(path, token));
    (client.response("GET"), client)
}

/// The handshake paths of an agent, and of a client that connects to it.
fn paths(endpoint: &str) -> [String; 2] {
    [format!("/piko/v1/upstream/{endpoint}"), format!("/_piko/v1/tcp/{endpoint}")]
}

#[track_caller]
fn assert_response(response: &Response, expected: ExpectedResponse, case: &str) {
    let ExpectedResponse { status, reason, printed } = expected;
    assert!(
        response.status_and_reason() == (status, reason) && response.text().contains(printed),
        "{case}: {response:?}"
    );
}

#[track_caller]
fn wait_ended(balancer: &Evenkeel, reason: &str) {
    let ended = || balancer.admin.listener("agents").connections_ended.get(reason).copied();
    wait_until(reason, 2 * WAIT_TIMEOUT, || ended() == Some(1));
}

#[test]
fn static_token_is_valid_only_for_its_endpoints() {
    let tokens =
        format!("[{SHOP_TOKEN}, {{ env = 'BLOG', endpoints = 'blog' }}, {{ env = 'ANY' }}]");
    let balancer = launch(config(&format!("tunnel = {{ forward = true, tokens = {tokens} }}")))
        .env("BLOG", "blog-secret")
        .env("ANY", "any-secret")
        .start();
    for (token, endpoint, result) in [
        ("shop-secret", "shop", ADMITTED),
        ("shop-secret", "shop-2", ADMITTED),
        ("shop-secret", "shopping", DENIED),
        ("shop-secret", "blog", DENIED),
        ("blog-secret", "blog", ADMITTED),
        ("blog-secret", "shop", DENIED),
        ("any-secret", "wiki", ADMITTED),
        ("shop-secreT", "shop", UNKNOWN),
        // The hash in the configuration is not itself a valid token.
        (SHOP_TOKEN.split('\'').nth(1).unwrap(), "shop", UNKNOWN),
    ] {
        for (response, _) in paths(endpoint).map(|path| connect(&balancer, &path, token)) {
            assert_response(&response, result, &format!("{token} for {endpoint}"));
        }
    }
}

#[test]
#[ignore = "needs python3"]
fn static_and_signed_tokens_work_side_by_side() {
    need!("python3");
    let lines = format!("jwt.secret.env = 'JWT'\ntunnel.tokens = [{SHOP_TOKEN}]");
    let balancer = launch(config(&lines)).env("JWT", SECRET).start();
    let shop = "/piko/v1/upstream/shop";
    let blog = "/piko/v1/upstream/blog";
    assert_response(&connect(&balancer, shop, "shop-secret").0, ADMITTED, "static");
    assert_response(&connect(&balancer, blog, "shop-secret").0, DENIED, "static, for another");
    assert_response(
        &connect_with_token(&balancer, blog, "", &[SECRET, "600", "blog"]).0,
        ADMITTED,
        "signed",
    );
    let forged = sign(&["another secret", "600"]);
    assert_eq!(connect(&balancer, shop, &forged).0.status_and_reason(), (401, "token-untrusted"));
}

#[test]
fn removing_or_narrowing_a_static_token_disconnects_only_its_agents() {
    let with = |entries: &str| config(&format!("tunnel.tokens = [{entries}]"));
    let balancer = launch(with(&format!("{SHOP_TOKEN}, {{ env = 'OLD' }}, {{ env = 'WIDE' }}")))
        .env("OLD", "old-secret")
        .env("WIDE", "wide-secret")
        .start();
    let agents = ["shop", "old", "wide"].map(|name| {
        connect(&balancer, &format!("/piko/v1/upstream/{name}"), &format!("{name}-secret"))
    });
    assert!(agents.iter().all(|(response, _)| response.status == 101));

    balancer.reload(with(&format!("{SHOP_TOKEN}, {{ env = 'WIDE', endpoints = 'narrow' }}")));
    wait_ended(&balancer, "agent-refused");
    wait_ended(&balancer, "endpoint-denied");
    wait_until("only the agent whose token stays", WAIT_TIMEOUT, || {
        ["app:shop", "app:old", "app:wide"].map(|pool| agent_count(&balancer, pool)) == [1, 0, 0]
    });

    balancer.reload(with(""));
    wait_until("the last one to go", 2 * WAIT_TIMEOUT, || agent_count(&balancer, "app:shop") == 0);
    assert_response(
        &connect(&balancer, "/piko/v1/upstream/shop", "shop-secret").0,
        UNKNOWN,
        "an empty list",
    );
}

#[test]
fn static_token_is_revoked_even_while_jwt_keys_are_unavailable() {
    let closed_port = reserve_port();
    let with = |entries: &str| {
        config(&format!("jwt.jwks = 'http://{closed_port}/'\ntunnel.tokens = [{entries}]"))
    };
    // This static token has three parts, like a JWT.
    let balancer = launch(config("")).env("DOTTED", "a.b.c").start();
    balancer.reload(with("{ env = 'DOTTED' }"));
    let (response, _open) = connect(&balancer, "/piko/v1/upstream/shop", "a.b.c");
    assert_response(&response, ADMITTED, "without keys");
    balancer.reload(with(""));
    wait_ended(&balancer, "keys-missing");
    for token in ["a.b.c", "shop-secret"] {
        let (response, _) = connect(&balancer, "/piko/v1/upstream/shop", token);
        let expected =
            ExpectedResponse { status: 503, reason: "keys-missing", printed: "not known yet" };
        assert_response(&response, expected, token);
    }
}

#[test]
#[ignore = "takes long"]
fn a_revoked_token_ends_its_connections_in_an_old_process() {
    let origin = Origin::start("a");
    let with = |tokens: &str| {
        let mut config = evenkeel_testkit::Config::http()
            .append(super::helpers::listener(&format!("tunnel.tokens = [{tokens}]")));
        for name in ["kept", "revoked"] {
            config = config.add_listener(name, "tcp", name, "");
            config = config.append(format!("[pool.{name}]\ndiscover.agents = '{name}'"));
        }
        config
    };
    let both = with("{ env = 'kept' }, { env = 'revoked' }");
    let balancer = launch(both).env("kept", "kept-secret").env("revoked", "revoked-secret").start();
    let [(_first, mut kept), (_second, revoked)] = ["kept", "revoked"].map(|name| {
        let config = agent(port(&balancer), "tcp", &origin).replace("shop", name);
        let config = config.replace("agent = {", "agent = { token.env = 'TOKEN',");
        let agent = launch(config).env("TOKEN", &format!("{name}-secret")).start();
        wait_until("the agent is a target", WAIT_TIMEOUT, || agent_count(&balancer, name) == 1);

        let mut client = Client::connect(balancer.listener_addr(name));
        assert_eq!(client.get("/").status, 200);
        (agent, client)
    });

    balancer.admin.change("POST", "/api/v1/upgrade", "");
    let _new = evenkeel_testkit::NewProcess::wait(&balancer.admin, balancer.pid());
    balancer.reload(with("{ env = 'kept' }"));

    revoked.with_timeout(5 * WAIT_TIMEOUT).assert_closed();
    assert_eq!(kept.get("/").status, 200);
}

#[test]
fn a_static_token_is_replaced_in_an_open_tunnel_only_by_one_for_the_same_endpoint() {
    let origin = Origin::start("a");
    let files = TempDir::new();
    let lines = format!(
        "tunnel.tokens = [{SHOP_TOKEN}, {{ env = 'OLD' }}, {{ env = 'BLOG', endpoints = 'blog' }}]"
    );
    let balancer =
        launch(config(&lines)).env("OLD", "old-secret").env("BLOG", "blog-secret").start();
    let file = files.write("token", "old-secret");
    let agent = start(
        agent(port(&balancer), "http", &origin)
            .replace("agent = {", &format!("agent = {{ connections = 1, token.file = {file:?},")),
    );
    wait_until("the agent is a target", WAIT_TIMEOUT, || agent_count(&balancer, "app:shop") == 1);
    for (token, printed) in [
        ("blog-secret", "has not accepted the new token: endpoint-denied"),
        ("shop-secret", "has accepted the new token"),
    ] {
        fs::rename(files.write("next", token), &file).unwrap();
        assert!(agent.wait_stderr(printed, 2 * WAIT_TIMEOUT).is_some(), "{}", agent.stderr());
    }
    assert_eq!(EndpointClient::new(&balancer).request("GET", "/", b"").0, 200);
}

/// The authority for a balancer and its agents.
struct CertFixture {
    authority: TestCa,
    files: TempDir,
}

impl CertFixture {
    fn new() -> Self {
        let authority = TestCa::new("ours");
        let files = TempDir::new();
        authority.issue(&["lb.test"]).write(&files.path().join("own.pem"));
        files.write("ca.pem", &authority.pem());
        Self { authority, files }
    }

    /// Certificates are optional, so that clients without one get as far as the handshake of a
    /// tunnel.
    fn config(&self, lines: &str) -> Config {
        let [own, ca] = ["own.pem", "ca.pem"].map(|name| self.files.path().join(name));
        let tls =
            format!("certificates = {own:?}, client_ca = {ca:?}, client_certificate = 'optional'");
        config(&format!("tls = {{ {tls} }}\n{lines}"))
    }

    /// Sends a handshake with a certificate for these names, or with none. The connection lasts as
    /// long as the second result.
    fn connect(
        &self,
        balancer: &Evenkeel,
        names: &[&str],
        handshake: &str,
    ) -> (Response, impl Sized + use<>) {
        let mut client = TlsClient::trusting(&self.authority);
        if !names.is_empty() {
            client = client.with_certificate(&self.authority.issue(names));
        }
        let stream =
            Stream::connect(&balancer.listener_addr("agents").into(), WAIT_TIMEOUT).unwrap();
        stream.set_read_timeout(Some(WAIT_TIMEOUT));
        let mut secured = client.connect(stream, "lb.test").unwrap();
        secured.write_all(handshake.as_bytes()).unwrap();
        (read_response(&mut secured, "GET").unwrap(), secured)
    }
}

#[test]
fn a_certificate_and_a_token_must_both_permit_the_endpoint() {
    let certs = CertFixture::new();
    let tunnel = format!(
        "forward = true, certificate_names = '{{endpoint}}.agents.test', tokens = [{SHOP_TOKEN}]"
    );
    let balancer = start(certs.config(&format!("tunnel = {{ {tunnel} }}")));
    for (names, token, endpoint, result) in [
        (&["other.test", "shop.agents.test"][..], "shop-secret", "shop", ADMITTED),
        (&["shop.agents.test"], "shop-secret", "shop-2", DENIED),
        (&["*.agents.test"], "shop-secret", "shop", DENIED),
        (&[], "shop-secret", "shop", DENIED),
        (&["blog.agents.test"], "shop-secret", "blog", DENIED),
        (&["shop.agents.test"], "wrong", "shop", UNKNOWN),
    ] {
        for (response, _) in
            paths(endpoint).map(|path| certs.connect(&balancer, names, &handshake(&path, token)))
        {
            assert_response(&response, result, &format!("{names:?} and {token} for {endpoint}"));
        }
    }
}

#[test]
fn certificate_names_are_enforced_once_configured_including_for_connected_agents() {
    let certs = CertFixture::new();
    let balancer = start(certs.config(""));
    let agents = ["shop", "blog"].map(|endpoint| {
        certs.connect(
            &balancer,
            &["shop.agents.test"],
            &handshake_request(&format!("/piko/v1/upstream/{endpoint}"), ""),
        )
    });
    assert!(agents.iter().all(|(response, _)| response.status == 101));
    balancer.reload(certs.config("tunnel.certificate_names = '{endpoint}.agents.test'"));
    wait_ended(&balancer, "endpoint-denied");
    wait_until("only the agent with the name", WAIT_TIMEOUT, || {
        ["app:shop", "app:blog"].map(|pool| agent_count(&balancer, pool)) == [1, 0]
    });
}
