//! What a reload does to each key.

use evenkeel_testkit::{WAIT_TIMEOUT, need, wait_until};

use super::*;

/// Whether the key has its effect.
type Effect = fn(&Evenkeel) -> bool;

fn rejects_upload(proxy: &Evenkeel, status: u16, reason: &str) -> bool {
    put_chunked(proxy, &pattern(400_000)).status_and_reason() == (status, reason)
}

#[test]
#[ignore = "needs php-fpm"]
fn a_reload_applies_every_key() {
    need!("php-fpm");
    let php = PhpFpm::start();
    php.write("get.php", internal_redirect::DOWNLOAD);
    php.write("large.php", "<?php echo str_repeat('x', 30000000);");
    php.write("../elsewhere/index.php", "elsewhere");
    let proxy = php.serve("");

    let keys: [(&str, &str, Effect); 11] = [
        ("listener.NAME.route.files.scripts", "files.scripts = '/index.php'", |proxy| {
            printed(&get(proxy, "/admin.php"))["SCRIPT_NAME"] == "/index.php"
        }),
        (
            "listener.NAME.route.php",
            "route = [{ when.path = '/', php = 'unix:{dir}/none' }]",
            |proxy| get(proxy, "/").status >= 502,
        ),
        ("listener.NAME.route.fastcgi.root", "fastcgi.root = '{dir}/elsewhere/'", |proxy| {
            get(proxy, "/").text() == "elsewhere"
        }),
        ("listener.NAME.route.fastcgi.script", "fastcgi.script = 'admin.php'", |proxy| {
            printed(&get(proxy, "/a"))["SCRIPT_NAME"] == "/admin.php"
        }),
        (
            "listener.NAME.route.fastcgi.params",
            "fastcgi.params.SERVER_NAME = 'b.{host}'",
            |proxy| printed(&get(proxy, "/"))["SERVER_NAME"] == "b.a.test",
        ),
        ("listener.NAME.route.accel_redirect", "accel_redirect = true", |proxy| {
            get(proxy, "/get.php?to=/").status == 502
        }),
        (
            "listener.NAME.route.internal",
            "route = [{ when.path = '/a', internal = true }]",
            |proxy| get(proxy, "/a").status == 404,
        ),
        ("listener.NAME.route.buffer.max_bytes", "buffer.max_bytes = '100KiB'", |proxy| {
            rejects_upload(proxy, 413, "body-too-large")
        }),
        (
            "listener.NAME.route.buffer.request",
            "buffer = { request = true, max_bytes = 1 }",
            |proxy| {
                send(proxy, "PUT /", "Content-Length: 2\r\n", b"ab").response("PUT").status == 413
            },
        ),
        ("buffers.max_bytes", "[buffers]\nmax_bytes = '100KiB'", |proxy| {
            rejects_upload(proxy, 507, "buffer-failed")
        }),
        ("buffers.folder", "[buffers]\nfolder = '{dir}/none'", |proxy| {
            rejects_upload(proxy, 507, "buffer-failed")
        }),
    ];
    for (key, lines, has_effect) in keys {
        proxy.reload(php.config(lines));
        assert!(has_effect(&proxy), "{key}");

        proxy.reload(php.config(""));
        assert!(!has_effect(&proxy), "{key}");
    }

    for (key, lines) in [
        ("listener.NAME.route.buffer", "buffer = true"),
        ("listener.NAME.route.buffer.response", "buffer = { request = false, response = true }"),
    ] {
        proxy.reload(php.config(lines));
        let unread = send(&proxy, "GET /large.php", "", b"");
        wait_until("the download to begin", WAIT_TIMEOUT, || unread.is_readable());
        assert_eq!(get(&proxy, "/").status, 200, "{key}");
    }
}
