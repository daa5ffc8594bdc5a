use std::path::Path;

use evenkeel_admin_api::{Explain, Explanation, Outcome};

use crate::load_text;

const CONFIG: &str = r#"
[listener.web]
bind = ":8080"
protocol = "http"
pool = "app"
deny = ["10.6.6.0/24"]
[[listener.web.route]]
when = { host = "api.example", path = "/v1/**" }
pool = "api"
rewrite = { strip_prefix = "/v1" }
headers = { request = { set = { x-a = "b" }, remove = ["cookie"] }, response = { set = { x-c = "d" } } }
rate_limit = { rate = "5/s", burst = 9 }
mirror = { pool = "app", percent = 5 }
compress = { algorithms = ["br", "gzip"] }
[[listener.web.route]]
name = "writes"
when = { host = "api.example", path = "/v1/**", method = "POST" }
respond = { status = 405 }
[[listener.web.route]]
when = { path = "/old/**" }
redirect = { to = "https://{host}/new", status = 308 }
[[listener.web.route]]
when = { path = "/admin/**" }
pool = "app"
allow = ["10.1.0.0/16"]
[listener.db]
bind = ":5432"
protocol = "tcp"
pool = "app"
[[listener.db.route]]
when = { host = "two.example" }
pool = "api"
[pool.app]
algorithm = "first"
targets = ["app1:80", { address = "app2:80", priority = 1 }]
emergency = "10.0.0.9:80"
[pool.api]
targets = ["10.0.0.1:80", "10.0.0.2:80"]
retry = { attempts = 2, on = ["connect", "503"] }
[pool.none]
targets = []
[listener.none]
bind = ":9"
protocol = "udp"
pool = "none"
"#;

fn explain(request: &str, from: &str) -> Explanation {
    let config =
        load_text(CONFIG, Path::new("test")).unwrap_or_else(|problems| panic!("{problems}"));
    let explain_request = Explain {
        request: request.into(),
        from: from.into(),
        headers: if request.contains("http") { vec!["cookie: c".into()] } else { Vec::new() },
        ..Explain::default()
    };
    super::explain(config, &explain_request).unwrap_or_else(|error| panic!("{request}: {error}"))
}

#[test]
fn a_request_is_followed_from_its_listener_to_its_target() {
    let explanation = explain("GET http://api.example:8080/v1/x?y", "10.1.2.3");
    assert_eq!((explanation.outcome, explanation.listener.as_str()), (Outcome::Forward, "web"));
    assert_eq!(explanation.route.unwrap().when, "host=api.example path=/v1/**");
    let missed: Vec<_> = explanation
        .routes_before
        .iter()
        .map(|route| (route.name.as_str(), route.unmet.as_str()))
        .collect();
    assert_eq!(missed, [("writes", "method=POST")]);
    let requirements: Vec<_> =
        explanation.requirements.iter().map(|one| (one.is_met, one.state.as_str())).collect();
    assert_eq!(
        requirements,
        [
            (true, "10.1.2.3 is not in deny of the listener"),
            (true, "5/s of the route, burst 9, by client-ip: 9 left")
        ]
    );
    assert_eq!(
        explanation.request_changes,
        ["/v1/x?y becomes /x?y", "set x-a: b", "removed cookie"]
    );
    assert_eq!(explanation.answer_headers, ["x-c: d"]);
    let pool = explanation.pool.unwrap();
    assert_eq!((pool.name.as_str(), pool.chosen.as_deref()), ("api", Some("10.0.0.1:80")));
    assert!(pool.why.contains("turn") && pool.targets.iter().all(|target| target.state.is_none()));
    let retry = explanation.limits.iter().find(|setting| setting.key == "retry").unwrap();
    assert_eq!(retry.value, "up to 2 after connect, 503");
    assert_eq!(explanation.assumed, ["all targets are up"]);
}

#[test]
fn a_bare_path_is_not_rejected_for_its_missing_host() {
    let explanation = explain("GET /a", "10.1.2.3");
    assert_eq!((explanation.outcome, explanation.status), (Outcome::Forward, None));
    assert_eq!(explanation.assumed, ["the host is localhost", "all targets are up"]);
}

#[test]
fn a_preflight_request_needs_no_authentication() {
    let route =
        "[[listener.web.route]]\npool = 'app'\ncors = true\nforward_auth = { pool = 'app' }";
    let config = load_text(&format!("{CONFIG}{route}"), Path::new("test")).unwrap();
    let headers = vec!["origin: https://b".into(), "access-control-request-method: PUT".into()];
    let explain_request =
        Explain { request: "OPTIONS http://a:8080/".into(), headers, ..Explain::default() };
    let explanation = super::explain(config, &explain_request).unwrap();
    assert_eq!(explanation.status, Some(204));
    assert!(explanation.requirements.iter().all(|one| one.key == "access"), "{explanation:?}");
}

#[test]
fn mirroring_and_compression_are_reported() {
    let request = "GET http://api.example:8080/v1/x";
    let explanation = explain(request, "");
    assert_eq!(explanation.mirror.unwrap(), "pool app gets a copy of 5 % of such requests");
    assert_eq!(explanation.compress.unwrap(), "no: accept-encoding accepts none of br, gzip");
    let headers = vec!["accept-encoding: zstd, gzip".into()];
    let explain_request = Explain { request: request.into(), headers, ..Explain::default() };
    let explanation =
        super::explain(load_text(CONFIG, Path::new("test")).unwrap(), &explain_request).unwrap();
    assert_eq!(
        explanation.compress.unwrap(),
        "with gzip, if the response has one of the `types` and at least 1024 bytes"
    );
    let plain = explain("GET http://a:8080/x", "");
    assert_eq!((plain.mirror, plain.compress), (None, None));
}

#[test]
fn each_outcome_is_reported_with_its_reason() {
    for (request, from, outcome, status, expected) in [
        ("POST http://api.example:8080/v1/x", "", Outcome::Respond, Some(405), "405"),
        ("GET http://a:8080/old/x", "", Outcome::Respond, Some(308), "https://a/new"),
        ("GET http://a:8080/x", "10.6.6.6", Outcome::Refuse, Some(403), "address"),
        ("GET http://a:8080/admin/", "10.2.2.2", Outcome::Refuse, Some(403), "address"),
        ("GET http://a:8080/admin%2fx", "10.1.2.3", Outcome::Refuse, Some(400), "request target"),
        ("GET http://a:8080/admin/", "10.1.2.3", Outcome::Forward, None, "app1:80"),
        ("tls two.example:5432", "", Outcome::Forward, None, "10.0.0.1:80"),
        ("tcp :5432", "", Outcome::Forward, None, "app1:80"),
        ("udp :9", "", Outcome::Refuse, None, "target"),
    ] {
        let explanation = explain(request, from);
        assert_eq!(
            (explanation.outcome, explanation.status),
            (outcome, status),
            "{request}: {explanation:?}"
        );
        assert!(explanation.summary.contains(expected), "{request}: {}", explanation.summary);
        assert_eq!(explanation.reason.is_some(), outcome == Outcome::Refuse);
    }
}

/// Explaining changes no state, so repeated calls return the same result.
#[test]
fn explaining_has_no_side_effects() {
    let config = load_text(CONFIG, Path::new("test")).unwrap();
    let registry =
        evenkeel_state::Registry::with_filters(1, config, 0, None, evenkeel_http::compile_filters);
    let explain_request =
        Explain { request: "GET http://api.example:8080/v1/x".into(), ..Explain::default() };
    let explain = || super::explain_with(&registry, &[], 0, &explain_request).unwrap();
    let first = explain();
    assert!((0..9).all(|_| explain() == first), "{first:?}");
    assert!(first.requirements[1].state.ends_with("9 left"), "{first:?}");
}
