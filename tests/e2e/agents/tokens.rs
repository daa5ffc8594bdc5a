//! Agents with signed tokens (JWT), as Piko has them.

use std::io::{self, BufRead, BufReader, Write};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::process::Command;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use std::{fs, thread};

use evenkeel_testkit::timing::{TimedStep, retry_if_late};
use evenkeel_testkit::{
    Client, Config, Evenkeel, Origin, Response, ScriptedServer, Stream, TempDir, WAIT_TIMEOUT,
    need, wait_until,
};

use crate::agents::helpers::{AgentProgram, agent, agent_count, listener, port, under_load};
use crate::agents::rejections::handshake_request;
use crate::support::{launch, start};

/// The time for all steps that need an 8-second token to be valid. Rounding takes up to one second.
const FIRST_TOKEN_VALIDITY: Duration = Duration::from_secs(6);
pub(crate) const SECRET: &str = "a-secret-that-is-long-enough-for-HS256";
const SIGN_SCRIPT: &str = "
import base64, hmac, json, sys, time
text = lambda raw: base64.urlsafe_b64encode(raw).rstrip(b'=')
claims = {'exp': int(time.time()) + int(sys.argv[2]), 'piko': {'endpoints': [json.loads(name) if name == '{}' else name for name in sys.argv[3:]]}}
if sys.argv[2] == '0': del claims['exp']
signed = b'.'.join(text(json.dumps(part).encode()) for part in [{'alg': 'HS256'}, claims])
print((signed + b'.' + text(hmac.digest(sys.argv[1].encode(), signed, 'sha256'))).decode(), end='')";

/// A token that is made of a secret, the seconds that it lasts (0: no `exp`), and its endpoints.
pub(crate) fn sign(words: &[&str]) -> String {
    String::from_utf8(
        Command::new("python3").args(["-c", SIGN_SCRIPT]).args(words).output().unwrap().stdout,
    )
    .unwrap()
}

/// Connects with such a token.
pub(crate) fn connect_with_token(
    balancer: &Evenkeel,
    path: &str,
    tenant: &str,
    words: &[&str],
) -> (Response, Client) {
    let token = sign(words);
    let mut client = Client::connect(balancer.listener_addr("agents"));
    client.send(handshake_request(
        path,
        &format!("Authorization: Bearer {token}\r\nX-Piko-Tenant-Id: {tenant}\r\n"),
    ));
    (client.response("GET"), client)
}

#[test]
#[ignore = "needs python3"]
fn token_limits_an_agents_endpoints_and_lifetime() {
    need!("python3");
    let config = Config::http()
        .pool("discover = { agents = 'shop' }")
        .append(listener("jwt = { secret.env = 'JWT', leeway = '0s' }"));
    let balancer = launch(config).env("JWT", SECRET).start();
    let connect =
        |words: &[&str]| connect_with_token(&balancer, "/piko/v1/upstream/shop", "", words);
    for (words, status, printed) in [
        (&["another secret", "600"][..], 401, "invalid token"),
        (&[SECRET, "-1"], 401, "expired token"),
        (&[SECRET, "600", "{}"], 401, "endpoint not permitted"),
        (&[SECRET, "600", "blog"], 401, "endpoint not permitted"),
        (&[SECRET, "600", "blog", "shop"], 101, ""),
        (&[SECRET, "600"], 401, "endpoint not permitted"),
    ] {
        let (response, _) = connect(words);
        assert!(
            response.status == status && response.text().contains(printed),
            "{words:?}: {response:?}"
        );
        let is_denied = response.header("x-evenkeel-reason") == Some("endpoint-denied");
        assert_eq!(is_denied, printed == "endpoint not permitted", "{words:?}: {response:?}");
    }
    let (response, _open) = connect(&[SECRET, "8", "shop"]);
    assert_eq!(response.status, 101);
    let expired =
        || balancer.admin.listener("agents").connections_ended.get("token-expired").copied();
    wait_until("its tunnel to end", 4 * WAIT_TIMEOUT, || {
        expired() == Some(2) && agent_count(&balancer, "app") == 0
    });
}

/// A TCP balancer that checks the expiry of agents' tokens without leeway.
fn balancer_without_leeway() -> Evenkeel {
    let agents = listener("jwt = { secret.env = 'JWT', leeway = '0s' }");
    launch(Config::tcp().pool("discover.agents = 'shop'").append(agents)).env("JWT", SECRET).start()
}

pub(crate) fn has_expired_tunnels(balancer: &Evenkeel) -> bool {
    balancer
        .admin
        .listener("agents")
        .connections_ended
        .get("token-expired")
        .is_some_and(|ended| *ended > 0)
}

/// A client that has been greeted by the server `a`.
fn connected_client(balancer: &Evenkeel) -> Client {
    let mut client = Client::connect(balancer.web());
    assert_eq!(client.reader().bytes(2).unwrap(), b"a\n");
    client
}

#[test]
#[ignore = "needs python3"]
fn a_stream_outlives_the_first_token_if_its_file_is_rewritten() {
    need!("python3");
    retry_if_late(outlive_the_first_token);
}

fn outlive_the_first_token() {
    let server = ScriptedServer::echo("a");
    let balancer = balancer_without_leeway();
    let dir = TempDir::new();
    // The server gives up a stream that is idle for so long.
    let _idle = TimedStep::within(2 * WAIT_TIMEOUT);
    let hurry = TimedStep::within(FIRST_TOKEN_VALIDITY);
    let file = dir.write("token", &sign(&[SECRET, "8", "shop"]));
    let config = agent(port(&balancer), "tcp", &server)
        .replace("agent = {", &format!("agent = {{ connections = 1, token.file = {file:?},"));
    let agent = start(&config);
    wait_until("the agent is a target", WAIT_TIMEOUT, || agent_count(&balancer, "app") == 1);
    let mut client = connected_client(&balancer);
    // This one does not renew, so its end shows that the first token has expired.
    let (response, _witness) =
        connect_with_token(&balancer, "/piko/v1/upstream/shop", "", &[SECRET, "8", "shop"]);
    assert_eq!(response.status, 101);

    fs::rename(dir.write("next", &sign(&[SECRET, "600", "shop"])), &file).unwrap();
    assert!(
        agent.wait_stderr("has accepted the new token", WAIT_TIMEOUT).is_some(),
        "{}",
        agent.stderr()
    );
    drop(hurry);
    // With `watch`, each new token causes a reload as well.
    agent.reload(&config);
    wait_until("the witness to be gone", 3 * WAIT_TIMEOUT, || {
        has_expired_tunnels(&balancer) && agent_count(&balancer, "app") == 1
    });

    assert!(client.send("still there"));
    assert_eq!(client.reader().bytes(11).unwrap(), b"still there");
    connected_client(&balancer);
    // If the tunnel had been retired, it would stay open for the stream, beside its replacement.
    assert_eq!(agent.admin.listener("shop").agent.unwrap().tunnels, 1);
}

#[test]
#[ignore = "needs python3"]
fn renewal_for_another_endpoint_is_rejected_and_extends_nothing() {
    need!("python3");
    for program in AgentProgram::ALL {
        retry_if_late(|| renew_for_another_endpoint(program));
    }
}

fn renew_for_another_endpoint(program: AgentProgram) {
    let server = ScriptedServer::echo("a");
    let balancer = balancer_without_leeway();
    let dir = TempDir::new();
    let hurry = TimedStep::within(FIRST_TOKEN_VALIDITY);
    let file = dir.write("token", &sign(&[SECRET, "8", "shop"]));
    let port = port(&balancer);
    let file = file.display();
    let agent = program
        .spawn(&format!("tcp shop {server} --connect http://127.0.0.1:{port} --token-file {file}"));
    wait_until("the agent is a target", WAIT_TIMEOUT, || agent_count(&balancer, "app") == 1);

    dir.write("token", &sign(&[SECRET, "600", "blog"]));
    let rejected =
        agent.wait_stderr("has not accepted the new token: endpoint-denied", WAIT_TIMEOUT);
    assert!(rejected.is_some(), "{}", agent.stderr());
    drop(hurry);
    wait_until("its tunnels to expire", 3 * WAIT_TIMEOUT, || {
        has_expired_tunnels(&balancer) && agent_count(&balancer, "app") == 0
    });

    dir.write("token", &sign(&[SECRET, "600", "shop"]));
    wait_until("the agent is back", 3 * WAIT_TIMEOUT, || agent_count(&balancer, "app") == 1);
    connected_client(&balancer);
}

/// Relays a tunnel to a balancer, hiding that the agent supports renewal. The handshake is in
/// `open` while the tunnel lasts.
fn hide_renewal(
    mut agent: Stream,
    balancer: SocketAddr,
    open: &Mutex<Vec<String>>,
) -> io::Result<()> {
    agent.set_read_timeout(None);
    let mut from_agent = BufReader::new(agent.try_clone()?);
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        if from_agent.read_line(&mut head)? == 0 {
            return Ok(());
        }
    }
    let onward = TcpStream::connect(balancer)?;
    (&onward).write_all(head.replace(",renew", "").as_bytes())?;
    open.lock().unwrap().push(head.clone());
    thread::scope(|scope| {
        scope.spawn(|| {
            let _ = io::copy(&mut from_agent, &mut &onward);
            let _ = onward.shutdown(Shutdown::Both);
        });
        let _ = io::copy(&mut &onward, &mut agent);
        agent.shutdown(Shutdown::Both);
    });
    open.lock().unwrap().retain(|other| *other != head);
    Ok(())
}

#[test]
#[ignore = "needs python3"]
fn without_renewal_a_new_token_opens_a_new_tunnel_and_no_request_fails() {
    need!("python3");
    let config =
        Config::http().pool("discover.agents = 'shop'").append(listener("jwt.secret.env = 'JWT'"));
    let origin = Origin::start("a");
    let balancer = launch(config).env("JWT", SECRET).start();
    let dir = TempDir::new();
    let open = Arc::new(Mutex::new(Vec::new()));
    let to = balancer.listener_addr("agents");
    let heads = Arc::clone(&open);
    let way = ScriptedServer::start(move |call| drop(hide_renewal(call.stream, to, &heads)));
    let is_open = |token: &str| open.lock().unwrap().iter().any(|head| head.contains(token));
    let [first, bad, second] = [[SECRET, "600"], ["another secret", "600"], [SECRET, "6000"]]
        .map(|[secret, seconds]| sign(&[secret, seconds, "shop"]));
    let file = dir.write("token", &first);
    let agent = start(
        agent(to.port(), "http", &origin)
            .replace(&to.to_string(), &way.addr().to_string())
            .replace("agent = {", &format!("agent = {{ connections = 1, token.file = {file:?},")),
    );
    wait_until("the agent is a target", WAIT_TIMEOUT, || agent_count(&balancer, "app") == 1);

    under_load(&balancer, || {
        fs::rename(dir.write("next", &bad), &file).unwrap();
        assert!(
            agent.wait_stderr("cannot connect", 6 * WAIT_TIMEOUT).is_some(),
            "{}",
            agent.stderr()
        );
        // Twice as long as an old tunnel keeps serving beside its replacement.
        thread::sleep(Duration::from_secs(4));
        assert!(is_open(&first), "{}", agent.stderr());

        fs::rename(dir.write("next", &second), &file).unwrap();
        wait_until("only the new tunnel", 6 * WAIT_TIMEOUT, || {
            is_open(&second) && !is_open(&first)
        });
    });
}

#[test]
#[ignore = "needs python3"]
fn token_without_expiry_is_accepted_for_agents_but_not_for_http() {
    need!("python3");
    let jwt = "jwt.secret.env = 'JWT'";
    let config = Config::http()
        .listener(jwt)
        .pool("discover.agents = 'shop'")
        .append(listener(&format!("{jwt}\ntunnel.require_endpoints = false")));
    let balancer = launch(config).env("JWT", SECRET).start();
    let (response, _open) =
        connect_with_token(&balancer, "/piko/v1/upstream/shop", "", &[SECRET, "0"]);
    assert_eq!(response.status, 101, "{response:?}");
    wait_until("the agent is a target", WAIT_TIMEOUT, || agent_count(&balancer, "app") == 1);
    let mut client = Client::connect(balancer.web());
    let token = sign(&[SECRET, "0"]);
    client.send(format!("GET / HTTP/1.1\r\nhost: shop\r\nauthorization: Bearer {token}\r\n\r\n"));
    assert_eq!(client.response("GET").status_and_reason(), (401, "token-expired"));
}

#[test]
#[ignore = "needs python3"]
fn tenant_key_is_valid_only_for_its_own_endpoints() {
    need!("python3");
    let other = &*SECRET.replace('a', "b");
    let tenants = "tunnel = { forward = true, require_endpoints = true, tenant = [\
        { id = 'a', endpoints = 'a-*', jwt.secret.env = 'A' }, { id = 'b', endpoints = 'b', jwt.secret.env = 'B' }] }";
    let balancer = launch(Config::http().pool("discover.agents = '*'").append(listener(tenants)))
        .env("A", SECRET)
        .env("B", other)
        .start();
    for (endpoint, tenant, words, printed) in [
        ("a-1", "a", &[SECRET, "600", "a-1"][..], ""),
        ("b", "b", &[other, "600", "b"], ""),
        ("a-1", "a", &[SECRET, "600"], "endpoint not permitted"),
        ("b", "a", &[SECRET, "600", "b"], "endpoint not permitted"),
        ("bb", "b", &[other, "600", "bb"], "endpoint not permitted"),
        ("b", "b", &[SECRET, "600", "b"], "invalid token"),
        ("b", "c", &[other, "600", "b"], "unknown tenant"),
        ("b", "", &[other, "600", "b"], "unknown tenant"),
    ] {
        let paths = [format!("/piko/v1/upstream/{endpoint}"), format!("/_piko/v1/tcp/{endpoint}")];
        for (response, _) in paths.map(|path| connect_with_token(&balancer, &path, tenant, words)) {
            assert!(
                response.status == if printed.is_empty() { 101 } else { 401 }
                    && response.text().contains(printed),
                "{endpoint} of {tenant}: {response:?}"
            );
            let is_denied = response.header("x-evenkeel-reason") == Some("endpoint-denied");
            assert_eq!(
                is_denied,
                printed == "endpoint not permitted",
                "{endpoint} of {tenant}: {response:?}"
            );
        }
    }
}

#[test]
#[ignore = "needs python3"]
fn removing_a_key_disconnects_only_its_agents() {
    need!("python3");
    let new = &*SECRET.replace('a', "b");
    let config = |variable: &str| {
        Config::http()
            .pool("discover.agents = '*'")
            .append(listener(&format!("jwt.secret.env = '{variable}'")))
    };
    let balancer =
        launch(config("BOTH")).env("BOTH", &format!("{SECRET}\n{new}")).env("NEW", new).start();
    let agents = [("new", new), ("old", SECRET)].map(|(endpoint, secret)| {
        connect_with_token(
            &balancer,
            &format!("/piko/v1/upstream/{endpoint}"),
            "",
            &[secret, "600", endpoint],
        )
    });
    assert!(agents.iter().all(|(response, _)| response.status == 101));
    balancer.reload(config("NEW"));
    let untrusted =
        || balancer.admin.listener("agents").connections_ended.get("token-untrusted").copied();
    wait_until("one tunnel to end", 2 * WAIT_TIMEOUT, || untrusted() == Some(1));
    assert_eq!((agent_count(&balancer, "app:old"), agent_count(&balancer, "app:new")), (0, 1));
}
