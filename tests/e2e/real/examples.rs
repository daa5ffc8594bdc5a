//! The examples for HTTP do what they say, over HTTP/1.1 and HTTP/2. Only what lies outside of the
//! balancer is replaced.

mod services;

use std::collections::BTreeMap;
use std::fs;

use evenkeel_admin_api::TargetState;
use evenkeel_testkit::{
    AfterScript, Client, Evenkeel, Origin, ResponseStyle, WAIT_TIMEOUT, need, wait_until,
};

use crate::real::http::filters::{CurlResponse, curl_both_versions};
use crate::support::start;

/// An example that runs, with an origin for each address in it, which has that address as its name.
struct Example {
    proxy: Evenkeel,
    origins: BTreeMap<String, Origin>,
}

impl Example {
    fn start(name: &str, replaced: &[(&str, &str)]) -> Self {
        let mut text =
            fs::read_to_string(format!("{}/../examples/{name}.toml", env!("CARGO_MANIFEST_DIR")))
                .unwrap();
        for (old, new) in replaced {
            assert!(text.contains(old), "{old}");
            text = text.replace(old, new);
        }
        let mut origins = BTreeMap::new();
        let local = |part: &str| match part
            .rsplit_once(':')
            .filter(|(_, port)| port.parse::<u16>().is_ok())
        {
            Some(("", _)) => "127.0.0.1:0".to_owned(),
            Some((host, _)) => {
                let address = part.trim_start_matches("http://");
                let origin =
                    origins.entry(address.to_owned()).or_insert_with(|| Origin::start(address));
                if host.starts_with("http://") {
                    format!("http://{origin}")
                } else {
                    origin.to_string()
                }
            }
            None => part.to_owned(),
        };
        let text = text.split('"').map(local).collect::<Vec<_>>().join("\"");
        let text = text.replace("protocol = \"http\"", "protocol = 'http'\nhttp.h2c = true");
        Self { proxy: start(text + "\n[workers]\ncount = 2"), origins }
    }

    fn request(&self, path: &str, header: &str) -> [CurlResponse; 2] {
        curl_both_versions(&self.proxy, path, &["-H", header])
    }

    /// Asserts that both responses have this header.
    #[track_caller]
    fn assert_header(&self, path: &str, sent: &str, name: &str, value: Option<&str>) {
        assert_eq!(
            self.request(path, sent).each_ref().map(|response| response.header(name)),
            [value; 2],
            "{path} {sent}"
        );
    }

    fn statuses(&self, path: &str) -> [u16; 2] {
        self.request(path, ANY).map(|response| response.status)
    }
}

const ANY: &str = "accept: */*";
const FIRST: &str = "10.0.0.1:8080";

#[test]
#[ignore = "needs curl"]
fn routes_canary_and_rewriting_examples_work() {
    need!("curl");
    let routes = Example::start("routes", &[]);
    assert_eq!(routes.statuses("/x/../%69nternal/a"), [403; 2]);
    routes.assert_header(
        "/",
        "host: www.old-name.example",
        "location",
        Some("https://example.com/"),
    );
    let api = "host: api.example.com";
    routes.assert_header("/v1/a?canary=1", api, "x-origin", Some("10.0.1.9:8080"));
    assert_eq!(routes.request("/v1/a.bak", api).map(|response| response.status), [404; 2]);
    Example::start("canary", &[]).assert_header(
        "/",
        "cookie: version=canary",
        "x-origin",
        Some("10.0.0.9:8080"),
    );
    let rewriting = Example::start("rewriting", &[]);
    rewriting.request("/u/7", ANY);
    assert!(
        rewriting
            .origins
            .values()
            .all(|origin| origin.journal().last().unwrap().path == "/app/users/7")
    );
    rewriting.request("/v1/a?debug=1&b=2", ANY);
    assert!(
        rewriting.origins.values().all(|origin| origin.journal().last().unwrap().path == "/a?b=2")
    );
}

#[test]
#[ignore = "needs curl"]
fn browser_and_compression_examples_work() {
    need!("curl");
    let browsers = Example::start("browsers", &[]);
    let site = "origin: https://a.example.org";
    browsers.assert_header(
        "/api/x",
        site,
        "access-control-allow-origin",
        Some("https://a.example.org"),
    );
    browsers.assert_header("/api/x", site, "x-frame-options", Some("SAMEORIGIN"));
    browsers.assert_header("/", site, "access-control-allow-origin", None);
    let compression = Example::start("compression", &[]);
    let page = format!(
        "HTTP/1.0 200 OK\r\ncontent-type: text/csv\r\ncontent-length: 2000\r\n\r\n{:2000}",
        ""
    );
    compression.origins[FIRST].set(|origin| {
        origin.response_style = ResponseStyle::Script(page.into(), AfterScript::Close);
    });
    for (path, coding) in [("/", Some("br")), ("/account", None), ("/devices", Some("gzip"))] {
        compression.assert_header(path, "accept-encoding: gzip, br", "content-encoding", coding);
    }
}

#[test]
#[ignore = "needs curl"]
fn rate_limit_login_filter_and_token_examples_work() {
    need!("curl");
    let limits = Example::start("rate-limits", &[]);
    assert_eq!(limits.statuses("/admin"), [403; 2]);
    let logins = || {
        curl_both_versions(&limits.proxy, "/login", &["-X", "POST"]).map(|response| response.status)
    };
    assert_eq!(logins(), [200; 2]);
    wait_until("a guesser to be refused", WAIT_TIMEOUT, || logins() == [429; 2]);
    for (name, service) in [("forward-auth", "10.0.0.9:4180"), ("filter", "127.0.0.1:9000")] {
        let example = Example::start(name, &[]);
        for status in [200, 401] {
            example.origins[service].set(|origin| origin.status = status);
            let status = if name == "forward-auth" && status == 401 { 302 } else { status };
            // On a busy machine, the service may miss its deadline.
            wait_until(name, WAIT_TIMEOUT, || example.statuses("/orders") == [status; 2]);
        }
    }
    let keys = concat!(env!("CARGO_MANIFEST_DIR"), "/../crates/protocols/auth/tests/jwt/jwks.json");
    let tokens = Example::start(
        "tokens",
        &[("tls.certificates", "#"), ("https://id.example.com/.well-known/jwks.json", keys)],
    );
    assert_eq!((tokens.statuses("/"), tokens.statuses("/public")), ([401; 2], [200; 2]));
}

#[test]
#[ignore = "needs curl"]
fn sticky_clients_example_works() {
    need!("curl");
    let example = Example::start("sticky-clients", &[]);
    for first in example.request("/", ANY) {
        let cookie = first.header("set-cookie").unwrap().split(';').next().unwrap();
        example.assert_header(
            "/",
            &format!("cookie: a=b; {cookie}"),
            "x-origin",
            first.header("x-origin"),
        );
    }
    let [first, _] = example.request("/api", "x-tenant: tea");
    example.assert_header(
        "/api",
        "x-tenant: tea",
        "x-origin",
        Some(first.header("x-origin").unwrap()),
    );
}

#[test]
#[ignore = "needs curl"]
fn overloaded_servers_example_works() {
    need!("curl");
    let example = Example::start("overloaded-servers", &[]);
    example.origins[FIRST].set(|origin| origin.status = 503);
    for _ in 0..2 {
        // One of each pair needs a retry; the request between them changes which.
        assert_eq!(example.statuses("/"), [200; 2]);
        Client::connect(example.proxy.web()).get("/");
    }
    example.origins.values().for_each(|origin| origin.set(|origin| origin.status = 500));
    wait_until("both breakers to open", WAIT_TIMEOUT, || {
        let mut client = Client::connect(example.proxy.web());
        (0..20).for_each(|_| drop(client.get("/")));
        example
            .request("/", ANY)
            .iter()
            .all(|response| response.header("x-evenkeel-reason") == Some("breaker-open"))
    });
}

#[test]
#[ignore = "needs curl"]
fn limits_and_queue_example_works() {
    need!("curl");
    let example = Example::start("limits-and-queue", &[("[listener.web.http]\n", "http.")]);
    example.origins[FIRST].set(|origin| origin.status = 503);
    wait_until("a request to be repeated", WAIT_TIMEOUT, || {
        assert_eq!(example.statuses("/"), [200; 2]);
        !example.origins[FIRST].journal().is_empty()
    });
}

#[test]
#[ignore = "needs curl"]
fn health_checks_example_works() {
    need!("curl");
    let example = Example::start("health-checks", &[("fall = 3", "fall = 1")]);
    let failing = [FIRST, "10.0.0.2:8080"].map(|name| &example.origins[name]);
    failing.iter().for_each(|origin| origin.set(|origin| origin.health = 500));
    let states =
        || example.proxy.admin.targets("app").iter().map(|target| target.state).collect::<Vec<_>>();
    wait_until("one to be left", WAIT_TIMEOUT, || {
        states() == [TargetState::Down, TargetState::Down, TargetState::Up]
    });
    (0..3).for_each(|_| assert_eq!(example.statuses("/"), [200; 2]));
    assert!(example.origins.values().all(|origin| origin.journal().len() == 2));
}

#[test]
#[ignore = "needs curl"]
fn discovery_and_tracing_examples_work() {
    need!("curl");
    let nowhere = "'{dir}'\nresolver.nameservers = ['127.0.0.1:9']";
    let example = Example::start("discovery", &[("\"/var/lib/evenkeel\"", nowhere)]);
    let found = Origin::start("found");
    fs::write(example.proxy.dir().join("api-targets.toml"), format!("targets = ['{found}']"))
        .unwrap();
    wait_until("the file to be read, although DNS fails", WAIT_TIMEOUT, || {
        example.statuses("/api") == [200; 2]
    });

    let example =
        Example::start("tracing", &[("http = { request_id = true }", "http.request_id = true")]);
    example.assert_header("/", "x-request-id: mine", "x-request-id", Some("mine"));
    for target in ["127.0.0.1:8081", "127.0.0.1:8082"] {
        assert!(example.origins[target].journal().last().unwrap().header("traceparent").is_some());
    }
}

#[test]
#[ignore = "needs curl"]
fn mirror_example_works() {
    need!("curl");
    let example = Example::start("mirror", &[]);
    let next = &example.origins["10.0.0.9:8080"];
    next.set(|origin| origin.status = 500);
    assert_eq!(example.statuses("/"), [200; 2]);
    wait_until("both copies", WAIT_TIMEOUT, || next.journal().len() == 2);
}

#[test]
#[ignore = "needs curl"]
fn slow_servers_example_works() {
    need!("curl");
    let example = Example::start("slow-servers", &[]);
    assert_eq!(example.statuses("/"), [200; 2]);
    assert!(example.proxy.admin.metric("evenkeel_pool_limit", &[]) > 0.0);
    wait_until("the usual time to be known", 3 * WAIT_TIMEOUT, || {
        let mut client = Client::connect(example.proxy.web());
        (0..100).for_each(|_| drop(client.get("/")));
        example.proxy.admin.metric("evenkeel_pool_hedge_after_seconds", &[]) > 0.0
    });
}

#[test]
#[ignore = "needs curl"]
fn basic_auth_example_works() {
    need!("curl");
    let users = format!("'{}'", crate::real::http::access_control::USERS);
    let example = Example::start("basic-auth", &[("tls.certificates", "#"), ("\"users\"", &users)]);
    assert_eq!(example.statuses("/staff/a"), [401; 2]);
    for (user, status) in [("anna:guess", 401), ("anna:secret", 200)] {
        assert_eq!(
            curl_both_versions(&example.proxy, "/staff/a", &["-u", user])
                .map(|response| response.status),
            [status; 2]
        );
    }
    let seen = example.origins[FIRST].journal().take();
    let reported: Vec<_> =
        seen.iter().map(|seen| (seen.header("x-user"), seen.header("authorization"))).collect();
    assert_eq!(reported, [(Some("anna"), None); 2]);
    assert_eq!(example.statuses("/"), [200; 2]);
}

#[test]
#[ignore = "needs curl"]
fn access_log_example_works() {
    need!("curl");
    for (format, end) in [("common", ""), ("combined", r#" "http://a.test/" "tea""#)] {
        let example = Example::start("access-log", &[("combined", format)]);
        curl_both_versions(&example.proxy, "/a?b", &["-e", "http://a.test/", "-A", "tea"]);
        let log = || fs::read_to_string(example.proxy.dir().join("access.log")).unwrap_or_default();
        wait_until("two lines", WAIT_TIMEOUT, || log().matches('\n').count() == 2);
        let log = log();
        for version in ["1.1", "2.0"] {
            let request = format!(" +0000] \"GET /a?b HTTP/{version}\" 200 ");
            let (before, after) =
                log.lines().find_map(|line| line.split_once(&request)).expect(&log);
            assert!(before.starts_with("127.0.0.1 - - ["), "{log}");
            assert!(
                after.strip_suffix(end).is_some_and(|size| size.parse::<u32>().is_ok()),
                "{log}"
            );
        }
    }
}
