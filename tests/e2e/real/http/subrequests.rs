//! Routes that send subrequests to other services, over HTTP/1.1 and HTTP/2 alike.

use evenkeel_testkit::{
    Config, ExternalProcess, Origin, ReadyCheck, WAIT_TIMEOUT, need, wait_until,
};

use crate::real::http::filters::{curl_both_versions, start_with_h2c};

#[test]
#[ignore = "needs curl"]
fn forward_auth_decides_access_and_passes_the_identity_to_targets() {
    need!("curl");
    let app = Origin::start("app");
    let mut login = Origin::start("login");
    let auth = "forward_auth = { pool = 'login', path = '/verify', copy_headers = 'x-user' }";
    let config = |auth: &str| {
        Config::http()
            .target(&app)
            .add_pool("login", [&login], "")
            .route("path = '/app/**'", format!("pool = 'app'\n{auth}"))
    };
    let proxy = start_with_h2c(config(auth));
    let without = config("").listener("http.h2c = true");
    login.set(|behaviour| behaviour.headers = vec![("X-User".into(), "anna".into())]);
    let forged = ["-H", "x-user: root", "-H", "X_User: root", "-H", "cookie: sid=1"];
    for response in
        curl_both_versions(&proxy, "/app/x?y=z", &[&forged[..], &["-d", "hello"]].concat())
    {
        assert_eq!((response.status, response.header("x-origin")), (200, Some("app")));
    }
    for (request, seen) in login.journal().take().iter().zip(app.journal().take()) {
        assert_eq!((&*request.method, &*request.path), ("GET", "/verify"));
        assert_eq!(
            (request.header("x-forwarded-method"), request.header("cookie")),
            (Some("POST"), Some("sid=1"))
        );
        assert_eq!(request.header("x-forwarded-uri"), Some("/app/x?y=z"));
        assert_eq!((seen.header("x-user"), seen.header("x_user")), (Some("anna"), None));
        assert_eq!(&*seen.method, "POST");
    }
    login.set(|behaviour| {
        behaviour.status = 302;
        behaviour.headers =
            vec![("Location".into(), "/login".into()), ("Set-Cookie".into(), "a=b".into())];
    });
    for response in curl_both_versions(&proxy, "/app/x", &[]) {
        assert_eq!((response.status, response.header("location")), (302, Some("/login")));
        assert_eq!(
            (response.header("set-cookie"), response.header("x-origin")),
            (Some("a=b"), Some("login"))
        );
    }
    assert_eq!(
        curl_both_versions(&proxy, "/else", &[]).map(|response| response.status),
        [200; 2],
        "other routes ask nobody"
    );
    wait_until("both to be counted", WAIT_TIMEOUT, || {
        proxy.admin.requests_ended("auth-refused") == 2
    });
    login.kill();
    for response in curl_both_versions(&proxy, "/app/x", &[]) {
        assert_eq!(
            (response.status, response.header("x-evenkeel-reason")),
            (503, Some("auth-failed"))
        );
    }
    assert_eq!(app.journal().take().len(), 2, "the application sees nothing of what is refused");
    proxy.reload(without);
    wait_until("the route to be open", WAIT_TIMEOUT, || {
        curl_both_versions(&proxy, "/app/x", &[]).iter().all(|response| response.status == 200)
    });
}

#[test]
#[ignore = "needs curl"]
fn mirror_pool_gets_copies_without_affecting_clients() {
    need!("curl");
    let app = Origin::start("app");
    let shadow = Origin::start("shadow");
    shadow.set(|behaviour| behaviour.status = 500);
    let proxy = start_with_h2c(
        Config::http()
            .target(&app)
            .add_pool("shadow", [&shadow], "")
            .route("path = '/api/**'", "pool = 'app'\nmirror = { pool = 'shadow' }"),
    );
    for response in curl_both_versions(&proxy, "/api/x?y=z", &["-d", "hello"]) {
        assert_eq!((response.status, response.header("x-origin")), (200, Some("app")));
    }
    assert_eq!(curl_both_versions(&proxy, "/else", &[]).map(|response| response.status), [200; 2]);
    wait_until("both copies with their bodies", WAIT_TIMEOUT, || {
        shadow.journal().entries().iter().filter(|copy| copy.complete).count() >= 2
    });
    for (copy, seen) in shadow.journal().take().iter().zip(app.journal().take()) {
        assert_eq!(
            (&copy.method, &copy.path, copy.body_hash),
            (&seen.method, &seen.path, seen.body_hash)
        );
        assert_eq!(
            (copy.header("host"), copy.header("x-evenkeel-mirror")),
            (seen.header("host"), Some("1"))
        );
    }
    assert_eq!(proxy.admin.metric("evenkeel_mirrored_requests_total", &[]), 2.0);
}

#[test]
#[ignore = "needs curl"]
fn example_filter_checks_orders() {
    need!("curl");
    need!("python3");
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/../examples/filter.py");
    let filter = ExternalProcess::start(
        "python3",
        &[script, "0"],
        &ReadyCheck::Prints("filtering on port".to_owned()),
    );
    let port: u16 = filter.stdout().split_whitespace().last().unwrap().parse().unwrap();
    let app = Origin::start("app");
    let route = "pool = 'app'\nexternal = { pool = 'filter', body_bytes = 100, timeout = '10s' }";
    let proxy = start_with_h2c(
        Config::http()
            .target(&app)
            .add_pool("filter", [format!("127.0.0.1:{port}")], "")
            .route("path = '/orders'", route),
    );
    let order = |pieces: u32| {
        curl_both_versions(
            &proxy,
            "/orders",
            &["-H", "cookie: a=b", "-d", &format!("{{\"pieces\": {pieces}}}")],
        )
    };
    assert_eq!(order(100).map(|response| response.status), [200; 2]);
    for seen in app.journal().take() {
        assert_eq!(
            (seen.header("x-checked"), seen.header("cookie"), seen.complete),
            (Some("yes"), None, true)
        );
    }
    for response in order(101) {
        assert_eq!((response.status, response.body().trim()), (422, "That is too many."));
    }
    assert_eq!(
        curl_both_versions(&proxy, "/orders", &[]).map(|response| response.status),
        [200; 2]
    );
    wait_until("both to be counted", WAIT_TIMEOUT, || {
        proxy.admin.requests_ended("filter-answered") == 2
    });
}
