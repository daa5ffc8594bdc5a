//! An OpenID provider that logs everyone in at once, and sends whatever a test wants.

use std::collections::{HashMap, HashSet};
use std::io::Write as _;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::SystemTime;

use aws_lc_rs::hmac;
use data_encoding::{BASE64, BASE64URL_NOPAD};
use evenkeel_testkit::{Head, ScriptedServer};
use rcgen::{KeyPair, SigningKey as _};
use serde_json::{Value, json};

pub const CLIENT_SECRET: &str = "a secret of the client: 0123456789";

pub struct Provider {
    server: ScriptedServer,
    state: Arc<Mutex<State>>,
}

pub struct State {
    /// By the name of a message, the members that replace its own; null removes one. The names are
    /// `metadata`, `callback`, `response`, `header`, `claims` and `userinfo`.
    pub edits: Value,
    /// The paths that fail, with their statuses.
    pub failing: HashMap<&'static str, u16>,
    /// Whether credentials in `Authorization` are percent-decoded, as RFC 6749 demands.
    pub decodes_basic: bool,
    pub key: KeyPair,
    /// It signs instead of the published key.
    pub other_key: Option<KeyPair>,
    /// The parameters of the last request of a browser.
    pub asked: HashMap<String, String>,
    pub paths: Vec<String>,
    pub last_id_token: String,
    codes: HashMap<String, HashMap<String, String>>,
    pub issuer: String,
    pub refresh: RefreshTokens,
}

/// The provider rotates its refresh tokens.
#[derive(Default)]
pub struct RefreshTokens {
    /// How long tokens last. Without it, there are no refresh tokens.
    pub lifetime_s: Option<u64>,
    /// Makes the tokens longer by so many bytes.
    pub padding: usize,
    /// If set, refresh tokens need the scope `offline_access`, and a trial of it gets this error.
    pub offline_answer: Option<&'static str>,
    /// A user's login with that scope fails.
    pub denies_offline_access: bool,
    pub is_disabled: bool,
    pub spent: HashSet<String>,
    /// How often a spent token has been sent again.
    pub reused: usize,
}

impl Provider {
    pub fn start() -> Self {
        let state = Arc::new(Mutex::new(State {
            edits: json!({}),
            failing: HashMap::new(),
            decodes_basic: true,
            key: new_key(),
            other_key: None,
            asked: HashMap::new(),
            paths: Vec::new(),
            last_id_token: String::new(),
            codes: HashMap::new(),
            issuer: String::new(),
            refresh: RefreshTokens::default(),
        }));

        let shared = Arc::clone(&state);
        let server = ScriptedServer::start(move |connection| {
            let mut reader = connection.into_reader();
            let Ok(head) = reader.head() else { return };
            let length = head.header("content-length").map_or(0, |text| text.parse().unwrap());
            let body = String::from_utf8(reader.bytes(length).unwrap()).unwrap();

            let (status, fields, body) = shared.lock().unwrap().respond(&head, &body);
            let length = body.len();
            let _ = write!(
                reader.stream(),
                "HTTP/1.1 {status} X\r\n{fields}content-length: {length}\r\n\r\n{body}"
            );
        });

        state.lock().unwrap().issuer = format!("http://{server}");
        Self { server, state }
    }

    pub fn issuer(&self) -> String {
        format!("http://{}", self.server)
    }

    pub fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }

    pub fn edit(&self, edits: Value) {
        self.state().edits = edits;
    }

    pub fn count(&self, path: &str) -> usize {
        self.state().paths.iter().filter(|own| *own == path).count()
    }
}

impl State {
    fn respond(&mut self, head: &Head, body: &str) -> (u16, String, String) {
        let (path, query) = head.word(1).split_once('?').unwrap_or((head.word(1), ""));
        let failing = self.failing.get(path).or(self.failing.get("*")).copied();
        let parameters = parameters(query);
        if parameters.get("prompt").is_none_or(|prompt| prompt != "none") {
            self.paths.push(path.to_owned());
        }

        let issuer = &self.issuer;
        let (status, json) = match path {
            "/.well-known/openid-configuration" => {
                let own = json!({
                    "issuer": issuer,
                    "authorization_endpoint": format!("{issuer}/authorize?tenant=a"),
                    "token_endpoint": format!("{issuer}/token"),
                    "userinfo_endpoint": format!("{issuer}/userinfo"),
                    "jwks_uri": format!("{issuer}/keys"),
                    "end_session_endpoint": format!("{issuer}/logout"),
                    "authorization_response_iss_parameter_supported": true,
                });
                (200, self.edited("metadata", own))
            }
            "/keys" => {
                let point = BASE64URL_NOPAD.encode(self.key.public_key_raw());
                (
                    200,
                    json!({ "keys": [{ "kty": "OKP", "crv": "Ed25519", "x": point, "kid": point }] }),
                )
            }
            "/authorize" if failing.is_none() => return self.authorize(parameters),
            "/token" if failing.is_none() => self.redeem(head, &self::parameters(body)),
            "/userinfo" if head.header("authorization") == Some("Bearer access") => {
                (200, self.edited("userinfo", json!({ "sub": "7" })))
            }
            _ => (404, json!({})),
        };

        let date = self.edits["date"].as_str().map(|date| format!("date: {date}\r\n"));
        (failing.unwrap_or(status), date.unwrap_or_default(), json.to_string())
    }

    fn authorize(&mut self, asked: HashMap<String, String>) -> (u16, String, String) {
        let code = format!("code/{}", self.paths.len());
        let own = json!({ "code": code, "state": asked["state"], "iss": self.issuer });
        let mut own = self.edited("callback", own);
        if asked.get("prompt").is_some_and(|prompt| prompt == "none")
            && let Some(error) = self.refresh.offline_answer
        {
            own["error"] = error.into();
        } else if self.refresh.denies_offline_access && asked["scope"].contains("offline_access") {
            own["error"] = "access_denied".into();
        }

        let pair = |(name, value): (&String, &Value)| {
            format!("{name}={}", value.as_str().unwrap().replace('/', "%2F").replace(' ', "+"))
        };
        let query: Vec<_> = own.as_object().unwrap().iter().map(pair).collect();
        let location = format!("location: {}?{}\r\n", asked["redirect_uri"], query.join("&"));

        if asked.get("prompt").is_none_or(|prompt| prompt != "none") {
            self.codes.insert(code, asked.clone());
            self.asked = asked;
        }
        (302, location, String::new())
    }

    fn redeem(&mut self, head: &Head, form: &HashMap<String, String>) -> (u16, Value) {
        let basic = head.header("authorization").and_then(|value| value.strip_prefix("Basic "));
        let basic =
            basic.map(|text| String::from_utf8(BASE64.decode(text.as_bytes()).unwrap()).unwrap());
        let (client, secret) = match (
            basic,
            self.edits["metadata"]["token_endpoint_auth_methods_supported"].is_array(),
        ) {
            (Some(pair), false) if !self.decodes_basic => {
                pair.split_once(':').map(|(id, secret)| (id.to_owned(), secret.to_owned())).unwrap()
            }
            (Some(pair), false) => {
                pair.split_once(':').map(|(id, secret)| (unescape(id), unescape(secret))).unwrap()
            }
            _ => ["client_id", "client_secret"]
                .map(|name| form.get(name).cloned().unwrap_or_default())
                .into(),
        };
        if secret != CLIENT_SECRET && client != "public" {
            return (401, json!({ "error": "invalid_client" }));
        }

        if let Some(token) = form.get("refresh_token") {
            let is_new = self.refresh.spent.insert(token.clone());
            self.refresh.reused += usize::from(!is_new);
            if !is_new || self.refresh.is_disabled {
                return (400, json!({ "error": "invalid_grant" }));
            }
            return (200, self.issue(&client, None, true));
        }

        let Some(asked) = self.codes.remove(&form["code"]) else {
            return (400, json!({ "error": "invalid_grant" }));
        };
        assert_eq!(
            (&form["redirect_uri"], form["code_verifier"].len()),
            (&asked["redirect_uri"], 43)
        );

        let may_refresh =
            self.refresh.offline_answer.is_none() || asked["scope"].contains("offline_access");
        (200, self.issue(&client, Some(&asked["nonce"]), may_refresh))
    }

    fn issue(&mut self, client: &str, nonce: Option<&str>, may_refresh: bool) -> Value {
        let own = json!({
            "iss": self.issuer, "aud": client, "sub": "7", "nonce": nonce,
            "iat": now(), "exp": now() + 600,
            "email": "anna@a.test", "email_verified": true, "groups": ["editors"],
        });
        let token = self.sign(&self.edited("claims", own));
        self.last_id_token.clone_from(&token);
        let mut own =
            json!({ "id_token": token, "access_token": "access", "token_type": "Bearer" });
        if may_refresh && let Some(seconds) = self.refresh.lifetime_s {
            own["expires_in"] = seconds.into();
            own["refresh_token"] =
                format!("{}{}", self.paths.len(), "r".repeat(self.refresh.padding)).into();
        }
        self.edited("response", own)
    }

    pub fn sign(&self, claims: &Value) -> String {
        let key_id = BASE64URL_NOPAD.encode(self.key.public_key_raw());
        let header = self.edited("header", json!({ "alg": "EdDSA", "kid": key_id }));
        let signed =
            [&header, claims].map(|part| BASE64URL_NOPAD.encode(part.to_string().as_bytes()));
        let signed = signed.join(".");

        let signature = match self.edits["hs512_secret"].as_str() {
            Some(secret) => {
                let key = hmac::Key::new(hmac::HMAC_SHA512, secret.as_bytes());
                hmac::sign(&key, signed.as_bytes()).as_ref().to_vec()
            }
            None => self.other_key.as_ref().unwrap_or(&self.key).sign(signed.as_bytes()).unwrap(),
        };
        let signature = if header["alg"] == "none" { &[][..] } else { &signature };
        format!("{signed}.{}", BASE64URL_NOPAD.encode(signature))
    }

    fn edited(&self, name: &str, mut message: Value) -> Value {
        let members = message.as_object_mut().unwrap();
        members.extend(self.edits[name].as_object().cloned().unwrap_or_default());
        members.retain(|_, value| !value.is_null());
        message
    }
}

pub fn new_key() -> KeyPair {
    KeyPair::generate_for(&rcgen::PKCS_ED25519).unwrap()
}

pub fn now() -> u64 {
    SystemTime::UNIX_EPOCH.elapsed().unwrap().as_secs()
}

fn parameters(form: &str) -> HashMap<String, String> {
    let pairs = form.split('&').filter_map(|pair| pair.split_once('='));
    pairs.map(|(name, value)| (name.to_owned(), unescape(value))).collect()
}

fn unescape(text: &str) -> String {
    let mut parts = text.split('%');
    let first = parts.next().unwrap().to_owned();
    parts.fold(first, |all, part| {
        format!("{all}{}{}", char::from(u8::from_str_radix(&part[..2], 16).unwrap()), &part[2..])
    })
}
