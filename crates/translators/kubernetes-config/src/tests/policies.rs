//! RoutePolicy, and the filter `ExternalAuth`.

use evenkeel_config::contribution::Merged;
use evenkeel_config::{Action, AuthProtocol, EmptySource, load};
use serde_json::{Value as Json, json};

use super::requests::{outcome, route};
use super::{Cluster, problems};
use crate::gateway::policy_definition;

const TO_WEB: &str = "backendRefs: [{name: web, port: 80}]";
const OFFICE: &str = "allow: [10.0.0.0/8]";
pub(super) const LOGIN: &str = "forward_auth: {backendRef: {name: web, port: 80}, path: /check}";
pub(super) const PASSWORD: &str = "basic_auth: {secretRef: {name: users}}";
pub(super) const TOKEN: &str = "jwt: {jwks: 'http://id.test/keys', audience: shop}";

/// The Gateway `a/g` with the open route `a/open`, and the route `a/r` with the rules `app` and `admin`.
pub(super) fn cluster(admin_filters: &str) -> Cluster {
    let mut cluster = Cluster::with_ingresses("");
    cluster.add("Secret a/users", "stringData: {auth: 'anna:{SHA}5en6G6MezRroT3XKqkdPOmY/BfQ='}");
    cluster.gateway(
        "a/g",
        "{name: http, port: 80, protocol: HTTP}, {name: other, port: 81, protocol: HTTP}",
    );
    cluster.add(
        "HTTPRoute a/open",
        &format!("spec: {{parentRefs: [{{name: g}}], rules: [{{{TO_WEB}}}]}}"),
    );

    let rule = |name: &str, path: &str, filters: &str| {
        format!(
            "{{name: {name}, matches: [{{path: {{value: {path}}}}}], filters: [{filters}], {TO_WEB}}}"
        )
    };
    let rules = [rule("app", "/app", ""), rule("admin", "/app/admin", admin_filters)].join(", ");
    cluster.add("HTTPRoute a/r", &format!("spec: {{parentRefs: [{{name: g}}], rules: [{rules}]}}"));
    cluster
}

impl Cluster {
    /// `target` is `KIND NAME`, and then any section.
    pub(super) fn policy(&mut self, name: &str, target: &str, keys: &str) -> &mut Self {
        let words: Vec<_> = target.split(' ').collect();
        let mut reference =
            json!({ "group": "gateway.networking.k8s.io", "kind": words[0], "name": words[1] });
        if let Some(section) = words.get(2) {
            reference["sectionName"] = (*section).into();
        }
        self.add(
            &format!("RoutePolicy {name}"),
            &format!("spec: {{targetRefs: [{reference}], {keys}}}"),
        )
    }

    fn policy_problems(&mut self, name: &str) -> String {
        problems(&self.status(&format!("RoutePolicy {name}"))["ancestors"][0])
    }
}

/// The keys of the route for `/app/admin` as they are printed, or the reason for which it rejects.
fn admin(merged: &Merged) -> String {
    let route = route(merged, "http", "a.test/app/admin").unwrap();
    match route.action {
        Action::Reject(reason) => reason.to_string(),
        _ => Json::from(evenkeel_config::edit::RouteKeys::of(route).json().clone()).to_string(),
    }
}

#[test]
fn a_guard_of_another_implementation_closes_its_target_until_it_is_replaced() {
    const ROUTE: &str = "targetRefs: [{kind: HTTPRoute, name: r}]";
    let by_label = "selector: {matchLabels: {gateway.networking.k8s.io/gateway-name: g}}";

    for (policy, spec, closed) in [
        ("SecurityPolicy a/p", format!("{ROUTE}, jwt: {{}}"), Some("HTTPRoute r")),
        (
            "SecurityPolicy a/p",
            "targetSelectors: [{kind: Gateway}], oidc: {}".into(),
            Some("Gateway g"),
        ),
        ("AuthPolicy a/p", "targetRef: {kind: HTTPRoute, name: r}".into(), Some("HTTPRoute r")),
        ("AuthorizationPolicy a/p", by_label.into(), Some("Gateway g")),
        ("SecurityPolicy a/p", format!("{ROUTE}, cors: {{}}"), None),
        ("SecurityPolicy b/p", format!("{ROUTE}, jwt: {{}}"), None),
        (
            "SecurityPolicy a/p",
            "targetSelectors: [{kind: Gateway, matchLabels: {a: b}}], jwt: {}".into(),
            None,
        ),
    ] {
        let mut cluster = cluster("");
        cluster.add(policy, &format!("spec: {{{spec}}}"));
        assert_eq!(admin(&cluster.evaluate("").1) == "route-invalid", closed.is_some(), "{spec}");

        if let Some(target) = closed {
            assert!(cluster.events().contains(policy), "{}", cluster.events());
            cluster.policy("a/own", target, OFFICE);
            assert!(admin(&cluster.evaluate("").1).contains("10.0.0.0/8"), "{spec}");
        }
    }
}

#[test]
fn a_policy_applies_to_its_target_and_all_below_it() {
    let requests = [("http", "/"), ("gateway-81", "/"), ("http", "/app"), ("http", "/app/admin")];
    for (namespace, target, expected) in [
        ("a", "Gateway g", [true, true, true, true]),
        ("a", "Gateway g other", [false, true, false, false]),
        ("a", "HTTPRoute r", [false, false, true, true]),
        ("a", "HTTPRoute r admin", [false, false, false, true]),
        ("b", "Gateway g", [false; 4]),
    ] {
        let mut cluster = cluster("");
        cluster.policy(&format!("{namespace}/p"), target, OFFICE);

        let merged = cluster.evaluate("").1;
        let is_guarded = |(listener, path)| {
            route(&merged, listener, &format!("a.test{path}"))
                .unwrap()
                .policies
                .access_control
                .access
                .allow
                .is_some()
        };
        assert_eq!(requests.map(is_guarded), expected, "{target}");

        if namespace == "a" {
            assert_eq!(
                (cluster.policy_problems("a/p"), cluster.events()),
                (String::new(), String::new())
            );
        } else {
            assert!(
                cluster
                    .events()
                    .contains("TargetNotFound RoutePolicy b/p: there is no Gateway b/g")
            );
        }
    }
}

#[test]
fn a_route_adds_to_the_guards_of_its_gateway_or_is_closed() {
    let claims = "jwt: {require: {role: admin}}";
    let optional = "jwt: {jwks: 'http://id.test/keys', optional: true, require: {role: staff}}";
    let closed = "route-invalid";

    for (of_gateway, of_route, expected) in [
        (OFFICE, "allow: [0.0.0.0/0]", r#""allow":["10.0.0.0/8"]"#),
        (OFFICE, "allow: [10.1.0.0/16, 192.0.2.1]", r#""allow":["10.1.0.0/16"]"#),
        (OFFICE, "allow: 192.0.2.1", r#""allow":[]"#),
        ("deny: 10.0.0.0/8", "deny: [192.0.2.0/24]", r#""deny":["10.0.0.0/8","192.0.2.0/24"]"#),
        ("deny: 10.0.0.0/8", "deny: []", r#""deny":["10.0.0.0/8"]"#),
        (LOGIN, PASSWORD, r#""pool":"a_web_80""#),
        (LOGIN, "headers: {request: {set: {X-Original-URL: 'https://public.test/'}}}", closed),
        ("security_headers: true", "security_headers: false", r#""security_headers":true"#),
        (LOGIN, LOGIN, r#""path":"/check""#),
        (LOGIN, "forward_auth: {backendRef: {name: web, port: 80}}", closed),
        (TOKEN, claims, r#""require":{"role":"admin"}"#),
        (
            TOKEN,
            &TOKEN.replace("audience", "require: {role: admin}, audience"),
            r#""require":{"role":"admin"}"#,
        ),
        (optional, claims, r#""require":{"role":["staff","admin"]}}"#),
        (TOKEN, "jwt: {jwks: 'http://evil.test/keys'}", closed),
        (TOKEN, "jwt: false", closed),
        (TOKEN, PASSWORD, closed),
        (PASSWORD, TOKEN, closed),
        (PASSWORD, "basic_auth: {hashes: {bob: '{SHA}5en6G6MezRroT3XKqkdPOmY/BfQ='}}", closed),
        ("rate_limit: {rate: 10/s}", "rate_limit: {rate: 5/m}", r#""rate":"5/m""#),
        ("rate_limit: {rate: 10/s}", "rate_limit: {rate: 99/s}", r#""rate":"10/s""#),
        ("rate_limit: {rate: 10/s}", "rate_limit: {rate: 1/s, key: 'header:x-any'}", closed),
        ("max_body_bytes: 1KiB", "max_body_bytes: 1MiB", r#""max_body_bytes":"1KiB""#),
        (
            "timeouts: {response: 1s, body: 2s}",
            "timeouts: {response: 3s}",
            r#""body":"2s","response":"3s""#,
        ),
    ] {
        let mut cluster = cluster("");
        cluster.policy("a/inner", "HTTPRoute r admin", of_route).policy(
            "a/outer",
            "Gateway g",
            of_gateway,
        );

        let merged = cluster.evaluate("").1;
        let found = admin(&merged);
        assert!(
            found.contains(expected) && !found.contains("optional"),
            "{of_gateway} | {of_route}: {found}"
        );
        assert_eq!(
            outcome(&merged, "http", "a.test/app"),
            "HTTPRoute a/r",
            "{of_gateway} | {of_route}"
        );

        assert_eq!(cluster.policy_problems("a/outer"), "", "{of_gateway} | {of_route}");
        assert_eq!(cluster.policy_problems("a/inner").is_empty(), expected != closed, "{of_route}");
        assert_eq!(
            cluster.status("HTTPRoute a/r").to_string().contains("RoutePolicy a/inner"),
            expected == closed
        );
    }
}

#[test]
fn an_invalid_policy_closes_its_routes_and_says_why() {
    for (target, keys, why) in [
        ("HTTPRoute r", "alow: [10.0.0.0/8]", "alow is not a key"),
        ("HTTPRoute r", "allow: office", "allow"),
        ("HTTPRoute r", "", "nothing but targetRefs"),
        ("HTTPRoute r", "allow: null, max_requests: 9", "allow has no value"),
        ("HTTPRoute r", "pool: b_web_80", "pool is not a key"),
        ("HTTPRoute r", "files: {root: /etc}", "files is not a key"),
        ("HTTPRoute r", "external: {pool: a_web_80}", "external is not a key"),
        ("HTTPRoute r", "basic_auth: {users: /etc/shadow}", "basic_auth.users is not a key"),
        ("HTTPRoute r", "errors: {pages: {404: /etc/passwd}}", "errors.pages is not a key"),
        ("HTTPRoute r", "jwt: {secret: {env: EVENKEEL_ADMIN_TOKEN}}", "jwt.secret is not a key"),
        ("HTTPRoute r", "jwt: {jwks: /etc/keys.json}", "jwt.jwks"),
        ("HTTPRoute r", "jwt: {openid: 'http://127.0.0.1:9900/'}", "not local"),
        ("HTTPRoute r", "forward_auth: {pool: b_web_80}", "forward_auth.pool is not a key"),
        (
            "HTTPRoute r",
            "forward_auth: {backendRef: {name: web, namespace: b, port: 80}}",
            "no ReferenceGrant",
        ),
        (
            "HTTPRoute r",
            "forward_auth: {backendRef: {name: gone, port: 80}}",
            "there is no Service",
        ),
        ("HTTPRoute r", "basic_auth: {secretRef: {name: tls}}", "there is no Secret a/tls with"),
        ("HTTPRoute r amdin", OFFICE, "has no listener or rule"),
        ("HttpRoute r", OFFICE, "one of the kinds"),
    ] {
        let mut cluster = cluster("");
        cluster.policy("a/p", target, keys);

        let merged = cluster.evaluate("").1;
        assert_eq!(admin(&merged), "route-invalid", "{keys}");
        assert_eq!(outcome(&merged, "http", "a.test/"), "HTTPRoute a/open", "{keys}");

        let status = cluster.status("RoutePolicy a/p")["ancestors"][0]["conditions"][0].clone();
        assert_eq!(status["status"], "False", "{keys}");
        assert!(status["message"].as_str().unwrap().contains(why), "{keys}: {status}");
    }
}

#[test]
fn a_policy_cannot_replace_the_token_that_the_listener_requires() {
    for (keys, is_closed) in
        [(PASSWORD, true), (TOKEN, true), ("jwt: {require: {role: admin}}", false)]
    {
        let mut cluster = cluster("");
        let listener =
            "listener.http = { bind = ':80', protocol = 'http', jwt.jwks = 'http://own.test/' }";
        cluster.config =
            load(&format!("{listener}\nkubernetes.gateway_class = 'ours'"), "test", &EmptySource)
                .unwrap();

        let merged = cluster.policy("a/p", "HTTPRoute r", keys).evaluate("").1;
        assert_eq!(admin(&merged) == "route-invalid", is_closed, "{keys}");
    }
}

#[test]
fn filters_join_a_policy_but_cannot_mislead_its_service() {
    let modifier = |name: &str| {
        format!(
            "{{type: RequestHeaderModifier, requestHeaderModifier: {{set: [{{name: {name}, value: v}}], remove: [x-b]}}}}"
        )
    };
    let external =
        "{type: ExternalAuth, externalAuth: {protocol: HTTP, backendRef: {name: web, port: 80}}}";
    let keys = format!("{LOGIN}, headers: {{request: {{set: {{x-c: w}}, remove: x-d}}}}");

    for (filter, expected) in [
        (&*modifier("x-a"), r#""remove":["x-b","x-d"],"set":{"x-a":"v","x-c":"w"}"#),
        (&modifier("X-Original-URL"), "route-invalid"),
        (external, "route-invalid"),
    ] {
        let found = admin(&cluster(filter).policy("a/p", "Gateway g", &keys).evaluate("").1);
        assert!(found.contains(expected), "{filter}: {found}");
    }
}

#[test]
fn a_guarded_route_whose_match_is_not_supported_is_closed() {
    let mut cluster = cluster("");
    cluster.all.last_mut().unwrap()["spec"]["rules"][1]["matches"][0]["path"] =
        json!({ "type": "RegularExpression", "value": "/app/admin(?!x).*" });
    assert_eq!(
        admin(&cluster.policy("a/p", "HTTPRoute r admin", OFFICE).evaluate("").1),
        "route-invalid"
    );
}

#[test]
fn address_lists_apply_to_streams_and_other_guards_close_them() {
    for (keys, tcp, udp) in [
        (
            "allow: 10.0.0.0/8, deny: 10.1.0.0/16, max_requests: 1",
            "no-route",
            "Some([10.0.0.0/8]) [10.1.0.0/16]",
        ),
        ("deny: 10.1.0.0/16", "TCPRoute a/r", "None [10.1.0.0/16]"),
        (LOGIN, "route-invalid", "Some([]) []"),
    ] {
        let mut cluster = Cluster::new();
        cluster.add(
            "Service a/web",
            "spec: {ports: [{name: t, port: 80}, {name: u, port: 80, protocol: UDP}]}",
        );
        cluster.gateway(
            "a/g",
            "{name: t, port: 53, protocol: TCP}, {name: u, port: 53, protocol: UDP}",
        );
        for kind in ["TCPRoute", "UDPRoute"] {
            cluster.add(
                &format!("{kind} a/r"),
                &format!("spec: {{parentRefs: [{{name: g}}], rules: [{{{TO_WEB}}}]}}"),
            );
        }

        // The client of this request is in no network.
        let merged = cluster.policy("a/p", "Gateway g", keys).evaluate("").1;
        assert_eq!(outcome(&merged, "gateway-53", "a.test/"), tcp, "{keys}");

        let access = &merged.config.listener("gateway-53-udp").unwrap().access;
        assert_eq!(format!("{:?} {:?}", access.allow, access.deny), udp, "{keys}");
    }
}

#[test]
fn a_change_of_a_policy_or_its_secret_reaches_unchanged_routes() {
    let mut cluster = cluster("");
    cluster.policy("a/p", "Gateway g", PASSWORD);
    let mut objects = cluster.objects();
    let mut translation = crate::translate(&cluster.config, &objects, None);

    cluster.add("Secret a/users", "stringData: {auth: 'bob:{SHA}5en6G6MezRroT3XKqkdPOmY/BfQ='}");
    cluster.policy("a/p", "Gateway g", OFFICE);
    for object in &cluster.all[cluster.all.len() - 2..] {
        objects
            .insert(crate::Kind::named(object["kind"].as_str().unwrap()).unwrap(), object.clone());

        let next = translation.next(&cluster.config, &objects, None);
        assert_ne!(next.contribution, translation.contribution);
        assert_eq!(
            next.contribution,
            crate::translate(&cluster.config, &objects, None).contribution
        );
        translation = next;
    }
}

#[test]
fn external_auth_asks_its_service_or_closes_its_rule() {
    let filter = |members: &str| format!("{{type: ExternalAuth, externalAuth: {{{members}}}}}");
    let web = "backendRef: {name: web, port: 80}";

    let http =
        "http: {path: /auth, allowedHeaders: [Cookie, Host], allowedResponseHeaders: [X-User]}";
    let merged = cluster(&filter(&format!("protocol: HTTP, {web}, {http}"))).evaluate("").1;
    let auth = route(&merged, "http", "a.test/app/admin")
        .unwrap()
        .policies
        .subrequests
        .forward_auth
        .clone()
        .unwrap();
    assert_eq!((auth.protocol, &*auth.path), (AuthProtocol::ExtAuthz, "/auth"));
    assert_eq!(
        [auth.credentials.join(" "), auth.copy_headers.join(" ")],
        ["authorization cookie", "x-user"]
    );

    for (filters, expected) in [
        (filter(&format!("protocol: GRPC, {web}, grpc: {{}}")), "route-invalid"),
        (filter(&format!("protocol: HTTP, {web}, forwardBody: {{maxSize: 9}}")), "route-invalid"),
        (filter(&format!("protocol: HTTP, {web}, unknown: 1")), "route-invalid"),
        ([(); 2].map(|()| filter(&format!("protocol: HTTP, {web}"))).join(", "), "route-invalid"),
        (filter("protocol: HTTP, backendRef: {name: gone, port: 80}"), "backend-invalid"),
        (
            filter("protocol: HTTP, backendRef: {name: web, namespace: b, port: 80}"),
            "backend-invalid",
        ),
    ] {
        let mut cluster = cluster(&filters);
        assert_eq!(admin(&cluster.evaluate("").1), expected, "{filters}");
        assert_ne!(problems(&cluster.status("HTTPRoute a/r")["parents"][0]), "", "{filters}");
    }
}

#[test]
#[allow(clippy::disallowed_methods, reason = "it compares a file of the repository")]
fn the_chart_has_the_generated_definition() {
    let file = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../../../packaging/helm/evenkeel/crds/routepolicies.json"
    );
    let text = format!("{:#}\n", policy_definition());
    if std::env::var_os("UPDATE_GOLDEN").is_some() {
        std::fs::write(file, &text).unwrap();
    }
    assert!(
        std::fs::read_to_string(file).unwrap() == text,
        "{file} is out of date; run with UPDATE_GOLDEN=1"
    );
}

#[test]
fn a_route_of_two_gateways_on_one_port_has_the_policies_of_both() {
    for guarded in ["g", "second"] {
        let mut cluster = cluster("");
        cluster.all.last_mut().unwrap()["spec"]["parentRefs"] =
            json!([{ "name": "g" }, { "name": "second" }]);
        cluster.gateway("a/second", "{name: http, port: 80, protocol: HTTP}");
        cluster.policy("a/p", &format!("Gateway {guarded}"), OFFICE);

        assert!(admin(&cluster.evaluate("").1).contains("10.0.0.0/8"), "{guarded}");
        assert!(cluster.events().contains("PoliciesJoined HTTPRoute a/r"), "{guarded}");
    }
}

#[test]
fn every_key_of_the_definition_is_accepted() {
    let samples = [
        OFFICE,
        LOGIN,
        PASSWORD,
        TOKEN,
        "ban_on: [401, 404]",
        "bandwidth: {download: 15Mbit, client_upload: 1MiB}",
        "buffer: true",
        "challenge: {when: always}",
        "compress: true",
        "cors: true",
        "deny: 10.0.0.0/8",
        "errors: true",
        "firewall: {name: main}",
        "headers: {response: {set: {x-a: b}}}",
        "login: {provider: staff, everyone: true}",
        "maintenance: true",
        "max_body_bytes: 1MiB",
        "max_requests: 10",
        "rate_limit: {rate: 10/s}",
        "security_headers: true",
        "timeouts: {response: 5s}",
    ];
    let definition = policy_definition();
    let schema = &definition["spec"]["versions"][0]["schema"]["openAPIV3Schema"];
    let keys = schema["properties"]["spec"]["properties"].as_object().unwrap();

    for key in keys.keys().filter(|key| *key != "targetRefs") {
        let sample = samples.iter().find(|sample| sample.starts_with(&format!("{key}:")));
        let mut cluster = cluster("");
        cluster.policy(
            "a/p",
            "HTTPRoute r",
            sample.unwrap_or_else(|| panic!("no sample of {key}")),
        );
        assert_eq!(cluster.policy_problems("a/p"), "", "{key}");
    }
}

#[test]
fn a_policy_can_name_a_login_but_not_define_one() {
    const HASH: &str = "'{SHA}5en6G6MezRroT3XKqkdPOmY/BfQ='";
    for (keys, expected) in [
        ("login: {provider: team, require: {sub: anna}}", Some("team")),
        ("login: {provider: other}", None),
        (&format!("login: {{hashes: {{eve: {HASH}}}}}"), None),
        ("login: {users: /etc/passwd}", None),
    ] {
        let mut cluster = cluster("");
        cluster.config =
            Cluster::with_ingresses(&format!("[login.team]\nhashes.anna = {HASH}")).config;
        cluster.policy("a/p", "HTTPRoute r", keys);

        let merged = cluster.evaluate("").1;
        let route = route(&merged, "http", "a.test/app").unwrap();
        let login = route.policies.access_control.login.as_ref();
        assert_eq!(login.map(|login| login.provider.name.as_str()), expected, "{keys}");
        assert_eq!(matches!(route.action, Action::Reject(_)), expected.is_none(), "{keys}");
    }
}
