//! An ACME server whose responses a test can replace or delay. It checks neither signatures nor
//! challenges; Pebble does.

use std::io::Write;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use data_encoding::BASE64URL_NOPAD;
use evenkeel_testkit::{ScriptedServer, TestCa, TlsClient, wait_until};
use rcgen::{CertificateParams, PublicKeyData, SignatureAlgorithm, date_time_ymd};
use serde_json::{Value, json};
use x509_parser::prelude::{FromDer, X509CertificationRequest};

use super::helpers::ORDER_TIMEOUT;

/// A request to `/STEP/ARGUMENT`.
#[derive(Debug, Clone)]
pub(super) struct Call {
    pub(super) step: String,
    pub(super) argument: String,
    pub(super) payload: Value,
    pub(super) at: Instant,
}

#[derive(Clone)]
pub(super) struct Reply {
    pub(super) status: u16,
    pub(super) headers: String,
    pub(super) body: String,
}

type Script = Box<dyn Fn(&Call) -> Option<Reply> + Send>;

pub(super) struct CaState {
    pub(super) lifetime: Duration,
    /// This step takes effect, but its response is held back.
    pub(super) held_step: Option<&'static str>,
    /// The error of every validation.
    pub(super) validation_error: Option<Value>,
    script: Script,
    authority: TestCa,
    calls: Vec<Call>,
    orders: Vec<Order>,
}

struct Order {
    request: Value,
    status: &'static str,
    chain: String,
}

pub(super) struct ScriptedCa {
    server: ScriptedServer,
    state: Arc<Mutex<CaState>>,
}

impl Reply {
    pub(super) fn json(body: &Value) -> Self {
        Self { status: 200, headers: String::new(), body: body.to_string() }
    }

    pub(super) fn error(status: u16, name: &str) -> Self {
        Self { status, ..Self::json(&problem(name)) }
    }

    pub(super) fn with(self, name: &str, value: impl std::fmt::Display) -> Self {
        Self { headers: format!("{}{name}: {value}\r\n", self.headers), ..self }
    }
}

pub(super) fn problem(name: &str) -> Value {
    json!({ "type": format!("urn:ietf:params:acme:error:{name}"), "detail": "scripted\ndetail" })
}

impl ScriptedCa {
    pub(super) fn start() -> Self {
        let state = Arc::new(Mutex::new(CaState {
            lifetime: Duration::from_secs(90 * 86_400),
            held_step: None,
            validation_error: None,
            script: Box::new(|_| None),
            authority: TestCa::new("Scripted CA"),
            calls: Vec::new(),
            orders: Vec::new(),
        }));
        let shared = Arc::clone(&state);
        let server = ScriptedServer::start(move |connection| {
            let mut wire = connection.into_reader();
            let Ok(head) = wire.head() else { return };
            let Ok(body) =
                wire.bytes(head.header("content-length").map_or(0, |n| n.parse().unwrap()))
            else {
                return;
            };
            let signed: Value = serde_json::from_slice(&body).unwrap_or_default();
            let payload = serde_json::from_slice(&decode(&signed["payload"])).unwrap_or_default();
            let (step, argument) = head.word(1)[1..].split_once('/').unwrap();
            let call =
                Call { step: step.into(), argument: argument.into(), payload, at: Instant::now() };
            let base = format!("http://{}", head.header("host").unwrap());
            let Reply { status, headers, body } = shared.lock().unwrap().respond(&base, &call);
            while shared.lock().unwrap().held_step == Some(step) {
                std::thread::sleep(Duration::from_millis(10));
            }
            let head = format!(
                "HTTP/1.1 {status} -\r\nreplay-nonce: n\r\ncontent-length: {}\r\n",
                body.len()
            );
            let _ = wire.stream().write_all(format!("{head}{headers}\r\n{body}").as_bytes());
        });
        Self { server, state }
    }

    pub(super) fn with_lifetime(seconds: u64) -> Self {
        let ca = Self::start();
        ca.state().lifetime = Duration::from_secs(seconds);
        ca
    }

    pub(super) fn state(&self) -> MutexGuard<'_, CaState> {
        self.state.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
    }

    /// A reply from the script replaces the step.
    pub(super) fn script(&self, script: impl Fn(&Call) -> Option<Reply> + Send + 'static) {
        self.state().script = Box::new(script);
    }

    /// Its table in a configuration.
    pub(super) fn issuer(&self, name: &str) -> String {
        format!(
            "[issuer.{name}]\ndirectory = 'http://{}/directory/'\naccept_terms = true\n",
            self.server
        )
    }

    pub(super) fn root(&self) -> String {
        self.state().authority.pem()
    }

    pub(super) fn client(&self) -> TlsClient {
        TlsClient::trusting_pem(&self.root())
    }

    pub(super) fn calls(&self, step: &str) -> Vec<Call> {
        self.state().calls.iter().filter(|call| call.step == step).cloned().collect()
    }

    #[track_caller]
    pub(super) fn wait_calls(&self, step: &str, count: usize) -> Vec<Call> {
        wait_until(step, ORDER_TIMEOUT, || self.calls(step).len() >= count);
        self.calls(step)
    }

    /// The names of all certificates, sorted.
    pub(super) fn issued(&self) -> Vec<String> {
        let state = self.state();
        let mut names: Vec<_> =
            state.orders.iter().filter(|order| order.status == "valid").map(Order::name).collect();
        names.sort();
        names
    }
}

impl Drop for ScriptedCa {
    fn drop(&mut self) {
        self.state().held_step = None;
    }
}

impl CaState {
    fn respond(&mut self, base: &str, call: &Call) -> Reply {
        self.calls.push(call.clone());
        if let Some(reply) = (self.script)(call) {
            return reply;
        }
        let id = call.argument.parse().unwrap_or(self.orders.len());
        let challenge = |kind: &str, error: Option<&Value>| json!({ "type": kind, "url": format!("{base}/challenge/{id}"), "token": format!("token-{id}"), "status": "pending", "error": error });
        match &*call.step {
            "directory" => {
                return Reply::json(&json!({
                    "newNonce": format!("{base}/nonce/"),
                    "newAccount": format!("{base}/account/"),
                    "newOrder": format!("{base}/new-order/"),
                    "renewalInfo": format!("{base}/renewal-info"),
                    "meta": { "profiles": { "shortlived": "" } },
                }));
            }
            "nonce" => return Reply { body: String::new(), ..Reply::json(&Value::Null) },
            "account" => {
                return Reply::json(&json!({ "status": "valid" }))
                    .with("location", format!("{base}/account/1"));
            }
            "new-order" => self.orders.push(Order {
                request: call.payload.clone(),
                status: "pending",
                chain: String::new(),
            }),
            "authorization" => {
                let order = &self.orders[id];
                let error = self.validation_error.as_ref().filter(|_| order.status == "invalid");
                let challenges =
                    ["http-01", "tls-alpn-01", "dns-01"].map(|kind| challenge(kind, error));
                let status = order.status.replace("ready", "valid");
                return Reply::json(
                    &json!({ "identifier": order.request["identifiers"][0], "status": status, "challenges": challenges }),
                );
            }
            "challenge" => {
                self.orders[id].status =
                    if self.validation_error.is_some() { "invalid" } else { "ready" };
                return Reply::json(&challenge("http-01", None));
            }
            "finalize" => self.issue(id, &decode(&call.payload["csr"])),
            "certificate" => {
                return Reply { body: self.orders[id].chain.clone(), ..Reply::json(&Value::Null) };
            }
            "order" => {}
            _ => return Reply::error(404, "malformed"),
        }
        let order = json!({
            "status": self.orders[id].status,
            "authorizations": [format!("{base}/authorization/{id}")],
            "finalize": format!("{base}/finalize/{id}"),
            "certificate": format!("{base}/certificate/{id}"),
            "replaces": self.orders[id].request["replaces"],
        });
        Reply::json(&order).with("location", format!("{base}/order/{id}"))
    }

    fn issue(&mut self, id: usize, request: &[u8]) {
        let order = &mut self.orders[id];
        assert_eq!(order.status, "ready");
        let (_, request) = X509CertificationRequest::from_der(request).unwrap();
        let key = P256Key(&request.certification_request_info.subject_pki.subject_public_key.data);
        let mut params = CertificateParams::new([order.name()]).unwrap();
        params.not_after = date_time_ymd(1970, 1, 1)
            + (SystemTime::now() + self.lifetime).duration_since(UNIX_EPOCH).unwrap();
        params.use_authority_key_identifier_extension = true;
        // With the high bit set, DER has a leading zero, which a renewal identifier must keep.
        params.serial_number = Some((0x8000 + id as u64).into());
        order.chain = self.authority.certify(&params, &key);
        order.status = "valid";
    }
}

impl Order {
    fn name(&self) -> String {
        self.request["identifiers"][0]["value"].as_str().unwrap().to_owned()
    }
}

struct P256Key<'k>(&'k [u8]);

impl PublicKeyData for P256Key<'_> {
    fn der_bytes(&self) -> &[u8] {
        self.0
    }

    fn algorithm(&self) -> &'static SignatureAlgorithm {
        &rcgen::PKCS_ECDSA_P256_SHA256
    }
}

fn decode(text: &Value) -> Vec<u8> {
    BASE64URL_NOPAD.decode(text.as_str().unwrap_or_default().as_bytes()).unwrap()
}
