//! A guard that is not understood closes its paths.

use evenkeel_config::Action;
use evenkeel_config::contribution::Merged;
use evenkeel_types::SplitMix64;
use serde_json::{Value as Json, json};

use super::Cluster;
use super::policies::{self, LOGIN, PASSWORD, TOKEN};
use super::requests::{NGINX, outcome, route};

const OFFICE: &str = "whitelist-source-range=192.0.2.0/24";
/// Annotations, and the path that they guard.
const GUARDED: [(&str, &str); 12] = [
    (OFFICE, "/app/admin"),
    ("allowlist-source-range=192.0.2.1,192.0.2.2 denylist-source-range=192.0.2.2", "/app/admin"),
    ("auth-type=basic auth-secret=users auth-realm=Staff", "/app/admin"),
    ("auth-url=http://auth.test/check auth-signin=https://$host/start", "/app/admin"),
    ("configuration-snippet=internal; proxy-body-size=1m", "/app/admin"),
    ("auth-tls-secret=a/tls auth-tls-verify-client=on", "/app/admin"),
    (
        "auth-type=basic auth-secret=users satisfy=all whitelist-source-range=192.0.2.1",
        "/app/admin",
    ),
    ("auth-tls-secret=a/tls", "/app/admin"),
    ("limit-rps=25 force-ssl-redirect=true", "/app/admin"),
    ("auth-url=http://auth.test use-regex=true", "/(app|api)/admin"),
    ("denylist-source-range=192.0.2.2 rewrite-target=/v1/$1", "/app/(admin.*)"),
    ("canary=true canary-weight=50", "/private"),
];
const PATHS: [&str; 6] =
    ["/app/admin", "/app/admin/x", "/app/ADMIN", "/api/admin", "/app/admins", "/private"];

/// From words `NAME=VALUE`.
fn annotations(words: &str) -> Json {
    let pairs = words.split(' ').map(|word| word.split_once('=').unwrap());
    pairs.map(|(name, value)| (format!("{NGINX}{name}"), value)).collect()
}

/// The open Ingresses `/` and `/app`, the guarded `/private`, and as the last object an older one.
fn cluster(words: &str, path: &str) -> Cluster {
    let mut cluster = Cluster::with_ingresses("");
    cluster.add("Secret a/users", "stringData: {auth: 'anna:{SHA}5en6G6MezRroT3XKqkdPOmY/BfQ='}");
    cluster.ingress("a/root", "a.test", "/");
    cluster.ingress("a/app", "a.test", "/app");
    cluster.ingress("a/private", "a.test", "/private")["metadata"]["annotations"] =
        annotations(OFFICE);

    let metadata = &mut cluster.ingress("a/guarded", "a.test", path)["metadata"];
    metadata["annotations"] = annotations(words);
    metadata["creationTimestamp"] = "2025-01-01T00:00:00Z".into();
    cluster
}

/// Which kinds of guard a request has to pass. One that is not forwarded counts as having all.
fn guards(merged: &Merged, listener: &str, path: &str) -> [bool; 7] {
    let route = route(merged, listener, &format!("a.test{path}")).unwrap();
    if !matches!(route.action, Action::Pool(_) | Action::Split { .. }) {
        return [true; 7];
    }

    let control = &route.policies.access_control;
    [
        control.access.allow.is_some(),
        !control.access.deny.is_empty(),
        control.basic_auth.is_some(),
        control.jwt.own().is_some(),
        control.rate_limit.is_some(),
        route.policies.subrequests.forward_auth.is_some(),
        route.policies.handshake.is_some(),
    ]
}

fn pick<'l, T>(random: &mut SplitMix64, list: &'l [T]) -> &'l T {
    &list[random.below(list.len() as u64) as usize]
}

fn with_typo(random: &mut SplitMix64, text: &str) -> String {
    let mut bytes = text.as_bytes().to_vec();
    bytes.resize(bytes.len().max(2), b'x');
    let at = random.below(bytes.len() as u64 - 1) as usize;
    let other = *pick(random, b"sx_-./,;$\"' ");
    match random.below(7) {
        0 => drop(bytes.remove(at)),
        1 => bytes.insert(at, other),
        2 => bytes.push(other),
        3 => bytes.swap(at, at + 1),
        4 => bytes[at] = other,
        5 => bytes[at..].make_ascii_uppercase(),
        _ => drop(bytes.pop()),
    }
    String::from_utf8(bytes).unwrap()
}

fn damage(random: &mut SplitMix64, annotations: &mut Json) {
    let members = annotations.as_object_mut().unwrap();
    let keys: Vec<String> = members.keys().cloned().collect();
    let mut key = pick(random, &keys).clone();
    let mut value = members.remove(&key).unwrap().as_str().unwrap().to_owned();

    match random.below(4) {
        0 | 1 => key = with_typo(random, &key),
        2 => value = with_typo(random, &value),
        _ => {
            value =
                (*pick(random, &[",", "yes", "-1", "<no value>", "[]", "ü", "a\nb"])).to_owned();
        }
    }
    members.insert(key, value.into());
}

#[allow(clippy::disallowed_methods, reason = "it sets only the length of the tests")]
fn damage_seeds() -> u64 {
    std::env::var("EVENKEEL_DAMAGE_SEEDS").map_or(20, |text| text.parse().unwrap())
}

/// A damaged value may be another valid one, such as another network, so kinds of guards are compared.
#[test]
fn damaging_one_annotation_never_admits_more() {
    for (number, (words, path)) in (0_u64..).zip(GUARDED) {
        let mut cluster = cluster(words, path);
        let intact = cluster.evaluate("").1;
        assert!(guards(&intact, "https", "/app/admin").contains(&true) || path == "/private");

        for seed in 0..damage_seeds() {
            let mut damaged = annotations(words);
            damage(&mut SplitMix64::new((number << 32) + seed), &mut damaged);
            cluster.all.last_mut().unwrap()["metadata"]["annotations"] = damaged.clone();
            let merged = cluster.evaluate("").1;

            for (listener, path) in PATHS.iter().flat_map(|path| [("http", path), ("https", path)])
            {
                let [before, after] = [&intact, &merged].map(|one| guards(one, listener, path));
                let is_kept = before.into_iter().zip(after).all(|(had, has)| has || !had);
                assert!(is_kept, "seed {seed}: {listener} {path} with {damaged}");
            }
        }
    }
}

/// Damages one key or value at any depth. `own` is the key of `value`.
fn damage_policy(random: &mut SplitMix64, value: &mut Json, own: &str) {
    match value {
        Json::Array(entries) if random.below(4) > 0 => damage_policy(random, &mut entries[0], own),
        Json::Object(members) if own == "spec" || random.below(4) > 0 => {
            let keys: Vec<String> = members.keys().cloned().collect();
            let mut key = pick(random, &keys).clone();
            let mut inner = members.remove(&key).unwrap();

            // A policy for another name is a policy for another object.
            let names_target = own == "targetRefs" && key == "name";
            if names_target || random.below(3) == 0 {
                key = with_typo(random, &key);
            } else {
                damage_policy(random, &mut inner, &key);
            }
            members.insert(key, inner);
        }
        Json::String(text) if random.below(2) == 0 => *text = with_typo(random, text),
        _ => {
            *value = pick(
                random,
                &[json!(""), json!(false), json!(-1), json!([]), json!({}), Json::Null],
            )
            .clone();
        }
    }
}

#[test]
fn damaging_one_field_of_a_policy_never_admits_more() {
    let all = [LOGIN, PASSWORD, TOKEN, "allow: [192.0.2.0/24], rate_limit: {rate: 5/s}"];
    let cases = all
        .into_iter()
        .flat_map(|keys| ["Gateway g http", "HTTPRoute r admin"].map(|target| (keys, target)));

    for (number, (keys, target)) in (0_u64..).zip(cases) {
        let mut cluster = policies::cluster("");
        let before =
            guards(&cluster.policy("a/p", target, keys).evaluate("").1, "http", "/app/admin");
        assert!(before.contains(&true) && before.contains(&false), "{keys}");
        let intact = cluster.all.last().unwrap()["spec"].clone();

        for seed in 0..4 * damage_seeds() {
            let mut damaged = intact.clone();
            damage_policy(&mut SplitMix64::new((number << 32) + seed), &mut damaged, "spec");
            cluster.all.last_mut().unwrap()["spec"] = damaged.clone();

            // If the name of the target is gone, nothing tells which route is meant.
            let after = guards(&cluster.evaluate("").1, "http", "/app/admin");
            let is_kept = before.into_iter().zip(after).all(|(had, has)| has || !had);
            let name = format!(r#"":"{}""#, target.split(' ').nth(1).unwrap());
            let is_reported = cluster.events().contains("Invalid RoutePolicy a/p");
            assert!(
                is_kept || !damaged.to_string().contains(&name) && is_reported,
                "seed {seed}: {damaged}"
            );
        }
    }
}

#[test]
fn an_empty_guard_rejects_requests() {
    for (words, path) in [
        ("whitelist-source-range=", "/app/admin"),
        ("denylist-source-range=", "/app/admin"),
        ("auth-url=", "/app/admin"),
        (&format!("{OFFICE} use-regex="), "/app/(admin)"),
    ] {
        let merged = cluster(words, path).evaluate("").1;
        assert_eq!(outcome(&merged, "http", "a.test/app/admin"), "route-invalid", "{words}");
    }
}

#[test]
fn a_guarded_ingress_path_that_is_not_supported_is_closed() {
    let deep = "/app".repeat(70);
    for (is_regex, path, request, is_root_open) in [
        (false, "/app/100%", "/app/100%25", true),
        (false, "/app/a?b", "/app/a%3Fb", true),
        (false, &deep, &deep, true),
        (false, "admin", "/admin", false),
        (true, "/app/(?!public)", "/APP/x", true),
        (true, "/admins?(?!x)", "/admin", true),
        (true, "/admin(?!x)|/secret", "/secret", false),
        (true, r"/admin/\p{L}+", "/admin/x", true),
        (true, "/admin)(/x", "/admin", true),
    ] {
        let merged = cluster(&format!("{OFFICE} use-regex={is_regex}"), path).evaluate("").1;
        assert_eq!(
            outcome(&merged, "http", &format!("a.test{request}")),
            "route-invalid",
            "{path}"
        );
        assert_eq!(
            outcome(&merged, "http", "a.test/x") == "Ingress a/root",
            is_root_open,
            "{path}"
        );
        assert!(merged.rejected[0].to_string().contains("paths that begin with"), "{path}");
    }
}

#[test]
fn a_guarded_regular_expression_is_closed_if_annotations_are_not_translated() {
    let mut cluster = cluster(&format!("{OFFICE} use-regex=true"), "/app/[0-9]+");
    cluster.config = Cluster::with_ingresses("ingress.annotations = 'none'").config;
    assert_eq!(outcome(&cluster.evaluate("").1, "http", "a.test/app/7"), "route-invalid");
}

#[test]
fn a_guarded_rule_whose_match_is_not_supported_is_closed() {
    let to_web = "backendRefs: [{name: web, port: 80}]";
    let role = json!([{ "name": "role", "type": "RegularExpression", "value": ".*(?<!guest)" }]);
    for guard in [
        format!("filters: [{{type: ExtensionRef}}], {to_web}"),
        "backendRefs: [{name: web, port: 80, filters: [{type: ExternalAuth}]}]".to_owned(),
        "backendRefs: []".to_owned(),
        "filters: unreadable".to_owned(),
    ] {
        for conditions in [
            json!({ "path": { "type": "RegularExpression", "value": "/app/(?!public).*" } }),
            json!({ "path": { "value": "/app/100%" } }),
            json!({ "path": { "value": "/app" }, "headers": role }),
            json!({ "path": { "value": "/app" }, "queryParams": role }),
        ] {
            let open = format!("{{matches: [{{}}, {{path: {{value: /app}}}}], {to_web}}}");
            let rules = format!("rules: [{open}, {{matches: [{conditions}], {guard}}}]");
            let mut cluster = Cluster::with_ingresses("");
            cluster.gateway("a/g", "{name: l, port: 80, protocol: HTTP}");
            cluster.add("HTTPRoute a/r", &format!("spec: {{parentRefs: [{{name: g}}], {rules}}}"));

            let merged = cluster.evaluate("").1;
            assert_eq!(outcome(&merged, "http", "a.test/app/100%25"), "route-invalid", "{rules}");
            assert_eq!(outcome(&merged, "http", "a.test/x"), "HTTPRoute a/r", "{rules}");
            assert!(cluster.status("HTTPRoute a/r").to_string().contains("PartiallyInvalid"));
        }
    }
}

#[test]
fn a_guarded_path_may_have_any_character() {
    for (path, request) in [("/büro", "/b%C3%BCro/x"), ("/my files", "/my%20files")] {
        for (path_type, is_regex) in
            [("Prefix", false), ("ImplementationSpecific", false), ("Prefix", true)]
        {
            let mut cluster = cluster(&format!("{OFFICE} use-regex={is_regex}"), path);
            let rule = &mut cluster.all.last_mut().unwrap()["spec"]["rules"][0];
            rule["http"]["paths"][0]["pathType"] = path_type.into();

            let served = outcome(&cluster.evaluate("").1, "http", &format!("a.test{request}"));
            assert_eq!(served, "Ingress a/guarded", "{path} {path_type} {is_regex}");
        }
    }
}
