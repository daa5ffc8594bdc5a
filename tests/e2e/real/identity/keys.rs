//! Every configured key verifies tokens, and a broken key set names its line.

use evenkeel_testkit::{Config, Origin, TempDir, need};
use serde_json::{Value, json};

use super::helpers::SigningKey;
use crate::real::http::jwks::status;
use crate::support::{run_in, start};

#[test]
#[ignore = "needs openssl"]
fn every_configured_key_is_usable() {
    need!("openssl");
    let origin = Origin::start("a");
    let [other, own, stranger] = [(); 3].map(|()| SigningKey::new());
    let other = other.jwk();
    let with = |mut key: Value, members: Value| {
        key.as_object_mut().unwrap().extend(members.as_object().unwrap().clone());
        key
    };
    let set = |before: usize, id: Value, last: Value| {
        let mut keys = vec![with(other.clone(), json!({"kid": id})); before];
        keys.push(last);
        json!({"keys": keys}).to_string()
    };
    let named = || with(own.jwk(), json!({"kid": "a"}));
    let der: String = own.certificate.lines().filter(|line| !line.starts_with('-')).collect();
    let pem = [(); 4].map(|()| SigningKey::new().certificate).concat() + &own.certificate;
    let after_one = |last| set(1, json!("b"), last);
    let empty = with(own.jwk(), json!({"kid": "", "alg": "", "use": ""}));
    let newer = json!({"alg": "Ed25519"});
    let id = json!({"kid": "a"});
    let mut rejected = Vec::new();
    for (name, text, header) in [
        ("fifth in PEM", pem, &id),
        ("same kid", set(63, json!("a"), named()), &id),
        ("token without kid", set(63, json!("b"), named()), &json!({})),
        ("after keys without kid", set(4, Value::Null, named()), &id),
        ("empty kid in token", after_one(named()), &json!({"kid": ""})),
        ("empty members", after_one(empty), &id),
        ("x5c", after_one(json!({"kty": "OKP", "kid": "a", "x5c": [der]})), &id),
        ("Ed25519", after_one(with(named(), newer.clone())), &newer),
    ] {
        let dir = TempDir::new();
        let key = if text.starts_with('{') { "jwks" } else { "public_key" };
        let jwt = format!("jwt.{key} = {:?}", dir.write("keys", &text));
        let proxy = start(Config::http().target(&origin).listener(jwt));
        let header = with(json!({"alg": "EdDSA"}), header.clone());
        if status(&proxy, &own.sign(&header, json!({}))) != 200 {
            rejected.push(name);
        }
        assert_eq!(status(&proxy, &stranger.sign(&header, json!({}))), 401, "{name}");
    }
    assert!(rejected.is_empty(), "{rejected:?}");
}

#[test]
fn a_syntax_error_in_a_key_set_has_its_line() {
    let dir = TempDir::new();
    dir.write("a.toml", &Config::http().listener("jwt.jwks = 'keys'").to_string());
    for (text, message) in [
        ("{\"keys\": [\n{},\n]}", "trailing comma at line 3 column 1"),
        ("{\"keys\": [],\r\n\"keys\": [\r\n]}", "a member is repeated at line 2"),
        ("{\n\"keys\": [", "at line 2"),
    ] {
        dir.write("keys", text);
        let (is_valid, output) = run_in(dir.path(), &["check", "a.toml"]);
        assert!(!is_valid && output.contains(message), "{output}");
    }
}
