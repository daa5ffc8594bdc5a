//! An ACME server that validates challenges, and records each excess of Let's Encrypt's limits.

use std::collections::BTreeMap;

use data_encoding::{BASE64URL_NOPAD, HEXLOWER_PERMISSIVE};
use evenkeel_http_client::Bytes;
use evenkeel_testkit::TestCa;
use evenkeel_tls::sha256;
use http::Response;
use rcgen::{CertificateParams, PublicKeyData, SignatureAlgorithm};
use serde_json::{Value, json};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;
use x509_parser::prelude::{FromDer, X509Certificate, X509CertificationRequest};

use super::faults::{problem, rejection, response};
use crate::clock::unix_time;
use crate::schedule::{DAY, HOUR};

/// Never contacted.
pub(super) const BASE: &str = "http://127.0.0.1:1";
const KINDS: [&str; 3] = ["tls-alpn-01", "http-01", "dns-01"];
const SIGNING_TIME: i64 = 1;

pub(super) struct Ca {
    pub(super) lifetime: i64,
    /// How far the nodes' clocks are ahead.
    pub(super) skew: i64,
    /// The key thumbprints; `None` for an account that the CA has lost.
    pub(super) accounts: Vec<Option<String>>,
    /// The accounts below this index are deactivated.
    pub(super) closed_accounts: usize,
    /// The ids of external accounts, each of which can be used once.
    pub(super) bindings: Vec<Value>,
    pub(super) orders: Vec<Order>,
    /// The orders whose validation has just been requested.
    pub(super) requested: Vec<usize>,
    pub(super) violations: Vec<String>,
    /// When each token bucket is full again.
    buckets: BTreeMap<String, i64>,
    authority: TestCa,
}

#[derive(Debug, Default)]
pub(super) struct Order {
    pub(super) name: String,
    pub(super) status: &'static str,
    /// The challenge that was requested.
    pub(super) kind: Option<&'static str>,
    pub(super) key_authorization: String,
    pub(super) account: usize,
    pub(super) is_revoked: bool,
    is_seen: bool,
    replaces: Value,
    error: Option<Value>,
    issued_at: i64,
    chain: String,
}

impl Ca {
    pub(super) fn new() -> Self {
        Self {
            lifetime: 90 * DAY,
            skew: 0,
            accounts: Vec::new(),
            closed_accounts: 0,
            bindings: Vec::new(),
            orders: Vec::new(),
            requested: Vec::new(),
            violations: Vec::new(),
            buckets: BTreeMap::new(),
            authority: TestCa::new("Simulated CA"),
        }
    }

    /// `path` is `STEP/ORDER/CHALLENGE`, or the beginning of that.
    pub(super) fn respond(&mut self, path: &[&str], body: &[u8]) -> Response<Bytes> {
        let signed: Value = serde_json::from_slice(body).unwrap_or_default();
        let [header, payload] = ["protected", "payload"].map(|part| {
            serde_json::from_slice::<Value>(&decode(&signed[part])).unwrap_or_default()
        });
        match path[0] {
            "directory" => return directory(),
            "nonce" => return response(200, &""),
            "account" => return self.register(&header["jwk"], &payload["externalAccountBinding"]),
            "revoke" if header["kid"].is_null() => return self.revoke(&payload),
            "renewal-info" => return self.renewal_info(path[1]),
            _ => {}
        }

        let account: usize =
            header["kid"].as_str().unwrap().rsplit('/').next().unwrap().parse().unwrap();
        if self.accounts[account].is_none() {
            return rejection(400, "accountDoesNotExist");
        }
        if account < self.closed_accounts {
            return rejection(403, "unauthorized");
        }
        if path[0] == "revoke" {
            return self.revoke(&payload);
        }
        if path[0] == "new-order" {
            return self.create(account, &payload);
        }

        let id: usize = path[1].parse().unwrap();
        let order = &mut self.orders[id];
        order.is_seen = true;
        match path[0] {
            _ if order.account != account => rejection(403, "unauthorized"),
            "authorization" => self.authorization(id),
            "challenge" if order.kind.is_some() => rejection(400, "malformed"),
            "challenge" => {
                order.kind = KINDS.into_iter().find(|kind| *kind == path[2]);
                self.requested.push(id);
                response(200, &self.challenge(id, path[2]))
            }
            "finalize" if order.status != "ready" => rejection(403, "orderNotReady"),
            "finalize" => self.issue(id, &decode(&payload["csr"])),
            "certificate" => response(200, &order.chain),
            _ => self.order(id),
        }
    }

    pub(super) fn finish_validation(&mut self, id: usize, error: Option<&str>) {
        let order = &mut self.orders[id];
        order.error = error.map(|name| problem(400, name));
        order.status = if error.is_some() { "invalid" } else { "ready" };

        if error.is_some() {
            let limit = format!("failed validations of {} by {}", order.name, order.account);
            self.charge(limit, 5, HOUR);
        }
    }

    fn now(&self) -> i64 {
        unix_time() - self.skew
    }

    fn charge(&mut self, limit: String, count: i64, period: i64) {
        let now = self.now();
        let full_at = self.buckets.entry(limit.clone()).or_default();
        *full_at = now.max(*full_at) + period / count;
        println!("    {}: {limit}, full in {} s", unix_time(), *full_at - now);
        if *full_at > now + period {
            self.violations.push(limit);
        }
    }

    fn register(&mut self, key: &Value, binding: &Value) -> Response<Bytes> {
        let canonical =
            format!(r#"{{"crv":"P-256","kty":"EC","x":{},"y":{}}}"#, key["x"], key["y"]);
        let thumbprint = Some(digest(&canonical));
        if let Some(known) = self.accounts.iter().position(|one| *one == thumbprint) {
            return located(&json!({ "status": "valid" }), "account", known);
        }

        if let Ok(header) = serde_json::from_slice::<Value>(&decode(&binding["protected"])) {
            if self.bindings.contains(&header["kid"]) {
                return rejection(403, "unauthorized");
            }
            self.bindings.push(header["kid"].clone());
        }

        self.charge("new accounts".into(), 10, 3 * HOUR);
        self.accounts.push(thumbprint);
        located(&json!({ "status": "valid" }), "account", self.accounts.len() - 1)
    }

    fn create(&mut self, account: usize, payload: &Value) -> Response<Bytes> {
        let name = payload["identifiers"][0]["value"].as_str().unwrap();
        // Let's Encrypt reuses any pending order. Here, only a lost response is free.
        let is_lost =
            |order: &Order| order.name == name && order.account == account && !order.is_seen;
        if let Some(id) = self.orders.iter().position(is_lost) {
            return self.order(id);
        }

        self.charge(format!("new orders by {account}"), 300, 3 * HOUR);
        let id = self.orders.len();
        self.orders.push(Order {
            name: name.to_owned(),
            status: "pending",
            key_authorization: format!("token-{id}.{}", self.accounts[account].as_ref().unwrap()),
            account,
            replaces: payload["replaces"].clone(),
            ..Order::default()
        });
        self.order(id)
    }

    fn order(&self, id: usize) -> Response<Bytes> {
        let order = &self.orders[id];
        let is_signing = self.now() < order.issued_at + SIGNING_TIME;
        let body = json!({
            "status": if is_signing { "processing" } else { order.status },
            "authorizations": [format!("{BASE}/authorization/{id}")],
            "finalize": format!("{BASE}/finalize/{id}"),
            "certificate": format!("{BASE}/certificate/{id}"),
            "replaces": order.replaces,
        });

        let mut response = located(&body, "order", id);
        response.headers_mut().insert("retry-after", 2.into());
        response
    }

    fn authorization(&self, id: usize) -> Response<Bytes> {
        let order = &self.orders[id];
        let body = json!({
            "identifier": { "type": "dns", "value": order.name },
            "status": order.status.replace("ready", "valid"),
            "challenges": KINDS.map(|kind| self.challenge(id, kind)),
        });
        response(200, &body)
    }

    fn challenge(&self, id: usize, kind: &str) -> Value {
        let order = &self.orders[id];
        let status = match order.status {
            _ if order.kind != Some(kind) => "pending",
            "pending" => "processing",
            "invalid" => "invalid",
            _ => "valid",
        };
        json!({
            "type": kind,
            "url": format!("{BASE}/challenge/{id}/{kind}"),
            "token": format!("token-{id}"),
            "status": status,
            "error": order.error,
        })
    }

    fn issue(&mut self, id: usize, request: &[u8]) -> Response<Bytes> {
        let now = self.now();
        let name = self.orders[id].name.clone();
        self.charge(format!("certificates for {name}"), 5, 7 * DAY);
        self.charge("certificates for the registered domain".into(), 50, 7 * DAY);

        let (_, request) = X509CertificationRequest::from_der(request).unwrap();
        let key = P256Key(&request.certification_request_info.subject_pki.subject_public_key.data);
        let mut params = CertificateParams::new([name]).unwrap();
        params.not_before = date(now - HOUR);
        params.not_after = date(now + self.lifetime);
        params.use_authority_key_identifier_extension = true;
        params.serial_number = Some((id as u64 + 1).into());

        let order = &mut self.orders[id];
        order.chain = self.authority.certify(&params, &key);
        order.status = "valid";
        order.issued_at = now;
        self.order(id)
    }

    fn revoke(&mut self, payload: &Value) -> Response<Bytes> {
        let der = decode(&payload["certificate"]);
        let (_, certificate) = X509Certificate::from_der(&der).unwrap();

        let order = &mut self.orders[order_of(certificate.raw_serial())];
        if std::mem::replace(&mut order.is_revoked, true) {
            return rejection(400, "alreadyRevoked");
        }
        response(200, &"")
    }

    fn renewal_info(&self, identifier: &str) -> Response<Bytes> {
        let serial = decode(&identifier.split_once('.').unwrap().1.into());
        let id = order_of(&serial);
        let [start, end] = [60, 66].map(|percent| {
            date(self.orders[id].issued_at + self.lifetime * percent / 100)
                .format(&Rfc3339)
                .unwrap()
        });
        response(200, &json!({ "suggestedWindow": { "start": start, "end": end } }))
    }
}

/// SHA-256, as ACME encodes it.
pub(super) fn digest(text: &str) -> String {
    BASE64URL_NOPAD.encode(&HEXLOWER_PERMISSIVE.decode(sha256(text.as_bytes()).as_bytes()).unwrap())
}

pub(super) fn date(seconds: i64) -> OffsetDateTime {
    OffsetDateTime::from_unix_timestamp(seconds).unwrap()
}

fn order_of(serial: &[u8]) -> usize {
    serial.iter().fold(0, |sum, byte| sum << 8 | usize::from(*byte)) - 1
}

fn directory() -> Response<Bytes> {
    let body = json!({
        "newNonce": format!("{BASE}/nonce"),
        "newAccount": format!("{BASE}/account"),
        "newOrder": format!("{BASE}/new-order"),
        "revokeCert": format!("{BASE}/revoke"),
        "renewalInfo": format!("{BASE}/renewal-info"),
    });
    response(200, &body)
}

fn located(body: &Value, step: &str, id: usize) -> Response<Bytes> {
    let mut response = response(200, body);
    response.headers_mut().insert("location", format!("{BASE}/{step}/{id}").parse().unwrap());
    response
}

fn decode(text: &Value) -> Vec<u8> {
    BASE64URL_NOPAD.decode(text.as_str().unwrap_or_default().as_bytes()).unwrap()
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
