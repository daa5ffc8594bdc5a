//! Ingresses and the annotations of ingress-nginx, with real requests.

use evenkeel_testkit::{Evenkeel, Origin, TestCa, TlsClient, wait_until};
use serde_json::{Value as Json, json};

use crate::BINARY;
use crate::control_plane::{ADDRESS, Cluster, TIMEOUT, assert_permitted, tls_secret};
use crate::requests::{expect, http, https, outcome};

/// `paths` has entries `TYPE PATH SERVICE`, and `annotations` is the inside of a YAML map.
pub(crate) fn ingress(name: &str, host: &str, paths: &str, annotations: &str) -> String {
    let (namespace, name) = name.split_once('/').unwrap();
    let path = |entry: &str| {
        let words: Vec<_> = entry.split(' ').collect();
        let kind = if words[0] == "Other" { "ImplementationSpecific" } else { words[0] };
        json!({ "pathType": kind, "path": words[1], "backend": { "service": { "name": words[2], "port": { "number": 80 } } } })
    };
    let annotations: serde_json::Map<String, Json> =
        serde_saphyr::from_str(&format!("{{{annotations}}}")).unwrap();
    let annotations: Json = annotations
        .into_iter()
        .map(|(key, value)| (format!("nginx.ingress.kubernetes.io/{key}"), value))
        .collect();
    let tls = if host.starts_with("secure") {
        json!([{ "hosts": [host], "secretName": "secure" }])
    } else {
        json!([])
    };
    let object = json!({
        "apiVersion": "networking.k8s.io/v1", "kind": "Ingress", "metadata": { "namespace": namespace, "name": name, "annotations": annotations },
        "spec": { "ingressClassName": "evenkeel", "tls": tls, "rules": [{ "host": host, "http": { "paths": paths.split(", ").map(path).collect::<Json>() } }] },
    });
    format!("---\n{object}\n")
}

pub(crate) fn steps(cluster: &Cluster, replica: &Evenkeel) {
    let [a, b] = ["a", "b"].map(|name| cluster.backend("default", name));
    paths_and_hosts(cluster, replica);
    rewrites_and_redirects(cluster, &a);
    guards(cluster, &a, &b);
    canaries_and_limits(cluster, replica);
    certificates(cluster);
    spellings(cluster);
    status_and_events(cluster);
    assert_permitted(replica);
}

fn paths_and_hosts(cluster: &Cluster, replica: &Evenkeel) {
    cluster.apply(
        &[
            ingress(
                "default/paths",
                "shop.test",
                "Prefix /app/ a, Exact /app b, Other /old a, Prefix /gone nothing",
                "",
            ),
            ingress(
                "default/short",
                "o.test",
                "Other /api a, Other /api-docs b, Other /app/ a, Other /app/admin b",
                "",
            ),
            ingress("default/wild", "*.shop.test", "Prefix / b", ""),
            ingress("default/any", "", "Prefix /any a", ""),
            ingress("edge/thief", "shop.test", "Prefix /app/login a", ""),
        ]
        .concat(),
    );
    expect(
        80,
        &[
            ("shop.test/app", "b"),
            ("shop.test/app/login", "a"),
            ("shop.test/apple", "404 no-route"),
            ("shop.test/older", "a"),
            ("o.test/api/x", "a"),
            ("o.test/api-docs", "b"),
            ("o.test/app/admin", "b"),
            ("shop.test/gone", "503 no-target"),
            ("shop.test/any", "404 no-route"),
            ("other.test/any", "a"),
            ("x.shop.test/", "b"),
            ("x.y.shop.test/", "404 no-route"),
        ],
    );
    let explained = replica
        .admin
        .request("POST", "/api/v1/explain", r#"{"request": "GET http://shop.test/app"}"#)
        .text();
    assert!(explained.contains("Ingress default/paths"), "{explained}");
    assert!(
        replica.admin.metric("evenkeel_target_requests_total", &["pool=\"default_a_80\""]) > 0.0
    );
}

fn rewrites_and_redirects(cluster: &Cluster, a: &Origin) {
    cluster.apply(
        &[
            ingress(
                "default/rewrite",
                "r.test",
                "Other /api(/|$)(.*) a",
                "rewrite-target: /v1/$2$7, upstream-vhost: inner, enable-cors: 'true'",
            ),
            ingress(
                "default/beside",
                "r.test",
                "Prefix /ap b, Prefix /api/much/longer/path b",
                "app-root: /start",
            ),
            ingress(
                "default/root",
                "root.test",
                "Other /(.*) a",
                "rewrite-target: /$1, app-root: /start",
            ),
            ingress("default/broken", "r.test", "Other /(?!x) a", "use-regex: 'true'"),
            ingress(
                "default/moved",
                "moved.test",
                "Prefix / a",
                "permanent-redirect: 'https://new.test$request_uri'",
            ),
            ingress(
                "default/forced",
                "forced.test",
                "Prefix / a, Prefix /.well-known/acme-challenge/t b",
                "force-ssl-redirect: 'true'",
            ),
        ]
        .concat(),
    );
    expect(
        80,
        &[
            ("r.test/", "302 /start"),
            ("root.test/", "302 /start"),
            ("root.test/start", "a"),
            ("r.test/apple", "b"),
            ("r.test/api/much/longer/path", "b"),
            ("r.test/API/users?x=1", "a"),
            ("moved.test/a?b", "301 https://new.test/a?b"),
            ("forced.test/a?b | x-forwarded-proto: https", "308 https://forced.test/a?b"),
            ("forced.test/.well-known/acme-challenge/t", "b"),
        ],
    );
    let seen = a.journal().last().unwrap();
    assert_eq!((seen.path.as_str(), seen.header("host")), ("/v1/users?x=1", Some("inner")));
    let preflight = http(
        80,
        "OPTIONS r.test/api | origin: https://x.test | access-control-request-method: PUT",
    );
    assert_eq!(preflight.header("access-control-allow-origin"), Some("*"));
}

fn guards(cluster: &Cluster, a: &Origin, auth: &Origin) {
    const PASSWORD: &str = "g.test/basic | authorization: Basic YW5uYTpzZWNyZXQ=";
    let login = "auth-url: 'http://b.default.svc.cluster.local/check', auth-signin: 'https://$host/start', auth-response-headers: X-User";
    cluster.apply(
        &[
            ingress("default/open", "g.test", "Prefix / a", ""),
            ingress(
                "default/snippet",
                "g.test",
                "Prefix /snippet a",
                "configuration-snippet: 'internal;'",
            ),
            ingress(
                "default/typo",
                "g.test",
                "Prefix /typo a",
                "whitelist-source-range: 10.0.0.0/33",
            ),
            ingress(
                "default/office",
                "g.test",
                "Prefix /office a",
                "whitelist-source-range: '10.0.0.0/8, 192.168.0.1'",
            ),
            ingress(
                "default/basic",
                "g.test",
                "Prefix /basic a",
                "auth-type: basic, auth-secret: users",
            ),
            ingress("default/login", "g.test", "Prefix /login a", login),
            ingress(
                "default/local",
                "g.test",
                "Prefix /local a",
                "auth-url: 'http://127.0.0.1:9900/health'",
            ),
        ]
        .concat(),
    );
    expect(
        80,
        &[
            ("g.test/", "a"),
            ("g.test/snippet/x", "503 route-invalid"),
            ("g.test/typo", "503 route-invalid"),
            ("g.test/local", "503 route-invalid"),
            ("g.test/office", "403 address-denied"),
            (PASSWORD, "503 route-invalid"),
            ("g.test/login", "a"),
        ],
    );
    cluster.apply("{apiVersion: v1, kind: Secret, metadata: {name: users}, stringData: {auth: 'anna:{SHA}5en6G6MezRroT3XKqkdPOmY/BfQ='}}");
    expect(80, &[("g.test/basic", "401 credentials-missing"), (PASSWORD, "a")]);

    auth.set(|origin| origin.headers = vec![("x-user".into(), "anna".into())]);
    expect(80, &[("g.test/login?x | x-user: root", "a")]);
    assert_eq!(a.journal().last().unwrap().header("x-user"), Some("anna"));
    let asked = auth.journal().last().unwrap();
    assert_eq!(
        (asked.path.as_str(), asked.header("x-original-url")),
        ("/check", Some("http://g.test/login?x"))
    );
    auth.once(|origin| origin.status = 401);
    assert_eq!(
        outcome(&http(80, "g.test/login")),
        "302 https://g.test/start?rd=http%3A%2F%2Fg.test%2Flogin"
    );
}

fn canaries_and_limits(cluster: &Cluster, replica: &Evenkeel) {
    cluster.apply(&[
        ingress("default/main", "c.test", "Prefix / a", "proxy-body-size: 1k"),
        ingress("default/canary", "c.test", "Prefix / b", "canary: 'true', canary-by-header: x-new, canary-by-cookie: new, canary-weight: '50'"),
        ingress("default/limited", "l.test", "Prefix / a", "limit-rpm: '1', limit-burst-multiplier: '1'"),
        ingress("default/sticky", "s.test", "Prefix / a", "affinity: cookie, session-cookie-name: route"),
    ].concat());
    expect(
        80,
        &[("s.test/", "a"), ("c.test/", "a"), ("c.test/", "b"), ("l.test/", "429 rate-limited")],
    );
    for _ in 0..20 {
        for (request, expected) in [
            ("c.test/ | x-new: always | cookie: new=never", "b"),
            ("c.test/ | x-new: never | cookie: new=always", "a"),
            ("c.test/ | x-new: maybe | cookie: new=always", "b"),
            ("POST c.test/ | x-new: always | content-length: 1025", "413 body-too-large"),
        ] {
            assert_eq!(outcome(&http(80, request)), expected, "{request}");
        }
    }
    assert!(http(80, "s.test/").header("set-cookie").unwrap().starts_with("route="));

    cluster.kubectl("annotate service/a evenkeel/algorithm=auto evenkeel/health.path=/healthz evenkeel/health.check=http");
    wait_until("the algorithm", TIMEOUT, || replica.admin.pool("default_a_80").algorithm == "auto");
    cluster.kubectl("annotate service/a evenkeel/breaker.trials=many");
    wait_until("the default algorithm", TIMEOUT, || {
        replica.admin.pool("default_a_80").algorithm == "round-robin"
    });
    expect(80, &[("g.test/", "a")]);
}

fn certificates(cluster: &Cluster) {
    let served = |authority: &TestCa, host: &str| {
        https(&TlsClient::trusting(authority), 443, host, &format!("{host}/"))
            .map(|response| outcome(&response))
    };
    cluster.apply(&ingress("default/secure", "secure.test", "Prefix / a", ""));
    for name in ["first", "rotated"] {
        let authority = TestCa::new(name);
        cluster.apply(&tls_secret("secure", &authority.issue(&["secure.test", "g.test"])));
        wait_until("the certificate", TIMEOUT, || {
            served(&authority, "secure.test").as_deref() == Some("a")
        });
    }
    expect(80, &[("secure.test/x", "308 https://secure.test/x")]);
}

fn spellings(cluster: &Cluster) {
    cluster.apply(&[
        ingress("default/plain", "secure-plain.test", "Prefix / a", "ssl-redirect: 'False', ssl-passthrough: 'False'"),
        ingress("default/stable", "e.test", "Prefix / a", "upstream-vhost: ''"),
        ingress("default/next", "e.test", "Prefix / b", "canary: 'true', canary-by-header: x-new, canary-by-header-value: '', canary-by-cookie: ''"),
    ].concat());
    expect(80, &[("secure-plain.test/", "a"), ("e.test/", "a"), ("e.test/ | x-new: always", "b")]);
}

fn status_and_events(cluster: &Cluster) {
    let addresses = |ingress: &Json| ingress["status"]["loadBalancer"]["ingress"].clone();
    cluster.wait_for("ingress/paths", |ingress| addresses(ingress) == json!([{ "ip": ADDRESS }]));
    cluster.wait_for("events -A", |events| {
        let has =
            |name: &str, reason: &str| {
                events["items"].as_array().unwrap().iter().any(|event| {
                    event["involvedObject"]["name"] == name && event["reason"] == reason
                })
            };
        has("thief", "HostTaken")
            && has("snippet", "Rejected")
            && has("broken", "Rejected")
            && has("paths", "BackendNotFound")
            && has("a", "InvalidAnnotation")
    });
    let report = cluster.try_run(BINARY, &["check-ingress", "--cluster"]).unwrap_err();
    assert!(
        report.contains("Ingress default/paths: there is no Service default/nothing"),
        "{report}"
    );
}
