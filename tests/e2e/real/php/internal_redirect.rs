//! `X-Accel-Redirect`.

use evenkeel_testkit::{
    AfterScript, Config, Origin, ResponseStyle, WAIT_TIMEOUT, need, wait_until,
};

use super::*;

pub(super) const DOWNLOAD: &str =
    "<?php header('X-Accel-Redirect: ' . $_GET['to']); header('Content-Type: a/b');
    header('Content-Disposition: attachment'); setcookie('c', '1'); echo 'own';";

fn downloads(php: &PhpFpm) -> Evenkeel {
    php.write("get.php", DOWNLOAD);
    php.write("../store/private/ä b.bin", "0123456789");
    php.serve(
        "accel_redirect = true\nroute = [\n\
         { when.path = '/private/**', internal = true, files.root = '{dir}/store' },\n\
         { when.path = '/staff/**', internal = true, files.root = '{dir}/store', allow = ['192.0.2.1'] }]",
    )
}

#[test]
#[ignore = "needs php-fpm"]
fn a_target_names_a_file_that_is_served_with_ranges() {
    need!("php-fpm");
    let php = PhpFpm::start();
    let proxy = downloads(&php);
    let url = "/get.php?to=/private/%C3%A4+b.bin";

    let part = get_with(&proxy, url, "Range: bytes=2-4\r\n");
    assert_eq!((part.status, &*part.text()), (206, "234"));
    let fields = ["content-type", "content-disposition", "set-cookie", "x-accel-redirect"]
        .map(|name| part.header(name));
    assert_eq!(fields, [Some("a/b"), Some("attachment"), Some("c=1"), None]);

    let mut client = send(&proxy, &format!("POST {url}"), "Content-Length: 1\r\n", b"x");
    assert_eq!(client.response("POST").text(), "0123456789");

    php.write("../store/private/large", vec![0; 30_000_000]);
    let unread = send(&proxy, "GET /get.php?to=/private/large", "", b"");
    wait_until("the download to begin", WAIT_TIMEOUT, || unread.is_readable());
    assert_eq!(get(&proxy, "/").status, 200);
}

#[test]
#[ignore = "needs php-fpm"]
fn only_a_target_reaches_an_internal_route_and_only_that() {
    need!("php-fpm");
    let php = PhpFpm::start();
    let proxy = downloads(&php);

    for prefix in ["/private", "//private", "/%70rivate", "/x/../private"] {
        let response = get_with(
            &proxy,
            &format!("{prefix}/%C3%A4%20b.bin"),
            "X-Accel-Redirect: /private/\r\n",
        );
        assert!(matches!(response.status, 400 | 404), "{prefix}");
    }
    for to in [
        "/admin.php",
        "/private/../admin.php",
        "/private/anna/../bert/a",
        "/private/anna%252F%252e.%252Fbert/a",
        "http://a.test/private/a",
        "@named",
    ] {
        assert_eq!(
            get(&proxy, &format!("/get.php?to={to}")).status_and_reason(),
            (502, "bad-internal-redirect"),
            "{to}"
        );
    }
    assert_eq!(get(&proxy, "/get.php?to=/staff/a").status, 403);

    let missing = get(&proxy, "/get.php?to=/private/missing");
    assert_eq!((missing.status, missing.header("content-disposition")), (404, None));
}

#[test]
#[ignore = "needs php-fpm"]
fn a_target_names_any_file_outside_of_its_own_code() {
    need!("php-fpm");
    let php = PhpFpm::start();
    let proxy = downloads(&php);

    // What the application writes in the header, and the file that nginx sends for it.
    for (written, name) in [
        (".gitignore", ".gitignore"),
        (".git/config", ".git/config"),
        ("homework.php", "homework.php"),
        ("100%.txt", "100%.txt"),
        ("a%20b%3F.txt", "a b?.txt"),
        ("a+b#1{2}|\".txt", "a+b#1{2}|\".txt"),
        ("c.txt?version=2", "c.txt"),
        ("d%2Fe.txt", "d/e.txt"),
    ] {
        php.write(&format!("../store/private/{name}"), format!("<?php {name}"));
        let query: String = written
            .bytes()
            .flat_map(|byte| format!("%{byte:02X}").into_bytes())
            .map(char::from)
            .collect();

        let response = get(&proxy, &format!("/get.php?to=/private/{query}"));
        assert_eq!(response.text(), format!("<?php {name}"), "{written}");
    }

    php.write(".env", "SOURCE");
    let own = php.serve(
        "accel_redirect = true\n\
         route = [{ when.path = '/own/**', internal = true, rewrite.strip_prefix = '/own', files.root = '{dir}/www' }]",
    );
    for name in [".env", "admin.php"] {
        assert_eq!(get(&own, &format!("/get.php?to=/own/{name}")).status, 404, "{name}");
    }
}

#[test]
#[ignore = "needs php-fpm"]
fn the_client_gets_exactly_the_file_that_was_named() {
    need!("php-fpm");
    let php = PhpFpm::start();
    let proxy = downloads(&php);
    php.write("../store/private/a.pdf", "named");
    php.write("../store/private/a.pdf.gz", "of another user");
    php.write(
        "symfony.php",
        "<?php header('X-Accel-Redirect: %2Fprivate%2Fa.pdf'); header('Content-Type:');",
    );

    let response = get_with(&proxy, "/symfony.php", "Accept-Encoding: gzip\r\n");
    assert_eq!(response.text(), "named");
    assert_eq!(response.header("content-type"), Some("application/pdf"));
}

#[test]
fn an_internal_pool_gets_encoded_slashes_and_cannot_redirect_again() {
    let redirecting = |origin: &Origin, to: &str| {
        let response =
            format!("HTTP/1.1 200 OK\r\nx-accel-redirect: {to}\r\ncontent-length: 0\r\n\r\n");
        origin.set(|own| {
            own.response_style = ResponseStyle::Script(response.into(), AfterScript::Close);
        });
    };
    let [app, store] = ["app", "store"].map(Origin::start);
    let proxy = crate::support::start(
        Config::http()
            .target(&app)
            .route("path = '/store/**'", "internal = true\npool = 'store'")
            .route("path = '/'", "accel_redirect = true\npool = 'app'")
            .append(format!("[pool.store]\ntargets = ['{store}']")),
    );

    redirecting(&app, "/store/a%2Fb");
    assert_eq!(get(&proxy, "/").origin(), "store");
    assert_eq!(store.journal().last().unwrap().path, "/store/a%2Fb");

    redirecting(&store, "/store/c");
    assert_eq!(get(&proxy, "/").status_and_reason(), (502, "bad-internal-redirect"));
}
