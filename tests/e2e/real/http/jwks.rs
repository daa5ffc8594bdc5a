//! Key sets as issuers publish them: new keys, redirects and unusual encodings.

use std::collections::HashMap;
use std::io::Write;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use evenkeel_testkit::timing::{TimedStep, retry_if_late};
use evenkeel_testkit::{
    Client, Config, Evenkeel, Head, Origin, ScriptedServer, TempDir, TestCa, TlsTerminator,
    WAIT_TIMEOUT, need, wait_until,
};
use serde_json::{Value, json};

use crate::real::helpers::run_ok;
use crate::real::http::filters::{HTTP2, curl_with, start_with_h2c};
use crate::real::http::jwt::bearer;
use crate::support::start;

/// How long a token waits for its key.
pub(crate) const KEY_WAIT: Duration = Duration::from_secs(3);
const SIGN_SCRIPT: &str = "
import base64, hmac, sys
text = lambda raw: base64.urlsafe_b64encode(raw).rstrip(b'=')
signed = b'.'.join(text(part.encode()) for part in sys.argv[2:])
print((signed + b'.' + text(hmac.digest(sys.argv[1].encode(), signed, 'sha256'))).decode())";

/// A token with these claims that is valid until the year 2100.
pub(crate) fn sign(secret: &str, key_id: Option<&str>, mut claims: Value) -> String {
    let header =
        key_id.map_or_else(|| json!({"alg": "HS256"}), |id| json!({"alg": "HS256", "kid": id}));
    claims["exp"] = 4_102_444_800_u64.into();
    run_ok("python3", &["-c", SIGN_SCRIPT, secret, &header.to_string(), &claims.to_string()])
}

/// A token for the key of [`Issuer::publish`] with this number.
pub(crate) fn token_of_key(number: usize) -> String {
    sign(&"aaa".repeat(11 + number), Some(&number.to_string()), json!({}))
}

/// A server for key sets. It does not respond to a path that it has no response for.
pub(crate) struct Issuer {
    pub(crate) server: ScriptedServer,
    responses: Arc<Mutex<HashMap<String, String>>>,
    requests: Arc<Mutex<Vec<Head>>>,
}

impl Issuer {
    /// Publishes key 0.
    pub(crate) fn start() -> Self {
        let responses = Arc::new(Mutex::new(HashMap::<String, String>::new()));
        let its = Arc::clone(&responses);
        let requests = Arc::new(Mutex::new(Vec::new()));
        let seen = Arc::clone(&requests);
        let server = ScriptedServer::start(move |call| {
            let mut wire = call.into_reader();
            while let Ok(head) = wire.head() {
                let path = head.first_line.split(' ').nth(1).unwrap();
                let response = its.lock().unwrap().get(path).cloned().unwrap_or_default();
                seen.lock().unwrap().push(head);
                if wire.stream().write_all(response.as_bytes()).is_err() {
                    return;
                }
            }
        });
        let issuer = Self { server, responses, requests };
        issuer.publish(0);
        issuer
    }

    pub(crate) fn url(&self, path: &str) -> String {
        format!("http://{}{path}", self.server.addr())
    }

    /// Serves the keys up to this number at `/keys`.
    pub(crate) fn publish(&self, last: usize) {
        let key = |number: usize| json!({"kty": "oct", "kid": number.to_string(), "k": "YWFh".repeat(11 + number)});
        self.serve(&json!({"keys": (0..=last).map(key).collect::<Vec<_>>()}).to_string());
    }

    pub(crate) fn hang(&self) {
        self.responses.lock().unwrap().clear();
    }

    pub(crate) fn serve(&self, set: &str) {
        self.serve_at("/keys", set);
    }

    pub(crate) fn serve_at(&self, path: &str, body: &str) {
        let response = format!("HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n{body}", body.len());
        self.responses.lock().unwrap().insert(path.to_owned(), response);
    }

    /// A header of the last request for this path, which must exist.
    pub(crate) fn received(&self, path: &str, name: &str) -> Option<String> {
        let requests = self.requests.lock().unwrap();
        requests.iter().rfind(|head| head.word(1) == path).unwrap().header(name).map(str::to_owned)
    }

    pub(crate) fn redirect(&self, path: &str, status: u16, to: &str) {
        let response =
            format!("HTTP/1.1 {status} X\r\nlocation: {to}\r\ncontent-length: 0\r\n\r\n");
        self.responses.lock().unwrap().insert(path.to_owned(), response);
    }
}

/// Waits until the first key set of this listener has been read.
pub(crate) fn wait_keys(proxy: &Evenkeel, listener: &str) {
    wait_until("the keys", WAIT_TIMEOUT, || proxy.admin.listener(listener).keys[0].known);
}

pub(crate) fn request(token: &str) -> String {
    format!("GET / HTTP/1.1\r\nhost: a\r\nauthorization: Bearer {token}\r\n\r\n")
}

pub(crate) fn status(proxy: &Evenkeel, token: &str) -> u16 {
    let mut client = Client::connect(proxy.web());
    client.send(request(token));
    client.response("GET").status
}

#[test]
#[ignore = "needs curl"]
fn the_first_request_with_a_new_key_waits_for_it_and_is_charged_once() {
    need!("curl", "python3");
    retry_if_late(|| {
        let origin = Origin::start("a");
        let issuer = Issuer::start();
        let config = Config::http()
            .target(&origin)
            .listener(format!("jwt.jwks = '{}'", issuer.url("/keys")))
            .listener("rate_limit = { rate = '1/h', burst = 2 }");
        let proxy = start_with_h2c(config);
        wait_keys(&proxy, "web");
        for (number, version, status) in [(1, "--http1.1", 200), (2, HTTP2, 200), (3, HTTP2, 429)] {
            issuer.publish(number);
            let header = format!("authorization: Bearer {}", token_of_key(number));
            let _hurry = TimedStep::within(KEY_WAIT);
            let response = curl_with(version, &proxy, "/", &["-H", &header, "-d", "body"]);
            assert_eq!(response.status, status, "{number}");
        }
        let bodies: Vec<_> = origin.journal().take().iter().map(|seen| seen.body_bytes).collect();
        assert_eq!(bodies, [4, 4]);
    });
}

#[test]
#[ignore = "needs python3"]
fn a_new_key_in_a_file_or_without_an_id_is_awaited_too() {
    need!("python3");
    retry_if_late(|| {
        let origin = Origin::start("a");
        let dir = TempDir::new();
        let write = |length: usize| {
            let set = json!({"keys": [{"kty": "oct", "k": "YWFh".repeat(length)}]});
            dir.write("keys.json", &set.to_string())
        };
        let file = write(11);
        let proxy = start(Config::http().target(&origin).listener(format!("jwt.jwks = {file:?}")));
        let token = sign(&"aaa".repeat(12), None, json!({}));
        write(12);
        let _hurry = TimedStep::within(KEY_WAIT);
        assert_eq!(status(&proxy, &token), 200);
    });
}

#[test]
#[ignore = "needs python3"]
fn an_issuer_that_hangs_delays_only_unknown_keys_and_only_briefly() {
    need!("python3");
    let origin = Origin::start("a");
    let issuer = Issuer::start();
    let jwt = format!("jwt.jwks = '{}'", issuer.url("/keys"));
    let proxy = start(Config::http().workers(1).target(&origin).listener(jwt));
    wait_keys(&proxy, "web");
    let [known, unknown] = [0, 1].map(token_of_key);
    issuer.hang();
    let mut waiting = Client::connect(proxy.web());
    waiting.send(request(&unknown));
    wait_until("the fetch", WAIT_TIMEOUT, || issuer.server.accepted() == 2);
    assert_eq!(status(&proxy, &known), 200);
    let response = waiting.response("GET");
    assert_eq!(response.status, 401);
    assert_eq!(response.header("x-evenkeel-reason"), Some("token-key-unknown"));
}

#[test]
fn redirects_are_followed_but_not_from_https_to_http() {
    let issuer = Issuer::start();
    let authority = TestCa::new("keys");
    let front =
        TlsTerminator::start(issuer.server.addr().clone(), &authority.issue(&["127.0.0.1"]));
    let secure = |path: &str| format!("https://{}{path}", front.addr());
    issuer.redirect("/moved", 301, &secure("/old/keys"));
    issuer.redirect("/old/keys", 307, "../keys");
    issuer.redirect("/down", 302, &issuer.url("/keys"));
    issuer.redirect("/loop", 308, "/loop");
    let dir = TempDir::new();
    let ca = dir.write("ca.pem", &authority.pem());
    for (url, fault) in [
        (issuer.url("/moved"), None),
        (secure("/down"), Some("redirects from https:// to http://")),
        (issuer.url("/loop"), Some("redirects more than 5 times")),
    ] {
        let proxy =
            start(Config::http().listener(format!("jwt = {{ jwks = '{url}', ca = {ca:?} }}")));
        let keys = || proxy.admin.listener("web").keys.remove(0);
        wait_until("a fetch", WAIT_TIMEOUT, || keys().known || keys().fault.is_some());
        let keys = keys();
        assert_eq!(keys.known, fault.is_none(), "{url}: {keys:?}");
        assert!(keys.fault.unwrap_or_default().contains(fault.unwrap_or_default()), "{url}");
    }
}

#[test]
fn unusual_encodings_are_read_and_skipped_keys_are_reported() {
    let origin = Origin::start("a");
    // The key `one` of `tokens/one.json`: `x` has a leading zero, and `y` padding and a `+`.
    let set = r#"{"keys": [
        {"kty": "EC", "kid": "one", "crv": "P-256",
         "x": "AENtZZbRM2XQeWl8msxbOd8T15bEmUwA2hOHvD2bFftO",
         "y": "LXuNbVdxf6X9iksrAsIByDk6cZcfXR11+nB/MYAQwkA="},
        {"kty": "EC", "kid": "coin", "crv": "secp256k1"}]}"#;
    let issuer = Issuer::start();
    issuer.serve(set);
    let dir = TempDir::new();
    for source in [issuer.url("/keys"), dir.write("keys.json", set).display().to_string()] {
        let proxy = start(
            Config::http()
                .target(&origin)
                .listener(format!("jwt = {{ jwks = '{source}', audience = 'shop' }}")),
        );
        wait_keys(&proxy, "web");
        assert_eq!(status(&proxy, bearer("anna").rsplit(' ').next().unwrap()), 200, "{source}");
        let message = "key \"coin\" is skipped: `crv` is \"secp256k1\"";
        assert!(proxy.wait_stderr(message, WAIT_TIMEOUT).is_some(), "{}", proxy.stderr());
    }
}
