//! The scripts in the guide do what it says.

use std::fs;

use evenkeel_testkit::{Client, Config, Evenkeel, Origin, Response, ScriptedServer, TempDir};
use evenkeel_tests::common::manual::{code_blocks, repository_path};
use evenkeel_tests::common::process::start;

/// Saves each script under the name in its first line.
pub(super) fn write_scripts(folder: &TempDir) {
    let guide = fs::read_to_string(repository_path("docs/guides/scripts.md")).unwrap();
    for block in code_blocks(&guide).iter().filter(|block| block.language == "lua") {
        let name = block.text.lines().next().unwrap().strip_prefix("-- ").unwrap();
        folder.write(name, &block.text);
    }
}

/// Starts with one of the scripts on a route to the pool `app`. Its secret is `key`.
fn start_with(
    config: Config,
    file: &str,
    script_keys: &str,
    route_keys: &str,
) -> (Evenkeel, TempDir) {
    let folder = TempDir::new();
    write_scripts(&folder);
    folder.write("secret", "key\n");

    let table = format!(
        "[script.own]\nfile = '{{dir}}/{file}'\nsecret.file = '{{dir}}/secret'\n{script_keys}"
    );
    let config =
        config.route("path = '/**'", format!("pool = 'app'\nscripts = 'own'\n{route_keys}"));
    (start(config.append(folder.expand(&table))), folder)
}

fn send(proxy: &Evenkeel, line: &str, field: &str, body: &str) -> Response {
    let mut client = Client::connect(proxy.web());
    client.send(format!(
        "{line} HTTP/1.1\r\nhost: a\r\n{field}\r\ncontent-length: {}\r\n\r\n{body}",
        body.len()
    ));
    client.response("GET")
}

#[test]
fn each_tenant_has_its_pool() {
    let [app, acme] = ["app", "acme"].map(Origin::start);
    let config = Config::http().target(&app).add_pool("acme", [&acme], "").access_log();
    let (proxy, _folder) = start_with(config, "tenant.lua", "pools = 'acme'", "");

    assert_eq!(send(&proxy, "GET /", "x-tenant: acme", "").origin(), "acme");
    assert_eq!(send(&proxy, "GET /", "x-tenant: app", "").origin(), "app");
    evenkeel_testkit::wait_until("the field", evenkeel_testkit::WAIT_TIMEOUT, || {
        proxy.access_log().iter().any(|line| line["filter_tenant"] == "acme")
    });
}

/// The signatures are those of `openssl dgst -sha256 -hmac key`.
#[test]
fn signed_links_share_one_stored_response() {
    let app = Origin::start("app");
    app.set(|app| app.headers = vec![("cache-control".into(), "max-age=600".into())]);
    let cache =
        "cache = { ignore_query = ['expires', 'signature'], store_despite = ['credentials'] }";
    let (proxy, _folder) =
        start_with(Config::http().target(&app), "signed-url.lua", "path_variants = false", cache);

    for (url, status) in [
        (
            "/a?expires=9999999999&signature=feffb7b2c15ad0a8c4ef2b08058c498da98e0b73c6315a14d7c39e4ddfe35388",
            200,
        ),
        (
            "/a?expires=9999999998&signature=c4d0b49f529a7a1e222fd4c03a9fc8a8e49ca69d1bf9b373a36596f6ba2cf907",
            200,
        ),
        (
            "/a?expires=9999999998&signature=feffb7b2c15ad0a8c4ef2b08058c498da98e0b73c6315a14d7c39e4ddfe35388",
            403,
        ),
        (
            "/b?expires=9999999999&signature=feffb7b2c15ad0a8c4ef2b08058c498da98e0b73c6315a14d7c39e4ddfe35388",
            403,
        ),
        (
            "/a?expires=1&signature=09248e97d1121c4eb4e895931224db2d486f34ebdb2d3a1a09b0b7e7af69cf89",
            410,
        ),
        ("/a?expires=9999999999&signature=abc", 403),
        ("/a", 403),
    ] {
        assert_eq!(Client::connect(proxy.web()).get(url).status, status, "{url}");
    }
    let paths: Vec<_> = app.journal().entries().into_iter().map(|entry| entry.path).collect();
    assert_eq!(paths, ["/a"]);
}

#[test]
fn a_service_names_the_account_of_a_key() {
    let app = Origin::start("app");
    let accounts = ScriptedServer::start(|call| {
        let mut wire = call.into_reader();
        while let Ok(head) = wire.head() {
            let mut body = Vec::new();
            wire.body(head.request_framing().unwrap(), &mut |part| body.extend(part)).unwrap();
            let response = match &body[..] {
                br#"{"key":"good"}"# => {
                    "200 OK\r\ncontent-length: 18\r\n\r\n{\"account\":\"anna\"}"
                }
                br#"{"key":"bad"}"# => "404 Not Found\r\ncontent-length: 0\r\n\r\n",
                _ => "500 Error\r\ncontent-length: 0\r\n\r\n",
            };
            std::io::Write::write_all(wire.stream(), format!("HTTP/1.1 {response}").as_bytes())
                .unwrap();
        }
    });
    let config = Config::http().target(&app).add_pool("accounts", [&accounts], "");
    let (proxy, _folder) = start_with(config, "lookup.lua", "pools = 'accounts'", "");

    for (field, status) in
        [("a: b", 401), ("x-api-key: bad", 403), ("x-api-key: x", 503), ("x-api-key: good", 200)]
    {
        assert_eq!(
            send(&proxy, "GET /", &format!("x-account: root\r\n{field}"), "").status,
            status
        );
    }
    let [seen] = &app.journal().entries()[..] else { panic!("not one request") };
    assert_eq!((seen.header("x-account"), seen.header("x-api-key")), (Some("anna"), None));
}

#[test]
fn only_a_signed_webhook_passes() {
    let app = Origin::start("app");
    let (proxy, _folder) = start_with(Config::http().target(&app), "webhook.lua", "", "");

    let signed = "x-hub-signature-256: sha256=a777724d943eb48dc69bca8a4a6d57a04db3f9ec7e1de4e581e860265bdf3032";
    for (field, body, status) in
        [(signed, "{}", 200), (signed, "{ }", 401), (signed, "", 401), ("a: b", "{}", 401)]
    {
        assert_eq!(send(&proxy, "POST /", field, body).status, status, "{field} {body}");
    }
    assert_eq!(
        app.journal().entries().iter().map(|entry| entry.body_bytes).collect::<Vec<_>>(),
        [2]
    );
}

#[test]
fn a_page_gets_the_banner() {
    let page =
        "HTTP/1.1 200 OK\r\ncontent-type: text/html\r\ncontent-length: 15\r\n\r\n<body id=a>text";
    let app = ScriptedServer::responding_with(page);
    let metadata = r#"metadata = '{"notice": "100%"}'"#;
    let (proxy, _folder) = start_with(Config::http().target(&app), "banner.lua", metadata, "");

    assert_eq!(Client::connect(proxy.web()).get("/").text(), "<body id=a><p>100%</p>text");
}
