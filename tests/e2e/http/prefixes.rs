//! Applications under a prefix or another host: `rewrite_response`.

use evenkeel_testkit::{
    Client, Config, Evenkeel, Nginx, Origin, Response, TempDir, need, reserve_port,
};

use crate::process::helpers::run_cli;
use crate::support::start;

const SHOP: &str = "pool = 'app'\nrewrite = { strip_prefix = '/shop', host = 'app.internal' }";

fn application() -> Origin {
    let origin = Origin::start("a");
    origin.set(|behaviour| {
        behaviour.status = 302;
        behaviour.headers = vec![
            ("Location".into(), "http://app.internal:8080/login".into()),
            ("Set-Cookie".into(), "id=1; Path=/; Domain=app.internal; HttpOnly".into()),
        ];
    });
    origin
}

fn get(proxy: &Evenkeel, path: &str) -> Response {
    let mut client = Client::connect(proxy.web());
    client.send(format!(
        "GET {path} HTTP/1.1\r\nhost: www.example:81\r\nx-forwarded-prefix: /outer/\r\n\r\n"
    ));
    client.response("GET")
}

fn cookies(response: &Response) -> Vec<&str> {
    let fields =
        response.headers.iter().filter(|(name, _)| name.eq_ignore_ascii_case("set-cookie"));
    fields.map(|(_, value)| value.as_str()).collect()
}

fn announced_prefix(origin: &Origin) -> Option<String> {
    origin.journal().last()?.header("x-forwarded-prefix").map(str::to_owned)
}

#[test]
fn redirects_and_cookies_stay_under_the_prefix() {
    let origin = application();
    let proxy = start(
        Config::http()
            .target(&origin)
            .pool("affinity = { by = 'cookie', cookie = 'own' }")
            .route("path = '/shop/**'", format!("{SHOP}\nrewrite_response = true"))
            .route("path = '/shop/unmapped'", SHOP)
            .route(
                "path = '/shop/moved'",
                "redirect.to = '/new'\nrewrite.strip_prefix = '/shop'\nrewrite_response = true",
            ),
    );
    let response = get(&proxy, "/shop/cart");
    assert_eq!(response.header("location"), Some("http://www.example:81/shop/login"));
    let [theirs, ours] = cookies(&response)[..] else { panic!("{response:?}") };
    assert_eq!(theirs, "id=1; Path=/shop; HttpOnly");
    assert!(ours.starts_with("own=") && !ours.contains("/shop"), "{ours}");
    assert_eq!(announced_prefix(&origin).as_deref(), Some("/shop"), "the client is not trusted");

    let response = get(&proxy, "/shop/unmapped");
    assert_eq!(response.header("location"), Some("http://app.internal:8080/login"));
    assert_eq!(announced_prefix(&origin), None);
    assert_eq!(get(&proxy, "/shop/moved").header("location"), Some("/new"));
}

#[test]
fn the_prefix_follows_that_of_a_trusted_proxy_unless_a_rule_sets_it() {
    let origin = application();
    let mapped = format!("{SHOP}\nrewrite_response = true");
    let proxy = start(
        Config::http()
            .target(&origin)
            .listener("http.trust_forwarded = true")
            .route("path = '/shop/**'", &mapped)
            .route("path = '/other'", &mapped)
            .route(
                "path = '/shop/rule'",
                format!("{mapped}\nheaders.request.set.x-forwarded-prefix = '/own'"),
            ),
    );
    for (path, expected) in
        [("/shop/a", "/outer/shop"), ("/other", "/outer/"), ("/shop/rule", "/own")]
    {
        get(&proxy, path);
        assert_eq!(announced_prefix(&origin).as_deref(), Some(expected), "{path}");
    }
}

#[test]
fn explain_names_the_mapping_among_the_policies() {
    let dir = TempDir::new();
    let config = Config::http()
        .target("192.0.2.1:80")
        .route("path = '/shop/**'", format!("{SHOP}\nrewrite_response = true"));
    let file = dir.write("evenkeel.toml", &config.to_string());
    let page = run_cli(&["explain", file.to_str().unwrap(), "GET", "http://www.example/shop/a"])
        .expect_success();
    let line = page.lines().find_map(|line| line.strip_prefix("policies")).map(str::trim);
    let expected =
        "rewrite_response: redirects and cookies for app.internal/ are mapped to www.example/shop/";
    assert_eq!(line, Some(expected), "{page}");
}

/// `rewrite` has these further keys.
fn under_api(target: impl std::fmt::Display, rewrite: &str) -> Config {
    let keys = format!(
        "pool = 'app'\nrewrite = {{ strip_prefix = '/api', {rewrite} }}\nrewrite_response = true"
    );
    Config::http()
        .target(target)
        .listener("http.trust_forwarded = true")
        .route("path = '/api/**'", keys)
}

/// A request of a client that uses HTTPS.
fn request(proxy: &Evenkeel, line: &str, fields: &str) -> Response {
    let mut client = Client::connect(proxy.web());
    client.send(format!(
        "{line} HTTP/1.1\r\nhost: www.test\r\nx-forwarded-proto: https\r\n{fields}\r\n"
    ));
    client.response("GET")
}

#[test]
fn every_way_in_which_a_target_names_itself_is_mapped() {
    let origin = Origin::start("a");
    let port = origin.to_string().rsplit(':').next().unwrap().to_owned();
    let proxy = start(under_api(&origin, "add_prefix = '/api/v2'"));
    for (name, sent, expected) in [
        ("location", "/api/v2/login", "/api/login"),
        ("location", "/api/login", "/api/login"),
        ("location", "/api/api/v2/login", "/api/login"),
        ("location", "http://www.test/api/v2/a", "https://www.test/api/a"),
        ("location", "http://www.test:PORT/api/v2/a", "https://www.test/api/a"),
        ("location", "http://127.0.0.1:PORT/api/v2/a", "https://www.test/api/a"),
        ("location", "http://localhost:PORT/api/v2/a", "https://www.test/api/a"),
        ("location", "http://0.0.0.0:PORT/api/v2/a", "https://www.test/api/a"),
        ("location", "http://www.test:1/api/v2/docs/", "https://www.test/api/docs/"),
        ("location", "http://www.test:1/other", "http://www.test:1/other"),
        ("location", "http://localhost:1/callback", "http://localhost:1/callback"),
        ("set-cookie", "a=1; Path=/api/v2", "a=1; Path=/api"),
        (
            "link",
            r#"</api/v2/a?b,c>; title="\"</api/v2>", <http://www.test/api/v2/d>, <//cdn.test/e>"#,
            r#"</api/a?b,c>; title="\"</api/v2>", <https://www.test/api/d>, <//cdn.test/e>"#,
        ),
    ] {
        origin.set(|origin| origin.headers = vec![(name.into(), sent.replace("PORT", &port))]);
        assert_eq!(request(&proxy, "GET /api/docs", "").header(name), Some(expected), "{sent}");
    }
}

#[test]
fn the_bare_prefix_gets_its_slash() {
    let origin = Origin::start("a");
    let proxy = start(under_api(&origin, ""));
    let response = request(&proxy, "GET /api?a=1", "");
    assert_eq!((response.status, response.header("location")), (308, Some("/api/?a=1")));
    assert_eq!(["GET /api/", "POST /api"].map(|line| request(&proxy, line, "").status), [200; 2]);
}

#[test]
fn webdav_headers_are_mapped_to_the_target() {
    let origin = Origin::start("a");
    let proxy = start(under_api(&origin, "add_prefix = '/dav', host = 'inner'"));
    request(
        &proxy,
        "MOVE /api/a",
        "destination: https://www.test/api/b\r\nif: </api/b> (<urn:uuid:1>)\r\n",
    );
    let got = origin.journal().last().unwrap();
    assert_eq!(got.header("destination"), Some("http://inner/dav/b"));
    assert_eq!(got.header("if"), Some("</dav/b> (<urn:uuid:1>)"));
}

#[test]
#[ignore = "needs nginx"]
fn a_stock_nginx_redirects_under_the_prefix() {
    need!("nginx");
    let port = reserve_port();
    let nginx =
        Nginx::start(&format!("access_log off; server {{ listen {port}; root .; }}"), port.addr());
    std::fs::create_dir(nginx.dir().join("docs")).unwrap();
    let proxy = start(under_api(&port, ""));
    assert_eq!(
        request(&proxy, "GET /api/docs", "").header("location"),
        Some("https://www.test/api/docs/")
    );
}

#[test]
fn a_part_of_the_path_keeps_its_meaning_in_a_query() {
    let origin = Origin::start("a");
    let config = Config::http()
        .target(&origin)
        .route("path = '~/search/(.*)'", "pool = 'app'\nrewrite.query.set.q = '$1'")
        .route("path = '~/old/(.*)'", "redirect.to = '/s?q=$1'")
        .route("path = '~/whole/(.*)'", "redirect.to = '/s?$1'");
    let proxy = start(config);

    get(&proxy, "/search/caf%C3%A9&c++");
    let target = origin.journal().last().unwrap().path.clone();
    assert!(target.ends_with("?q=caf%C3%A9%26c%2B%2B"), "{target}");
    let redirect = get(&proxy, "/old/caf%C3%A9&c++");
    assert_eq!(redirect.header("location"), Some("/s?q=caf%C3%A9%26c%2B%2B"));
    assert_eq!(get(&proxy, "/whole/a=1&b=2").header("location"), Some("/s?a=1&b=2"));
}
