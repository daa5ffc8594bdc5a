//! Secrets and user files as common tools write them.

use std::process::Command;

use evenkeel_testkit::{Client, Config, Origin, TempDir, WAIT_TIMEOUT, need, wait_until};
use serde_json::json;

use crate::real::helpers::{run_ok, stderr_of};
use crate::real::http::filters::curl_with;
use crate::real::http::jwks::{sign, status};
use crate::support::{binary, launch, start};

/// `secret`, with the lowest cost.
pub(crate) const BCRYPT: &str = "$2y$04$abcdefghijklmnopqrstuu2r9OfJnfCsdneAXAGHnS4UpFFP8WIrW";

fn random_base64(bytes: &str) -> String {
    let text = run_ok("openssl", &["rand", "-base64", bytes]);
    assert_eq!(text.lines().count(), 2);
    text + "\n"
}

#[test]
#[ignore = "needs openssl"]
fn a_wrapped_jwt_secret_verifies_tokens_with_or_without_its_line_break() {
    need!("openssl", "python3");
    let origin = Origin::start("a");
    let secret = random_base64("64");
    let dir = TempDir::new();
    let file = dir.write("secret", &secret);
    for source in [format!("file = {file:?}"), "env = 'SECRET'".to_owned()] {
        let config = Config::http().target(&origin).listener(format!("jwt.secret.{source}"));
        let proxy = launch(config).env("SECRET", &secret).start();
        let statuses = [&secret.replace('\n', ""), secret.trim(), &secret[..64]]
            .map(|secret| status(&proxy, &sign(secret, None, json!({}))));
        assert_eq!(statuses, [200, 200, 401], "{source}");
    }
}

#[test]
#[ignore = "needs openssl"]
fn every_other_secret_may_be_wrapped() {
    need!("openssl");
    let origin = Origin::start("a");
    let secret = random_base64("54");
    let dir = TempDir::new();
    let file = dir.write("secret", &secret);
    let config = Config::http()
        .pool("discover.agents = 'shop'")
        .pool(format!("affinity = {{ by = 'cookie', secret.file = {file:?} }}"))
        .append(format!(
            "[listener.agents]\nbind = '127.0.0.1:0'\nprotocol = 'tunnel'\n\
             tunnel = {{ token.env = 'JOINED', tokens = [{{ file = {file:?} }}] }}\n\
             [pool.db]\ntargets = []\nhealth = {{ check = 'redis', password.file = {file:?} }}\n\
             [admin]\nbind = 'unix:{{dir}}/admin.sock'\ntoken.file = {file:?}\n\
             [tracing]\notlp = 'http://{origin}'\nheaders.env = 'HEADERS'"
        ));
    let joined = secret.replace('\n', "");
    let proxy = launch(config)
        .env("JOINED", &joined)
        .env("HEADERS", &format!("authorization=Basic {secret}"))
        .admin_token(&joined)
        .start();
    let _agent = start(format!(
        "[listener.shop]\nprotocol = 'http'\npool = 'app'\n\
         agent = {{ connect = 'http://{}', token.file = {file:?} }}\n\
         [pool.app]\ntargets = ['{origin}']",
        proxy.listener_addr("agents")
    ));
    wait_until("the agent", WAIT_TIMEOUT, || Client::connect(proxy.web()).get("/").status == 200);
    let output = Command::new(binary())
        .arg("status")
        .env("EVENKEEL_ADMIN", format!("unix:{}/admin.sock", proxy.dir().display()))
        .env("EVENKEEL_ADMIN_TOKEN", &secret)
        .output()
        .unwrap();
    assert!(output.status.success(), "{}", stderr_of(&output));
}

#[test]
#[ignore = "needs curl"]
fn thousands_of_users_comments_and_older_hashes_are_accepted() {
    need!("curl", "openssl");
    let origin = Origin::start("a");
    let mut users: String = (0..5_000).map(|number| format!("user{number}:{BCRYPT}\n")).collect();
    users += &format!("anna:{BCRYPT}:Anna Smith, sales\n");
    for scheme in ["apr1", "5", "6"] {
        let hash = run_ok("openssl", &["passwd", &format!("-{scheme}"), "secret"]);
        users += &format!("with-{scheme}:{hash}\n");
    }
    let dir = TempDir::new();
    let action = format!("pool = 'app'\nbasic_auth.users = {:?}", dir.write("users", &users));
    let proxy = start(Config::http().target(&origin).route("path = '/'", action));
    for name in ["user4999", "anna", "with-apr1", "with-5", "with-6"] {
        let statuses = ["secret", "wrong"].map(|password| {
            curl_with("--http1.1", &proxy, "/", &["-u", &format!("{name}:{password}")]).status
        });
        assert_eq!(statuses, [200, 401], "{name}");
    }
    let hint = "weak hashes (apr1, MD5 or SHA-1) for \"with-apr1\"";
    assert!(proxy.wait_stderr(hint, WAIT_TIMEOUT).is_some(), "{}", proxy.stderr());
}
