use std::time::Duration;

use evenkeel_types::SplitMix64;
use serde_json::json;

use super::*;
use crate::jwt::Claims;

const HERE: Binding<'_> = Binding { login: "staff", host: "a.test", is_secure: true };
const SEED: Seed = Seed([7; 32]);
const NOW: Duration = Duration::from_secs(1_700_000_000);

fn keys(secrets: &[&str]) -> SealingKeys {
    let secrets: Vec<_> = secrets.iter().map(ToString::to_string).collect();
    SealingKeys::new(&secrets, "https://id.test", "client").unwrap()
}

fn identity(claims: &serde_json::Value) -> Identity {
    Identity::new(Claims::parse(claims.to_string().as_bytes()).unwrap())
}

#[test]
fn a_cookie_opens_only_where_it_was_sealed() {
    let session = Session::new(&identity(&json!({ "sub": "anna" })), NOW);
    let cookie = session.seal(&keys(&["old"]), HERE, SEED).unwrap();
    let opens = |keys: &SealingKeys, binding| Session::open(keys, binding, &cookie).is_some();

    let (own, rotated) = (keys(&["old"]), keys(&["new", "old"]));
    assert!(opens(&rotated, Binding { host: "A.test", ..HERE }));
    assert!(!opens(&keys(&["new"]), HERE));
    assert!(!opens(&SealingKeys::new(&["old".into()], "https://id.test", "other").unwrap(), HERE));
    assert!(!opens(&own, Binding { host: "b.a.test", ..HERE }));
    assert!(!opens(&own, Binding { login: "guests", ..HERE }));
    assert!(!opens(&own, Binding { is_secure: false, ..HERE }));
    assert!(Callback::parse(&format!("state={cookie}")).unwrap().attempt(&own, HERE).is_none());

    for at in 0..cookie.len() {
        let other = if &cookie[at..=at] == "A" { "B" } else { "A" };
        let changed = [&cookie[..at], other, &cookie[at + 1..]].concat();
        assert_eq!(Session::open(&own, HERE, &changed), None, "{at}");
        assert_eq!(Session::open(&own, HERE, &cookie[..at]), None, "{at}");
    }
}

/// Browsers keep these across upgrades, so this text is never edited.
#[test]
fn a_cookie_of_version_1_opens() {
    const COOKIE: &str = "AYcCW4ZG-PAiuNv1QTjZVc0I7EIKmx5RvIfYe3F6Xtlm9Q4OCu1eVjoX09wPchzV521x5x9vDLaPlewVG6UpAa8OGrUdFDAfG8XstmDJjqbm-CawXD1iFwMZfELkDwqvenSB5mM3ck5fWT-g0uqI6q9f0GdAEvErMGnexdfocnAyTY92QdIV_4bjgIp5kMbh7BPMxcuQIyOQunZim6RvtYMmeTicuXz8sGbVAwrMLWzf3J9fs3YzR1QzX4RR36llQ6AyV6f1teCW-uEoV479E0C4j66ILGQwf_I3QQ";

    let groups: Vec<_> = (0..150).map(|number| format!("group-{number}")).collect();
    let user =
        identity(&json!({ "sub": "a", "email": "a@a.test", "roles": ["x"], "groups": groups }));
    let mut session = Session::new(&user, NOW);
    ["sub", "email", "roles", "none"].iter().for_each(|claim| session.keep(&user, claim));
    for rule in ["group-7", "other"] {
        session.keep_for(&user, "groups", rule, &|value| value == rule);
    }

    let keys = keys(&["secret"]);
    let now = session.seal(&keys, HERE, SEED).unwrap();
    assert_eq!(Session::open(&keys, HERE, COOKIE), Some(session), "{now}");
}

#[test]
fn a_session_decides_like_the_whole_claim_or_not_at_all() {
    for seed in 0..300 {
        let mut random = SplitMix64::new(seed);
        let mut names = |most: u64| -> Vec<String> {
            let count = random.next_u64() % most;
            (0..count).map(|_| format!("group-{}", random.next_u64() % 200)).collect()
        };
        let (groups, rules, later_rules) = (names(150), names(30), names(30));

        let user = identity(&json!({ "sub": "anna", "groups": groups }));
        let mut session = Session::new(&user, NOW);
        for rule in &rules {
            session.keep_for(&user, "groups", rule, &|value| value == rule);
        }
        assert!(session.seal(&keys(&["a"]), HERE, SEED).unwrap().len() < 1_000, "seed {seed}");

        for rule in rules.iter().chain(&later_rules) {
            match session.test("groups", rule, &|value| value == rule) {
                ClaimTest::Undecided => assert!(!rules.contains(rule), "seed {seed}"),
                test => assert_eq!(test == ClaimTest::Passed, groups.contains(rule), "seed {seed}"),
            }
        }
    }
}

#[test]
fn an_address_counts_only_with_its_own_verification() {
    let has_email = |token, userinfo: serde_json::Value| {
        let mut user = identity(&token);
        user.add_userinfo(userinfo.to_string().as_bytes()).unwrap();
        user.has("email")
    };

    assert!(has_email(
        json!({ "email": "a@b" }),
        json!({ "email": "a@b", "email_verified": true })
    ));
    assert!(has_email(json!({ "email": "a@b", "xms_edov": true }), json!({})));
    assert!(!has_email(json!({ "email": "a@b" }), json!({ "email_verified": true })));
    assert!(!has_email(json!({ "email": "a@b", "email_verified": "false" }), json!({})));
    assert!(!has_email(json!({ "email": "a@b@c", "email_verified": true }), json!({})));
    assert!(!has_email(json!({ "email": ["a@b"], "email_verified": true }), json!({})));
}

#[test]
fn a_target_is_a_path() {
    let long = "x".repeat(3_000);
    for (target, expected) in [
        ("/a?b=c", "/a?b=c"),
        (".evil.test/", "/"),
        ("@evil.test/", "/"),
        ("/a\r\nb: c", "/"),
        (&format!("/a?{long}"), "/a"),
        (&format!("/{long}"), "/"),
    ] {
        assert_eq!(Attempt::new(target, b"", NOW, SEED).target(), expected);
    }
}

#[test]
fn an_attempt_belongs_to_one_browser_for_an_hour() {
    let attempt = Attempt::new("/", b"one", NOW, SEED);
    assert!(attempt.belongs_to(b"one", NOW + Duration::from_secs(3_599)));
    assert!(!attempt.belongs_to(b"one", NOW + Duration::from_secs(3_600)));
    assert!(!attempt.belongs_to(b"other", NOW));
}

#[test]
fn parameters_survive_their_encoding() {
    let text = "a b+c/%41&=é~";
    let code = |query: &str| Callback::parse(query).unwrap().code.unwrap();
    assert_eq!(code(&form::encode(&[("code", text)])), text);
    assert_eq!(code("code=a+b%zz%+1%4"), "a b%zz% 1%4");
    assert_eq!(form::add_to_url("/a?p=1", &[("q", "2 3")]), "/a?p=1&q=2%203");
}

#[test]
fn only_an_answer_about_the_token_is_a_refusal() {
    for (status, body, expected) in [
        (200, json!({ "access_token": "a" }), Some(true)),
        (400, json!({ "error": "invalid_grant" }), Some(false)),
        (401, json!({ "error": "invalid_grant" }), Some(false)),
        (403, json!({ "error": "access_denied" }), Some(false)),
        (400, json!({ "error": "invalid_request" }), Some(false)),
        (400, json!({ "error": "unauthorized_client" }), Some(false)),
        (400, json!({ "error": "temporarily_unavailable" }), None),
        (400, json!({ "error": "unsupported_grant_type" }), None),
        (400, json!({ "error": "unknown_error" }), None),
        (401, json!({ "error": "invalid_client" }), None),
        (429, json!({ "error": "too_many_requests" }), None),
        (500, json!({ "error": "invalid_grant" }), None),
        (404, json!({ "error": "not_found" }), None),
        (403, json!("a page of a firewall"), None),
        (200, json!("a page about maintenance"), None),
    ] {
        let result = Refresh::parse(status, body.to_string().as_bytes());
        let is_granted = result.ok().map(|refresh| matches!(refresh, Refresh::Granted(..)));
        assert_eq!(is_granted, expected, "{status} {body}");
    }
}

#[test]
fn a_long_refresh_token_stays_out_of_the_cookie() {
    let (keys, user) = (keys(&["a"]), Identity::of_user("anna"));
    for (length, is_kept) in [(1_500, true), (5_000, false)] {
        let terms = GrantTerms { refresh_token: Some("r".repeat(length)), expires_in: None };
        let mut session = Session::new(&user, NOW);
        session.grant = Grant::new(&terms, &user, 1, NOW, SEED);

        let opened = Session::open(&keys, HERE, &session.seal(&keys, HERE, SEED).unwrap());
        assert_eq!(opened.unwrap().grant.unwrap().token.is_some(), is_kept);
    }
}

#[test]
fn a_proof_ends_with_its_password_and_has_one_purpose() {
    const HASH: &str = "{SHA}5en6G6MezRroT3XKqkdPOmY/BfQ=";
    let users = |text: &str| crate::Users::parse(text).unwrap();
    let keys = SealingKeys::for_users(&["secret".into()]).unwrap();

    let proof = UserProof::new(&users(&format!("anna:{HASH}")), "anna", NOW).unwrap();
    let cookie = proof.seal(ProofPurpose::Session, &keys, HERE, SEED).unwrap();
    let opens = |purpose, text: &str| {
        UserProof::open(purpose, &keys, HERE, &users(text), &cookie).is_some()
    };

    assert!(opens(ProofPurpose::Session, &format!("anna:{HASH}\nben:{HASH}")));
    assert!(!opens(ProofPurpose::KnownBrowser, &format!("anna:{HASH}")));
    assert!(!opens(ProofPurpose::Session, &format!("ben:{HASH}")));
    assert!(!opens(ProofPurpose::Session, &format!("anna:{}", HASH.replace("5en", "6en"))));
}

#[test]
fn a_ticket_belongs_to_one_browser_for_two_minutes() {
    let users = crate::Users::parse("anna:{SHA}5en6G6MezRroT3XKqkdPOmY/BfQ=").unwrap();
    let proof = UserProof::new(&users, "anna", NOW).unwrap();
    let ticket = Ticket::new(Attempt::new("/", b"one", NOW, SEED), proof, NOW);

    assert!(ticket.belongs_to(b"one", NOW + Duration::from_secs(119)));
    assert!(!ticket.belongs_to(b"one", NOW + Duration::from_secs(120)));
    assert!(!ticket.belongs_to(b"other", NOW));
}
