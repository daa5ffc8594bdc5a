//! Agents with signed tokens (JWT), as Piko has them.

use std::process::Command;

use evenkeel_testkit::{Client, Config, PATIENCE, need, wait_until};

use crate::kit::{listener, serving};
use crate::refusals::greet;
use crate::support::launch;

const SECRET: &str = "a-secret-that-is-long-enough-for-HS256";
const SIGN: &str = "
import base64, hmac, json, sys, time
text = lambda raw: base64.urlsafe_b64encode(raw).rstrip(b'=')
claims = {'exp': int(time.time()) + int(sys.argv[2]), 'piko': {'endpoints': [json.loads(name) if name == '{}' else name for name in sys.argv[3:]]}}
signed = b'.'.join(text(json.dumps(part).encode()) for part in [{'alg': 'HS256'}, claims])
print((signed + b'.' + text(hmac.digest(sys.argv[1].encode(), signed, 'sha256'))).decode(), end='')";

#[test]
fn a_token_says_which_endpoints_an_agent_may_serve_and_for_how_long() {
    need!("python3");
    let config = Config::http()
        .pool("discover = { agents = 'shop' }")
        .more(listener("jwt = { secret.env = 'JWT', leeway = '0s' }"));
    let balancer = launch(config).env("JWT", SECRET).start();
    let connect = |words: &[&str]| {
        let token = Command::new("python3").args(["-c", SIGN]).args(words).output().unwrap().stdout;
        let mut client = Client::connect(balancer.listener_addr("agents"));
        client.send(greet(
            "/piko/v1/upstream/shop",
            &format!("Authorization: Bearer {}\r\n", String::from_utf8(token).unwrap()),
        ));
        (client.answer("GET"), client)
    };
    for (words, status, told) in [
        (&["another secret", "600"][..], 401, "invalid token"),
        (&[SECRET, "-1"], 401, "expired token"),
        (&[SECRET, "600", "{}"], 401, "endpoint not permitted"),
        (&[SECRET, "600", "blog"], 401, "endpoint not permitted"),
        (&[SECRET, "600", "blog", "shop"], 101, ""),
        (&[SECRET, "600"], 101, ""),
    ] {
        let (answer, _) = connect(words);
        assert!(answer.status == status && answer.text().contains(told), "{words:?}: {answer:?}");
    }
    let (answer, _open) = connect(&[SECRET, "8"]);
    assert_eq!(answer.status, 101);
    let expired = || balancer.admin.listener("agents").connections_ended.get("token-expired").copied();
    wait_until("its tunnel to end", 4 * PATIENCE, || expired() == Some(2) && serving(&balancer, "app") == 0);
}
