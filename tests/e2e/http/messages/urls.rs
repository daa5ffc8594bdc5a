//! Unusual URLs are rejected only where they could bypass a rule.

use evenkeel_testkit::{Client, Config, Evenkeel, Origin, WAIT_TIMEOUT, command, need, wait_until};

use crate::support::start;

const AS_RECEIVED: &str = "http.path = 'as-received'";

/// The URL that the target gets, or the reason why it gets none.
fn forwarded(proxy: &Evenkeel, origin: &Origin, url: &str) -> String {
    match Client::connect(proxy.web()).get(url).status_and_reason() {
        (200, _) => origin.journal().last().unwrap().path,
        (_, reason) => reason.to_owned(),
    }
}

#[test]
fn characters_that_clients_leave_unescaped_are_accepted() {
    let origin = Origin::start("a");
    let config =
        Config::http().target(&origin).route("path = '/%C3%A4/**'", "pool = 'app'\nallow = []");
    let proxy = start(config);
    for (url, expected) in [
        ("/find?city=Zürich", "/find?city=Zürich"),
        ("/Zürich", "/Zürich"),
        ("/users/CORP\\anna", "/users/CORP\\anna"),
        ("/ä/x", "address-denied"),
        ("/ä\\x", "bad-target"),
        ("/x\\..\\ä/x", "bad-target"),
    ] {
        assert_eq!(forwarded(&proxy, &origin, url), expected);
    }
}

#[test]
fn a_path_keeps_its_spelling_unless_that_could_bypass_a_rule() {
    let origin = Origin::start("a");
    let open = Config::http().target(&origin);
    let proxy = start(&open);
    for url in ["/a/./b", "/a/../b", "/caf%c3%a9", "/%7Eanna/photo%2Ejpg"] {
        assert_eq!(forwarded(&proxy, &origin, url), url);
    }
    for url in ["/../a", "/a%00"] {
        assert_eq!(forwarded(&proxy, &origin, url), "bad-target");
    }

    let guarded = open.route("path = '/**'", "pool = 'app'\nallow = []");
    proxy.reload(guarded.route("path = '/public/**'", "pool = 'app'"));
    for (url, expected) in [
        ("/public/%7Eanna", "/public/%7Eanna"),
        ("/%70ublic/a", "/public/a"),
        ("/private/../public/a", "/public/a"),
        ("/public/../private", "address-denied"),
    ] {
        assert_eq!(forwarded(&proxy, &origin, url), expected);
    }
}

#[test]
#[ignore = "needs curl"]
fn utf8_in_a_query_passes_over_http2() {
    need!("curl");
    let origin = Origin::start("a");
    let back = start(Config::http().target(&origin).listener("http.h2c = true"));
    let url = format!("http://{}/?city=Zürich", back.web());
    assert!(
        command("curl")
            .args(["-sf", "--http2-prior-knowledge", &url])
            .output()
            .unwrap()
            .status
            .success()
    );
    let front = start(Config::http().target(back.web()).pool("protocol = 'http2'"));
    assert_eq!(forwarded(&front, &origin, "/?city=Zürich"), "/?city=Z%C3%BCrich");
}

#[test]
fn without_a_rule_for_paths_any_path_is_forwarded_as_received() {
    let origin = Origin::start("a");
    let plain = Config::http().target(&origin).listener(AS_RECEIVED);
    let routed = plain
        .clone()
        .route("path = '/**'", "pool = 'app'\nrewrite.host = 's3'")
        .route("host = 'other', path = '/admin'", "respond.status = 403");
    for proxy in [plain, routed].map(start) {
        for path in [
            "/b/./a.txt",
            "/b/d/../e",
            "/../e",
            "/b/a%2F..%2Fe",
            "/b/..;/e",
            "/100%",
            "/b/ü\\%7e",
            "/a%252F..%252F..",
        ] {
            assert_eq!(forwarded(&proxy, &origin, path), path);
        }
    }
}

#[test]
fn dot_segments_pass_unless_one_reading_bypasses_a_rule() {
    let origin = Origin::start("a");
    let config = Config::http()
        .target(&origin)
        .listener(AS_RECEIVED)
        .route("path = '/admin/**'", "pool = 'app'\nallow = []")
        .route("path = '/asked/**'", "pool = 'app'\nforward_auth.pool = 'app'")
        .route("path = '/moved/**'", "pool = 'app'\nrewrite.add_prefix = '/v2'");
    let proxy = start(config);
    assert_eq!(forwarded(&proxy, &origin, "/bucket/d/../e%20f"), "/bucket/d/../e%20f");
    for path in [
        "/x/../admin",
        "/./admin",
        "/admin/../x",
        "/%61dmin/../x",
        "/x//../admin",
        "/x/..%2Fadmin",
        "/x/..;/admin",
        "/../admin",
        "/x/../admin/%2e%2e/y",
        "/./admin/../x",
        "/%61dmin/%",
        "/admin%00",
        "/asked/a/../b",
        "/moved/a/../b",
    ] {
        let result = forwarded(&proxy, &origin, path);
        assert!(["bad-target", "address-denied"].contains(&&*result), "{path}: {result}");
    }
}

#[test]
fn bad_target_says_what_was_wrong_and_a_401_has_its_phrase() {
    let proxy = start(Config::http().access_log().route("path = '/admin'", "respond.status = 401"));
    for (url, detail) in [
        (&b"/100%"[..], "write it as %25"),
        (b"/a%00", "has %00"),
        (b"/..%2Fa", "above the root"),
        (b"/a#b", "has a #"),
        (b"/?a=\xfc", "not UTF-8"),
        (b"a/b", "begins with /"),
        (b"/admin;a", "bypass a rule"),
    ] {
        let mut client = Client::connect(proxy.web());
        client.send([b"GET ", url, b" HTTP/1.1\r\nhost: a\r\n\r\n"].concat());
        let body: serde_json::Value = serde_json::from_slice(&client.response("GET").body).unwrap();
        let said = &body["error"]["detail"];
        assert!(said.as_str().is_some_and(|said| said.contains(detail)), "{body}");
        wait_until(detail, WAIT_TIMEOUT, || {
            proxy.access_log().iter().any(|line| line["detail"] == *said)
        });
    }
    let mut client = Client::connect(proxy.web());
    client.send("GET /admin HTTP/1.0\r\n\r\n");
    assert!(client.read_to_end().0.starts_with(b"HTTP/1.1 401 Unauthorized\r\n"));
}
