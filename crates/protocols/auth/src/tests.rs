//! Which tokens are accepted, and which attacks are not.
//!
//! The keys and tokens in `jwt/` were made with Python's `cryptography` (OpenSSL), not with our
//! code. They are valid in the year 2033.

use std::sync::Arc;
use std::time::Duration;

use data_encoding::{BASE64, BASE64URL, BASE64URL_NOPAD};
use evenkeel_types::Reason;
use serde_json::Value;

use crate::jwt::{
    Algorithm, KeySetError, MAX_TOKEN_BYTES, ValidationRules, Verifier, VerifyingKeys,
};

const NOW: Duration = Duration::from_secs(2_000_000_000);
const SECRET: &[u8] = b"a-secret-of-more-than-32-bytes-as-they-should-be";
const SECRET_OLD: &[u8] = b"the-secret-before-that-which-is-just-as-long";

fn token(name: &str) -> &'static str {
    let mut tokens =
        include_str!("../tests/jwt/tokens").lines().filter_map(|line| line.split_once(' '));
    tokens.find(|(known, _)| *known == name).unwrap_or_else(|| panic!("there is no token {name}")).1
}

fn from_pem(text: &[u8]) -> Result<VerifyingKeys, KeySetError> {
    VerifyingKeys::public(&evenkeel_tls::PemFile::parse(text).unwrap().public_keys().unwrap())
}

/// Accepts what is signed with a key of the set.
fn verifier() -> Verifier {
    Verifier {
        keys: Arc::new(VerifyingKeys::jwks(include_bytes!("../tests/jwt/jwks.json")).unwrap()),
        rules: ValidationRules::default(),
    }
}

fn result(verifier: &Verifier, token: &str) -> Result<String, Reason> {
    verifier.verify(token, NOW).map(|claims| claims.subject().unwrap_or_default().to_owned())
}

#[test]
fn all_algorithms_are_verified_with_keys_of_every_source() {
    let with = |keys| Verifier { keys: Arc::new(keys), rules: ValidationRules::default() };
    let secret = with(VerifyingKeys::secret(SECRET).unwrap());
    let set = verifier();
    let pem = with(from_pem(include_bytes!("../tests/jwt/keys.pem")).unwrap());
    for algorithm in Algorithm::ALL {
        let token = token(algorithm.as_str());
        let is_secret = algorithm.as_str().starts_with("HS");
        for (verifier, fits) in [(&secret, is_secret), (&pem, !is_secret), (&set, !is_secret)] {
            let expected = if fits { Ok("anna".to_owned()) } else { Err(()) };
            assert_eq!(result(verifier, token).map_err(|_| ()), expected, "{algorithm}");
        }
        let mut only = if is_secret { secret.clone() } else { set.clone() };
        only.rules.algorithms = vec![*algorithm];
        assert!(only.verify(token, NOW).is_ok());
        only.rules.algorithms =
            Algorithm::ALL.iter().copied().filter(|other| other != algorithm).collect();
        assert_eq!(result(&only, token), Err(Reason::TokenUntrusted), "{algorithm} is not allowed");
    }
}

#[test]
fn attacks_are_rejected() {
    use Reason::{TokenKeyUnknown, TokenMalformed, TokenUntrusted};
    let verifier = verifier();
    for (name, reason) in [
        ("none", TokenUntrusted),
        ("None", TokenUntrusted),
        ("none-with-old-signature", TokenUntrusted),
        ("public-key-as-secret", TokenUntrusted),
        ("public-key-in-der-as-secret", TokenUntrusted),
        ("others-kid", TokenUntrusted),
        ("unknown-kid", TokenKeyUnknown),
        ("kid-is-a-path", TokenKeyUnknown),
        ("kid-is-a-number", TokenMalformed),
        ("brings-its-key", TokenUntrusted),
        ("critical", TokenMalformed),
        ("sub-twice", TokenMalformed),
        ("inner-twice", TokenMalformed),
        ("alg-twice", TokenMalformed),
        ("claims-are-a-list", TokenMalformed),
        ("claims-are-nothing", TokenMalformed),
        ("der-signature", TokenUntrusted),
        ("zero-signature", TokenUntrusted),
        ("no-signature", TokenUntrusted),
        ("other-payload", TokenUntrusted),
        ("exp-as-text", TokenMalformed),
    ] {
        assert_eq!(result(&verifier, token(name)), Err(reason), "{name}");
    }
    let public = Verifier {
        keys: Arc::new(from_pem(include_bytes!("../tests/jwt/keys.pem")).unwrap()),
        rules: ValidationRules {
            algorithms: vec![Algorithm::Hs256, Algorithm::Rs256],
            ..ValidationRules::default()
        },
    };
    assert_eq!(result(&public, token("public-key-as-secret")), Err(TokenUntrusted));
}

#[test]
fn a_token_has_one_spelling() {
    let verifier = verifier();
    let good = token("ES256");
    let [header, payload, signature] = good.split('.').collect::<Vec<_>>()[..] else { panic!() };
    // The signature's last character has four bits that mean nothing.
    let last = signature.chars().last().unwrap();
    let alphabet = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";
    let next = alphabet.chars().nth(alphabet.find(last).unwrap() + 1).unwrap();
    for other in [
        String::new(),
        ".".to_owned(),
        "..".to_owned(),
        "…".to_owned(),
        header.to_owned(),
        format!("{header}.{payload}"),
        format!("{good}."),
        format!(".{good}"),
        format!("{good}.."),
        format!("{header}..{payload}.{signature}"),
        format!("{good}=="),
        format!("{good} "),
        format!(" {good}"),
        format!("{good}\n"),
        format!("{}{next}", good.strip_suffix(last).unwrap()),
        format!("{}.{payload}.{signature}", "A".repeat(MAX_TOKEN_BYTES)),
    ] {
        assert_eq!(result(&verifier, &other), Err(Reason::TokenMalformed), "{other:.80}");
    }
    assert!(verifier.verify(good, NOW).is_ok());
}

#[test]
fn no_other_token_is_accepted_with_its_signature() {
    let verifier = verifier();
    let good = token("EdDSA");
    for at in 0..good.len() {
        for other in ["A", "b", "_", ".", "=", "\n", ""] {
            let changed = format!("{}{other}{}", &good[..at], &good[at + 1..]);
            assert_eq!(
                verifier.verify(&changed, NOW).is_ok(),
                changed == good,
                "{other:?} at {at}"
            );
        }
    }
}

#[test]
fn time_issuer_and_audience_decide() {
    let rules = |issuer: &str, audience: &str, leeway, allow_missing_exp| ValidationRules {
        issuers: issuer.split_terminator(' ').map(Into::into).collect(),
        audiences: audience.split_terminator(' ').map(Into::into).collect(),
        leeway: Duration::from_secs(leeway),
        allow_missing_exp,
        ..ValidationRules::default()
    };
    let none = rules("", "", 0, false);
    let ours = rules("x https://id.example.com", "y shop", 0, false);
    let with_leeway = rules("", "", 2, false);
    let allow_missing_exp = rules("", "", 0, true);
    for (name, rules, rejected) in [
        ("without-kid", &ours, None),
        ("one-audience", &ours, None),
        ("other-audience", &ours, Some(Reason::TokenMisdirected)),
        ("no-audience", &ours, Some(Reason::TokenMisdirected)),
        ("other-issuer", &ours, Some(Reason::TokenMisdirected)),
        ("other-issuer", &none, None),
        ("expired", &none, Some(Reason::TokenExpired)),
        ("expired", &with_leeway, None),
        ("expired", &allow_missing_exp, Some(Reason::TokenExpired)),
        ("exp-negative", &allow_missing_exp, Some(Reason::TokenExpired)),
        ("exp-huge", &none, None),
        ("endless", &none, Some(Reason::TokenExpired)),
        ("endless", &allow_missing_exp, None),
        ("early", &none, Some(Reason::TokenEarly)),
        ("early", &with_leeway, None),
    ] {
        let verifier = Verifier { rules: rules.clone(), ..verifier() };
        assert_eq!(result(&verifier, token(name)).err(), rejected, "{name} {rules:?}");
    }
    let verifier = verifier();
    let at = |seconds| verifier.verify(token("ES256"), Duration::from_secs(seconds)).err();
    assert_eq!([at(1_999_999_899), at(1_999_999_900)], [Some(Reason::TokenEarly), None]);
    assert_eq!([at(2_000_000_099), at(2_000_000_100)], [None, Some(Reason::TokenExpired)]);
}

#[test]
fn claims_are_found_by_path() {
    let claims = verifier().verify(token("ES256"), NOW).unwrap();
    for (path, values) in [
        ("sub", &["anna"][..]),
        ("aud", &["shop", "api"]),
        ("scope", &["read", "write"]),
        ("admin", &["true"]),
        ("level", &["7"]),
        ("realm_access.roles", &["staff", "buyer"]),
        ("piko.endpoints", &["web", "db"]),
        ("https://example.com/team", &["blue"]),
        ("realm_access", &[]),
        ("realm_access.role", &[]),
        ("sub.anna", &[]),
        ("", &[]),
        (".", &[]),
    ] {
        assert_eq!(claims.values(path), values, "{path}");
    }
    assert_eq!(claims.expires(), Some(NOW + Duration::from_secs(100)));
}

#[test]
fn unusable_keys_are_rejected_with_a_reason() {
    let set = |json: &str| VerifyingKeys::jwks(json.as_bytes());
    let both = VerifyingKeys::secrets(&[SECRET_OLD, b"\n", SECRET].concat()).unwrap();
    let verifier_of_both = Verifier { keys: Arc::new(both), rules: ValidationRules::default() };
    assert!(verifier_of_both.verify(token("HS256"), NOW).is_ok(), "a secret is being replaced");
    for (keys, what) in [
        (VerifyingKeys::secret(b"short"), "at least 32 bytes"),
        (VerifyingKeys::secrets(b" \n"), "empty"),
        (VerifyingKeys::secrets(&[SECRET, b" short"].concat()), "at least 32 bytes"),
        (from_pem(b"-----BEGIN PUBLIC KEY-----\nAAAA\n-----END PUBLIC KEY-----\n"), "2048"),
        (from_pem(include_bytes!("../tests/jwt/weak.pem")), "2048"),
        (set(""), "not JSON"),
        (set("{}"), "no list `keys`"),
        (set("{\"jwks_uri\":\"x\"}"), "OpenID configuration"),
        (set("{\"kty\":\"RSA\"}"), "single key"),
        (set("{\"keys\":[]}"), "no key for signatures"),
        (set("{\"keys\":[{\"kty\":\"oct\",\"k\":\"AAAA\"}, 7]}"), "no key for signatures"),
    ] {
        let error = keys.unwrap_err().to_string();
        assert!(error.contains(what), "{error}");
    }
    let one = VerifyingKeys::secret(SECRET).unwrap();
    let other = VerifyingKeys::secret(&[7; 32]).unwrap();
    assert!(one == one.clone() && one != other);
    assert_eq!(
        format!("{one:?} {:?}", verifier().keys),
        "VerifyingKeys(1) VerifyingKeys(5)",
        "the other four are of no use"
    );
}

#[test]
fn numbers_of_keys_are_read_in_every_spelling() {
    let spellings: [fn(&[u8]) -> String; 5] = [
        |bytes| BASE64URL_NOPAD.encode(&[&[0], bytes].concat()),
        // `y` of the P-521 key begins with a zero.
        |bytes| BASE64URL_NOPAD.encode(bytes.strip_prefix(&[0]).unwrap_or(bytes)),
        |bytes| BASE64URL.encode(bytes),
        |bytes| BASE64.encode(bytes),
        |bytes| data_encoding::BASE64_MIME.encode(bytes),
    ];
    for (index, spell) in spellings.iter().enumerate() {
        let mut set: Value = serde_json::from_str(include_str!("../tests/jwt/jwks.json")).unwrap();
        for key in set["keys"].as_array_mut().unwrap() {
            for name in ["n", "e", "x", "y"] {
                if let Some(Value::String(text)) = key.get_mut(name) {
                    *text = spell(&BASE64URL_NOPAD.decode(text.as_bytes()).unwrap());
                }
            }
        }
        let keys = Arc::new(VerifyingKeys::jwks(set.to_string().as_bytes()).unwrap());
        let verifier = Verifier { keys, rules: ValidationRules::default() };
        for name in ["RS256", "PS512", "ES256", "ES384", "ES512", "EdDSA"] {
            assert_eq!(result(&verifier, token(name)), Ok("anna".to_owned()), "{index} {name}");
        }
    }
}

#[test]
fn each_skipped_key_is_named_with_its_reason() {
    let skipped = VerifyingKeys::skipped_keys(include_bytes!("../tests/jwt/jwks.json")).unwrap();
    assert_eq!(skipped.matches("is skipped").count(), 4, "{skipped}");
    for message in [
        "key \"weak\" is skipped: ",
        "key \"x\" is skipped: `crv` is \"X25519\"",
        "key \"enc\" is skipped: it is not for signatures",
        "key \"new\" is skipped: `kty` is \"new\"",
    ] {
        assert!(skipped.contains(message), "{skipped}");
    }
    let secret = BASE64URL_NOPAD.encode(SECRET);
    for (key, why) in [
        ("7".to_owned(), Some("key number 1 is skipped: it has no `kty`")),
        (r#"{"kty":"RSA","x5c":["AAAA"]}"#.to_owned(), Some("`x5c` has no certificate")),
        (r#"{"kty":"RSA"}"#.to_owned(), Some("it has no `n`")),
        (r#"{"kty":"oct","k":"?"}"#.to_owned(), Some("`k` is not Base64")),
        (r#"{"kty":"RSA","alg":"RSA-OAEP"}"#.to_owned(), Some("`alg` is \"RSA-OAEP\"")),
        (format!(r#"{{"kty":"oct","alg":"ES256","k":"{secret}"}}"#), Some("does not fit")),
        (format!(r#"{{"kty":"OKP","crv":"Ed25519","x":"{secret}"}}"#), Some("wrong size")),
        (format!(r#"{{"kty":"oct","k":"{secret}"}}"#), None),
    ] {
        let skipped = VerifyingKeys::skipped_keys(format!(r#"{{"keys":[{key}]}}"#).as_bytes());
        assert_eq!(skipped.is_some(), why.is_some(), "{key}");
        assert!(skipped.unwrap_or_default().contains(why.unwrap_or_default()), "{key}");
    }
}

#[test]
fn wrapped_secrets_are_joined_and_separate_ones_stay_valid() {
    let sign = |secret: &str| {
        let encode = |part: &str| BASE64URL_NOPAD.encode(part.as_bytes());
        let signed = format!("{}.{}", encode(r#"{"alg":"HS256"}"#), encode(r#"{"exp":3e9}"#));
        let key = aws_lc_rs::hmac::Key::new(aws_lc_rs::hmac::HMAC_SHA256, secret.as_bytes());
        let signature = aws_lc_rs::hmac::sign(&key, signed.as_bytes());
        format!("{signed}.{}", BASE64URL_NOPAD.encode(signature.as_ref()))
    };
    let expand = |text: &str| {
        text.replace('X', &"x".repeat(64)).replace('Y', &"y".repeat(64)).replace('Z', "zzzzzz==")
    };
    for (file, accepted, rejected) in [
        ("X\nZ\n", &["XZ", "X\nZ"][..], &["X", "Z"][..]),
        ("X\nY\n", &["X", "Y", "XY"], &["YX"]),
        ("X\nZ\nY\nZ\n", &["XZ", "YZ"], &["X", "Y"]),
        ("X\nY\nZ\n", &["XYZ", "X", "YZ"], &["Y"]),
        (&("X\nZ\n".repeat(40) + "Y\nZ\n"), &["XZ", "YZ"], &["Y"]),
        ("X1 X2 X3 X4 X5", &["X1", "X5"], &["X"]),
    ] {
        let keys = Arc::new(VerifyingKeys::secrets(expand(file).as_bytes()).unwrap());
        let verifier = Verifier { keys, rules: ValidationRules::default() };
        let is_valid = |secret: &&str| verifier.verify(&sign(&expand(secret)), NOW).is_ok();
        assert!(accepted.iter().all(is_valid) && !rejected.iter().any(is_valid), "{file:?}");
    }
}

#[test]
fn the_crypto_provider_of_the_process_is_neither_set_nor_used() {
    use jsonwebtoken::crypto::{CryptoProvider, KeyUtils};

    static OTHER: CryptoProvider = CryptoProvider {
        signer_factory: |_, _| panic!("the application's provider was used"),
        verifier_factory: |_, _| panic!("the application's provider was used"),
        key_utils: KeyUtils::new_unimplemented(),
    };
    assert!(verifier().verify(token("RS256"), NOW).is_ok());
    assert!(OTHER.install_default().is_ok());
    assert!(verifier().verify(token("RS256"), NOW).is_ok());
}

#[test]
fn unusual_headers_dates_and_audiences_keep_their_verdict() {
    let keys = Arc::new(VerifyingKeys::secret(SECRET).unwrap());
    let rules = ValidationRules { audiences: vec!["shop".into()], ..ValidationRules::default() };
    let verifier = Verifier { keys, rules };
    for (header, claims, rejected) in [
        (r#","typ":7,"x5c":"x","jwk":{}"#, r#""exp":3e9,"aud":"shop""#, None),
        ("", r#""exp":2000000000.25,"aud":[7,null,"shop"]"#, None),
        ("", r#""exp":1e300,"nbf":-1,"aud":"shop""#, None),
        ("", r#""exp":3e9,"nbf":2000000000.25,"aud":"shop""#, Some(Reason::TokenEarly)),
        ("", r#""exp":3e9,"aud":[]"#, Some(Reason::TokenMisdirected)),
        (r#","crit":["b64"],"b64":true"#, r#""exp":3e9"#, Some(Reason::TokenMalformed)),
    ] {
        let encode = |part: String| BASE64URL_NOPAD.encode(part.as_bytes());
        let first = encode(format!(r#"{{"alg":"HS256"{header}}}"#));
        let signed = format!("{first}.{}", encode(format!("{{{claims}}}")));
        let key = aws_lc_rs::hmac::Key::new(aws_lc_rs::hmac::HMAC_SHA256, SECRET);
        let signature = aws_lc_rs::hmac::sign(&key, signed.as_bytes());
        let token = format!("{signed}.{}", BASE64URL_NOPAD.encode(signature.as_ref()));
        assert_eq!(verifier.verify(&token, NOW).err(), rejected, "{header} {claims}");
    }
}
