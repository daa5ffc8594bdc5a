//! Applications under a prefix or another host: `rewrite_response`.

use evenkeel_testkit::{Client, Config, Evenkeel, Origin, Response, TempDir};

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
