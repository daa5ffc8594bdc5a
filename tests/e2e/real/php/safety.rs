//! What is neither sent nor run.

use evenkeel_testkit::need;

use super::*;

#[test]
#[ignore = "needs php-fpm"]
fn source_is_never_sent() {
    need!("php-fpm");
    let php = PhpFpm::start();
    let copies = ["B.PHP", "c.php~", "c.php.bak", "c.phtml", "c.php5", "admin.php.gz"];
    for name in copies {
        php.write(name, "SOURCE");
    }
    php.write("settings.inc", "\u{feff}<?php SOURCE");
    php.write("style.css", "body {}");
    std::os::unix::fs::symlink("admin.php", php.root().join("link.txt")).unwrap();
    let proxy = php.serve(
        "files.extensions = ['php']\n\
         route = [{ when.path = '/raw/**', rewrite.strip_prefix = '/raw', files = { root = '{dir}/www', index = ['index.php'] } }]",
    );

    let spellings = "admin admin.php admin.ph%70 admin%2ephp admin.php/ admin.php/. admin.php%2f admin.php%00 admin.php. \
                     admin.php;a admin.php%20 /admin.php shop/../admin.php shop/ settings.inc link.txt";
    for prefix in ["", "/raw"] {
        assert_eq!(get(&proxy, &format!("{prefix}/style.css")).text(), "body {}");
        for name in spellings.split(' ').chain(copies) {
            let response =
                get_with(&proxy, &format!("{prefix}/{name}"), "Accept-Encoding: gzip\r\n");
            assert!(!response.text().contains("SOURCE"), "{prefix}/{name}");
        }
    }
}

#[test]
#[ignore = "needs php-fpm"]
fn only_existing_scripts_run() {
    need!("php-fpm");
    let php = PhpFpm::start();
    for name in ["upload.jpg", ".hidden/a.php", "../outside.php", "folder.php/a.jpg"] {
        php.write(name, "GIF <?php echo 6 * 7;");
    }
    let proxy = php.serve("");

    for path in [
        "/upload.jpg/x.php",
        "/upload.jpg/.php",
        "/upload.jpg%2fx.php",
        "/upload.jpg%00.php",
        "/missing.php",
        "/.hidden/a.php",
        "/%2e%2e/outside.php",
        "/folder.php/a.jpg",
    ] {
        let response = get(&proxy, path);
        assert!(matches!(response.status, 400 | 404), "{path}: {}", response.text());
    }
    assert_eq!(send(&proxy, "POST /upload.jpg", "", b"").response("POST").status, 405);
}

#[test]
#[ignore = "needs php-fpm"]
fn a_guard_covers_every_url_of_its_script() {
    need!("php-fpm");
    let php = PhpFpm::start();
    for guard in ["allow = ['192.0.2.1']", "respond.status = 403"] {
        let routes = ["/admin.php", "/shop/index.php", "/users/**"]
            .map(|path| format!("{{ when.path = '{path}', {guard} }}"));
        let proxy = php.serve(&format!("route = [{}]", routes.join(", ")));

        for path in [
            "/admin.php",
            "/admin.php/x",
            "/admin.ph%70/x.php",
            "/shop/",
            "/shop/index.php/x",
            "/index.php/users/1",
        ] {
            assert_eq!(get(&proxy, path).status, 403, "{guard} {path}");
        }
        for path in [
            "//admin.php/x",
            "/admin.php/",
            "/admin.php//x",
            "/x/../admin.php/x",
            "/shop//",
            "/index.php//users/1",
        ] {
            assert!(matches!(get(&proxy, path).status, 400 | 403), "{guard} {path}");
        }
        assert_eq!(get(&proxy, "/index.php/news").status, 200);
    }
}
