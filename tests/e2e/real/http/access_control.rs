//! What routes require of clients, over HTTP/1.1 and HTTP/2 alike.

use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use evenkeel_testkit::{Client, Config, Evenkeel, Origin, WAIT_TIMEOUT, need, wait_until};

use crate::real::helpers::run_ok;
use crate::real::http::filters::{curl_both_versions, start_with_h2c};

/// Another client on this machine.
const OTHER: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 2);

/// How many of ten HTTP/2 requests get each of these statuses. Each has its own connection, since
/// curl 7.88 cannot reuse one with prior knowledge.
fn ten_over_http2(proxy: &Evenkeel, statuses: [&str; 2]) -> [usize; 2] {
    let url = format!("http://{}/api/1", proxy.web());
    let args = ["-sS", "--http2-prior-knowledge", "-o", "/dev/null", "-w", "%{http_code}", &url];
    let reported: Vec<String> = (0..10).map(|_| run_ok("curl", &args)).collect();
    statuses.map(|status| reported.iter().filter(|reported| *reported == status).count())
}

/// With one request per hour, time plays no role.
fn limited(origin: &Origin, burst: u32) -> Config {
    let limit = format!("pool = 'app'\nrate_limit = {{ rate = '1/h', burst = {burst} }}");
    Config::http().workers(2).target(origin).route("path = '/api/**'", limit)
}

#[test]
#[ignore = "needs curl"]
fn rate_limit_throttles_only_the_client_that_exceeds_it() {
    need!("curl");
    let origin = Origin::start("a");
    let proxy = start_with_h2c(limited(&origin, 8));
    let greedy = |requests: usize| {
        // On connections of their own, which both workers accept.
        let responses = (0..requests).map(|_| Client::connect(proxy.web()).get("/api/1"));
        responses.filter(|response| response.status == 200).count()
    };
    assert_eq!(greedy(5), 5);
    let mut polite = Client::connect_from(IpAddr::V4(OTHER), proxy.web());
    assert_eq!(polite.get("/api/1").status, 200);
    assert_eq!(ten_over_http2(&proxy, ["200", "429"]), [3, 7]);
    assert_eq!(greedy(10), 0);
    assert_eq!(polite.get("/api/1").status, 200);
    let url = format!("http://{}/api/polite", proxy.web());
    let http2 = [
        "-sS",
        "--http2-prior-knowledge",
        "--interface",
        "127.0.0.2",
        "-w",
        "%{http_code}",
        "-o",
        "/dev/null",
        &url,
    ];
    assert_eq!(run_ok("curl", &http2), "200");
    assert_eq!(origin.journal().len(), 8 + 3, "the target gets no more than is allowed");

    for response in curl_both_versions(&proxy, "/api/1", &[]) {
        assert_eq!(
            (response.status, response.header("x-evenkeel-reason")),
            (429, Some("rate-limited"))
        );
        assert_eq!(response.header("ratelimit-policy"), Some("\"route\";q=1;w=3600"));
        let wait: u64 = response.header("retry-after").unwrap().parse().unwrap();
        assert!((3_000..=3_600).contains(&wait), "{wait}");
        assert_eq!(response.header("ratelimit"), Some(&*format!("\"route\";r=0;t={wait}")));
    }
    let call = ["-X", "POST", "-H", "content-type: application/grpc"];
    let [_, call] = curl_both_versions(&proxy, "/api/1", &call);
    assert_eq!((call.status, call.header("grpc-status")), (200, Some("14")));
    assert!(call.header("grpc-retry-pushback-ms").is_some_and(|wait| wait.len() >= 7));
    assert_eq!(
        curl_both_versions(&proxy, "/else", &[]).map(|response| response.status),
        [200, 200],
        "other routes have no limit"
    );
    wait_until("the refusals to be counted", WAIT_TIMEOUT, || {
        proxy.admin.requests_ended("rate-limited") > 20
    });

    // What was used stays used, also with another budget.
    proxy.reload(limited(&origin, 10));
    assert_eq!(greedy(5), 2);
}

#[test]
#[ignore = "needs curl"]
fn rate_limit_can_be_keyed_by_header_or_cookie_and_omitting_it_is_no_bypass() {
    need!("curl");
    let origin = Origin::start("a");
    let limit = |path: &str, key: &str| {
        (
            format!("path = '{path}'"),
            format!("pool = 'app'\nrate_limit = {{ key = '{key}', rate = '2/h' }}"),
        )
    };
    let header = limit("/header", "header:x-key");
    let cookie = limit("/cookie", "cookie:sid");
    let config = Config::http().target(&origin).route(header.0, header.1).route(cookie.0, cookie.1);
    let proxy = start_with_h2c(config);
    for (path, anna, otto) in [
        ("/header", "x-key: anna", "x-key: otto"),
        ("/cookie", "cookie: a=b; sid=anna", "cookie: sid=otto"),
    ] {
        for who in [&["-H", anna][..], &["-H", otto], &[]] {
            let statuses =
                |_| curl_both_versions(&proxy, path, who).map(|response| response.status);
            assert_eq!([0, 1].map(statuses), [[200, 200], [429, 429]], "{path} {who:?}");
        }
    }
}

#[test]
#[ignore = "needs curl"]
fn a_limit_of_the_listener_counts_all_routes_and_clients_behind_a_proxy() {
    need!("curl");
    let origin = Origin::start("a");
    let config = Config::http()
        .target(&origin)
        .listener("rate_limit = { rate = '4/h' }\nhttp.trust_forwarded = true")
        .route("path = '/own'", "respond = { status = 204 }\nallow = '192.0.2.0/24'");
    let proxy = start_with_h2c(config);
    let from = |client: &str, path: &str| {
        curl_both_versions(&proxy, path, &["-H", &format!("x-forwarded-for: 10.0.0.1, {client}")])
            .map(|response| response.status)
    };
    assert_eq!((from("192.0.2.1", "/"), from("192.0.2.1", "/own")), ([200, 200], [204, 204]));
    assert_eq!((from("192.0.2.1", "/"), from("192.0.2.1", "/own")), ([429, 429], [429, 429]));
    assert_eq!((from("198.51.100.1", "/"), from("198.51.100.1", "/own")), ([200, 200], [403, 403]));
}

#[test]
#[ignore = "needs curl"]
fn a_route_admits_only_some_networks_and_sizes() {
    need!("curl");
    let origin = Origin::start("a");
    let config = Config::http()
        .target(&origin)
        .listener("http.max_body_bytes = 10")
        .route("path = '/denied'", "pool = 'app'\ndeny = '127.0.0.1'")
        .route("path = '/allowed'", "pool = 'app'\nallow = '127.0.0.0/8'")
        .route("path = '/others'", "pool = 'app'\nallow = '10.0.0.0/8'")
        .route("path = '/large'", "pool = 'app'\nmax_body_bytes = 20")
        .route("path = '/small'", "pool = 'app'\nmax_body_bytes = 5");
    let proxy = start_with_h2c(config);
    let reported = |path: &str, args: &[&str]| {
        curl_both_versions(&proxy, path, args).map(|response| response.status)
    };
    assert_eq!(
        ["/denied", "/allowed", "/others"].map(|path| reported(path, &[])),
        [[403; 2], [200; 2], [403; 2]]
    );
    let chunked = ["-d", "0123456789abcde", "-H", "transfer-encoding: chunked"];
    assert_eq!(
        ["/large", "/small", "/"].map(|path| reported(path, &chunked)),
        [[200; 2], [413; 2], [413; 2]]
    );
    // Only over HTTP/1.1: a response that comes before the body ends its HTTP/2 stream (RFC 9113
    // §8.1), which curl 7.88 treats as an error.
    let sized = |path: &str| {
        let mut client = Client::connect(proxy.web());
        client.send(format!(
            "POST {path} HTTP/1.1\r\nhost: a\r\ncontent-length: 15\r\n\r\n0123456789abcde"
        ));
        client.response("POST").status
    };
    assert_eq!(["/large", "/small", "/"].map(sized), [200, 413, 413]);
}

#[test]
#[ignore = "needs curl"]
fn route_at_its_concurrency_limit_rejects_until_a_request_ends() {
    need!("curl");
    let origin = Origin::start("a");
    origin.set(|behaviour| behaviour.delay_head = Duration::from_secs(60));
    let route = "pool = 'app'\nmax_requests = 2";
    let proxy = start_with_h2c(Config::http().target(&origin).route("path = '/slow'", route));
    let mut held = [(); 2].map(|()| Client::connect(proxy.web()));
    for client in &mut held {
        client.send("GET /slow HTTP/1.1\r\nhost: a\r\n\r\n");
    }
    origin.wait_requests(2);
    for response in curl_both_versions(&proxy, "/slow", &[]) {
        assert_eq!(
            (response.status, response.header("x-evenkeel-reason")),
            (503, Some("route-full"))
        );
    }
    origin.reset_behaviour();
    // A FIN could be a half-close from a client that still awaits its response.
    held.into_iter().for_each(Client::reset);
    let is_served =
        || curl_both_versions(&proxy, "/slow", &[]).iter().all(|response| response.status == 200);
    wait_until("both places to be free", WAIT_TIMEOUT, is_served);
}

/// Users whose password is `secret`.
pub(crate) const USERS: &str =
    concat!(env!("CARGO_MANIFEST_DIR"), "/../crates/configuration/config/tests/golden/tls/users");

#[test]
fn a_password_that_is_verified_for_the_first_time_does_not_cancel_another_rejection() {
    let origin = Origin::start("a");
    let route =
        format!("pool = 'app'\nbasic_auth.users = '{USERS}'\nrewrite.host = '{{header:x-host}}'");
    let proxy = start_with_h2c(Config::http().target(&origin).route("path = '/staff'", route));
    let mut client = Client::connect(proxy.web());
    client.send("GET /staff HTTP/1.1\r\nhost: a\r\nauthorization: Basic YW5uYTpzZWNyZXQ=\r\n\r\n");
    assert_eq!(client.response("GET").header("x-evenkeel-reason"), Some("bad-host"));
    assert!(origin.journal().is_empty());
}

#[test]
fn a_rule_for_an_alias_of_content_length_leaves_the_framing_alone() {
    let origin = Origin::start("a");
    let proxy = start_with_h2c(
        Config::http().target(&origin).listener("headers.request.remove = 'content_length'"),
    );
    let mut client = Client::connect(proxy.web());
    client.send("POST / HTTP/1.1\r\nhost: a\r\ncontent-length: 2\r\n\r\nhi");
    assert_eq!(client.response("POST").status, 200);
    assert_eq!(origin.journal().last().unwrap().header("content-length"), Some("2"));
}

#[test]
#[ignore = "needs curl"]
fn basic_auth_checks_passwords_and_passes_the_user_to_targets() {
    need!("curl");
    let origin = Origin::start("a");
    let auth = format!(
        "pool = 'app'\nbasic_auth = {{ users = '{USERS}', realm = 'Staff', user_header = 'x-user' }}"
    );
    let proxy = start_with_h2c(Config::http().target(&origin).route("path = '/staff'", auth));
    let reported =
        |args: &[&str]| curl_both_versions(&proxy, "/staff", args).map(|response| response.status);
    for user in ["anna:secret", "otto:secret"] {
        // The second time, no hash is computed.
        for _ in 0..2 {
            assert_eq!(
                reported(&["-u", user, "-H", "x-user: root", "-H", "X_User: root"]),
                [200, 200]
            );
        }
        for seen in origin.journal().take() {
            assert_eq!(seen.header("x-user"), user.split(':').next());
            assert_eq!(seen.header("x_user"), None);
        }
    }
    for user in ["anna:Secret", "anna:", "eve:secret", ":"] {
        assert_eq!(reported(&["-u", user]), [401, 401], "{user}");
    }
    let twice =
        ["-H", "authorization: Basic YW5uYTpzZWNyZXQ=", "-H", "authorization: Basic ZXZlOngK"];
    for args in [&["-H", "authorization: Bearer x"][..], &["-H", "authorization: Basic !"]] {
        assert_eq!(reported(args), [401, 401], "{args:?}");
    }
    assert_eq!(reported(&twice), [400, 400], "a target might believe the other one");
    for response in curl_both_versions(&proxy, "/staff", &["-H", "x-user: root"]) {
        assert_eq!(
            (response.status, response.header("x-evenkeel-reason")),
            (401, Some("credentials-missing"))
        );
        assert_eq!(
            response.header("www-authenticate"),
            Some("Basic realm=\"Staff\", charset=\"UTF-8\"")
        );
    }
    assert!(origin.journal().take().is_empty(), "no target sees a request that is refused");
}

#[test]
#[ignore = "needs curl"]
fn no_spelling_of_a_path_gets_past_an_access_rule() {
    need!("curl");
    let origin = Origin::start("a");
    let rule = "pool = 'app'\ndeny = '127.0.0.1'";
    let proxy = start_with_h2c(Config::http().target(&origin).route("path = '/admin/**'", rule));
    let denied = "/admin /admin/ /admin/x /admin?x /admin?/../x //admin ///admin// /admin//x /./admin /././admin \
        /admin/. /admin/./x /admin/x/.. /x/../admin /x/y/../../admin /admin/../admin /x/.././admin /.//admin \
        /%61dmin /a%64min /ad%6din /ad%6Din /admi%6e/x /%61%64%6d%69%6e /%2e/admin /%2E/admin /x/%2e%2e/admin \
        /x/.%2e/admin /x/%2E./admin /x/%2e%2E/%61dmin";
    let ambiguous = "/../admin /%2e%2e/admin /x/../../admin /admin%2fx /admin%2Fx /%2fadmin /admin%5cx /%5Cadmin \
        /admin\\x /x\\..\\admin /admin; /admin;a=b/x /;/admin /admin%3bx /x/..;/admin /.;/admin /x/..%2fadmin \
        /x%2f..%2fadmin /x/..%5cadmin /%2561dmin /%252561dmin /admin%252fx /admin%00 /admin% /%u0061dmin /admin#x";
    for (spellings, status) in [(denied, 403), (ambiguous, 400), ("/administer /x/admin", 200)] {
        assert!(origin.journal().is_empty());
        for spelling in spellings.split(' ') {
            let responses = curl_both_versions(&proxy, "/", &["--request-target", spelling]);
            assert_eq!(responses.map(|response| response.status), [status; 2], "{spelling}");
        }
    }
}
