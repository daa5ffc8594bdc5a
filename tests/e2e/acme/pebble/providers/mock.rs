//! Runs the mock of a provider, which is in the folder `mock`.

use std::net::SocketAddr;

use evenkeel_testkit::{Client, ExternalProcess, ReadyCheck, TempDir, command, reserve_port};
use serde_json::{Value, json};

use crate::acme::pebble::KEY;

pub(super) const TOKEN: &str = "good-token-7f3a9c";
const SECRET: &str = "good-secret-51be";
/// The name and the value of a record that is there from the start.
pub(super) const FOREIGN: (&str, &str) = ("_acme-challenge.example.com", "foreign");

const PROGRAM: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/e2e/acme/pebble/providers/mock");

pub(crate) struct Mock {
    provider: &'static str,
    address: SocketAddr,
    _process: ExternalProcess,
}

impl Mock {
    pub(crate) fn start(provider: &'static str) -> Self {
        let address = reserve_port().addr();
        let mut python = command("python3");
        python.args(["-B", PROGRAM, provider, "--port", &address.port().to_string()]);
        python.args(["--nsupdate-key", &format!("hmac-sha256:acme:{KEY}")]);

        let process = ExternalProcess::spawn(python, &ReadyCheck::Accepts(address.into()));
        Self { provider, address, _process: process }
    }

    /// The keys of an issuer. Writes the files `token` and `secret`.
    pub(crate) fn keys(&self, dir: &TempDir) -> String {
        dir.write("token", TOKEN);
        dir.write("secret", SECRET);
        let credentials = match self.provider {
            "porkbun" => "token.file = '{dir}/token', secret.file = '{dir}/secret'",
            "httpreq" => "user = 'acme', secret.file = '{dir}/secret'",
            _ => "token.file = '{dir}/token'",
        };
        format!(
            "dns = {{ propagation_delay = '0', provider = '{}', endpoint = '{}', {credentials} }}",
            self.provider,
            self.endpoint()
        )
    }

    pub(super) fn endpoint(&self) -> String {
        let path = match self.provider {
            "cloudflare" => "/client/v4",
            "desec" => "/api/v1/",
            "digitalocean" => "/v2",
            "porkbun" => "/api/json/v3",
            "httpreq" => "/hook",
            _ => "",
        };
        format!("http://{}{path}", self.address)
    }

    /// A name in the zone of the account.
    pub(super) fn wildcard(&self) -> &'static str {
        if self.provider == "duckdns" { "*.home.duckdns.org" } else { "*.example.com" }
    }

    /// Lets the next operations of one type fail; all of them if `times` is -1.
    pub(super) fn fail(&self, kind: &str, on: &str, times: i32) {
        self.control("fault", &json!({ "kind": kind, "on": on, "times": times }));
    }

    pub(super) fn control(&self, action: &str, body: &Value) {
        let body = body.to_string();
        let mut client = Client::connect(self.address);
        client.send(format!(
            "POST /_mock/{action} HTTP/1.1\r\nhost: a\r\ncontent-length: {}\r\n\r\n{body}",
            body.len()
        ));
        let response = client.response("POST");
        assert!(response.status < 300, "{}", response.text());
    }

    pub(super) fn state(&self) -> Value {
        serde_json::from_str(&Client::connect(self.address).get("/_mock/state").text()).unwrap()
    }

    pub(super) fn records(&self) -> Vec<String> {
        let state = self.state();
        let mut all =
            Vec::from_iter(state["records"].as_array().unwrap().iter().map(Value::to_string));
        all.sort();
        all
    }

    pub(super) fn requests(&self) -> Vec<Value> {
        self.state()["requests"].as_array().unwrap().clone()
    }
}

#[track_caller]
pub(super) fn assert_no_secret(text: &str) {
    // The last one is `acme:SECRET` in Base64.
    for secret in [TOKEN, SECRET, "YWNtZTpnb29kLXNlY3JldC01MWJl"] {
        assert!(!text.contains(secret), "{text}");
    }
}
