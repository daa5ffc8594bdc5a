//! The files in `examples/sites`, and what protects an application without them.

use std::os::unix::fs::symlink;

use evenkeel_testkit::{WAIT_TIMEOUT, need, wait_until};

use super::*;
use crate::support::run_in;

/// Runs an example on these files. Each script prints its parameters, and any other file its name.
fn serve(php: &PhpFpm, example: &str, files: &str) -> Evenkeel {
    for name in files.split_whitespace() {
        let is_script = name.to_lowercase().ends_with(".php");
        php.write(name, if is_script { PRINT_PARAMETERS } else { name });
    }

    let path = format!("{}/../examples/sites/{example}.toml", env!("CARGO_MANIFEST_DIR"));
    let mut text = fs::read_to_string(path).unwrap();
    for host in ["blog", "cloud", "shop"] {
        text = text.replace(&format!("\"{host}.localhost\""), "'a.test'");
    }
    for root in ["/var/www/wordpress", "/var/www/nextcloud", "/var/www/shop/public"] {
        text = text.replace(root, "{dir}/www");
    }
    let text = text
        .replace("/var/www/shop", "{dir}")
        .replace("unix:/run/php/php-fpm.sock", &php.address.to_string())
        .replace("[site.'a.test']", "[site.'a.test']\nlistener = 'web'");

    start(format!(
        "[listener.web]\nprotocol = 'http'\nbind = '127.0.0.1:0'\n{}",
        php.dir.expand(&text)
    ))
}

/// The script that ran with its `PATH_INFO`, a file's content, or the status with its `Location`.
fn outcome(proxy: &Evenkeel, path: &str) -> String {
    let response = get(proxy, path);
    match (response.status, serde_json::from_slice::<Value>(&response.body)) {
        (200, Ok(all)) => {
            let script = all["SCRIPT_FILENAME"].as_str().unwrap().split_once("/www").unwrap().1;
            assert_eq!(all["REQUEST_URI"], path);
            format!("runs {script} {}", all["PATH_INFO"].as_str().unwrap_or_default())
        }
        (200, Err(_)) => format!("sends {}", response.text()),
        (status, _) => format!("{status} {}", response.header("location").unwrap_or_default()),
    }
}

/// Each line has paths, an arrow and their outcome.
#[track_caller]
fn assert_outcomes(proxy: &Evenkeel, table: &str) {
    let mut wrong = Vec::new();
    for (paths, expected) in table.lines().filter_map(|line| line.split_once(" → ")) {
        for path in paths.split_whitespace() {
            let actual = outcome(proxy, path);
            if actual.trim_end() != expected {
                wrong.push(format!("{path}: {actual}, not {expected}"));
            }
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

const WORDPRESS_FILES: &str = "wp-login.php wp-config.php wp-admin/index.php wp-admin/edit.php \
    wp-admin/network/index.php wp-includes/a.js wp-content/uploads/a.png wp-content/uploads/up.php \
    wp-content/uploads/UP.PHP wp-content/uploads/1/index.php wp-content/blogs.dir/2/files/up.php \
    wp-content/plugins/a/ajax.php .htaccess .git/config";

const WORDPRESS: &str = "
    / /2026/hello/ /wp-json/wp/v2/posts /?p=1 → runs /index.php
    /wp-login.php → runs /wp-login.php
    /wp-admin → 301 /wp-admin/
    /wp-admin/ → runs /wp-admin/index.php
    /wp-content/plugins/a/ajax.php → runs /wp-content/plugins/a/ajax.php
    /wp-content/uploads/a.png → sends wp-content/uploads/a.png
    /wp-content/uploads/up.php /wp-content/uploads/up.php/a.png /wp-content/uploads/UP.PHP → 403
    /wp-content/uploads/1/ /wp-content/blogs.dir/2/files/up.php /wp-config.php → 403
    /.htaccess /.git/config → runs /index.php";

#[test]
#[ignore = "needs php-fpm"]
fn wordpress_runs_no_uploaded_script() {
    need!("php-fpm");
    let php = PhpFpm::start();
    assert_outcomes(&serve(&php, "wordpress", WORDPRESS_FILES), WORDPRESS);
}

#[test]
#[ignore = "needs php-fpm"]
fn the_blogs_of_a_wordpress_network_share_its_files_and_its_rules() {
    need!("php-fpm");
    let php = PhpFpm::start();
    let proxy = serve(&php, "wordpress-network", WORDPRESS_FILES);

    assert_outcomes(&proxy, WORDPRESS);
    assert_outcomes(
        &proxy,
        "/two/ /two/2026/hello/ /two/wp-json/wp/v2/posts → runs /index.php
         /two/wp-admin?a=1 → 301 /two/wp-admin/?a=1
         /two/wp-admin/ → runs /wp-admin/index.php
         /two/wp-admin/edit.php /wp-admin/edit.php → runs /wp-admin/edit.php
         /wp-admin/network/ → runs /wp-admin/network/index.php
         /two/wp-login.php /wp-news/wp-login.php → runs /wp-login.php
         /two/wp-includes/a.js → sends wp-includes/a.js
         /two/wp-config.php /two/wp-content/uploads/up.php /two/wp-content/uploads/1/ → 403",
    );
}

#[test]
#[ignore = "needs php-fpm"]
fn nextcloud_hides_its_data_and_runs_only_its_entry_points() {
    need!("php-fpm");
    let php = PhpFpm::start();
    let files = "remote.php status.php ocs/v2.php ocs-provider/index.php updater/index.php console.php \
        occ config/config.php data/anna/files/a.txt data/nextcloud.log lib/base.php composer.lock \
        core/shipped.json core/a.mjs apps/files/ajax/old.php apps/richdocumentscode/proxy.php .user.ini";
    let proxy = serve(&php, "nextcloud", files);

    assert_outcomes(
        &proxy,
        "/ → runs /index.php
         /apps/files/ /index.php/apps/files/ → runs /index.php /apps/files/
         /apps/files/ajax/old.php → runs /index.php /apps/files/ajax/old.php
         /.well-known/webfinger → runs /index.php /.well-known/webfinger
         /.user.ini → runs /index.php /.user.ini
         /remote.php/dav/files/anna/.git/a.php → runs /remote.php /dav/files/anna/.git/a.php
         /remote.php/dav/files/anna/data/a%20%25b → runs /remote.php /dav/files/anna/data/a %b
         /ocs/v2.php/cloud/user → runs /ocs/v2.php /cloud/user
         /status.php → runs /status.php
         /updater/ → runs /updater/index.php
         /ocs-provider/ → runs /ocs-provider/index.php
         /apps/richdocumentscode/proxy.php → runs /apps/richdocumentscode/proxy.php
         /core/a.mjs → sends core/a.mjs
         /data/anna/files/a.txt /data/nextcloud.log /data /config/config.php /lib/base.php → 404
         /occ /console.php /composer.lock /core/shipped.json → 404
         /.well-known/caldav /.well-known/carddav → 301 /remote.php/dav/",
    );

    let windows = get_with(&proxy, "/", "User-Agent: DavClnt\r\n");
    assert_eq!(windows.header("location"), Some("/remote.php/webdav/"));
    let asset = get(&proxy, "/core/a.mjs");
    assert_eq!(asset.header("x-robots-tag"), Some("noindex, nofollow"));
    assert_eq!(asset.header("cache-control"), Some("public, max-age=15778463"));
    assert_eq!(get(&proxy, "/core/js/oc.js").header("cache-control"), None);
    assert!(asset.header("content-type").unwrap().starts_with("text/javascript"));
}

#[test]
#[ignore = "needs php-fpm"]
fn laravel_runs_only_its_front_script() {
    need!("php-fpm");
    let php = PhpFpm::start();
    fs::create_dir_all(php.root().join("../storage/app/public")).unwrap();
    symlink(php.dir.path().join("storage/app/public"), php.root().join("storage")).unwrap();
    let proxy = serve(&php, "laravel", "storage/up.php storage/a/index.php storage/a.png .env");

    assert_outcomes(
        &proxy,
        "/ /users/1 /.env /admin.php /storage/up.php /storage/up.php/a /storage/a/ → runs /index.php
         /index.php/users/1 → runs /index.php /users/1
         /storage/a.png → sends storage/a.png",
    );
}

#[test]
#[ignore = "needs php-fpm"]
fn check_and_the_log_name_folders_that_only_an_htaccess_protects() {
    need!("php-fpm");
    let php = PhpFpm::start();
    php.write("data/.htaccess", "<IfVersion >= 2.3>\nRequire all denied\n</IfVersion>");
    php.write("data/files/.htaccess", "Deny from all");
    php.write("data/db.sqlite", "rows");
    php.write("uploads/.htaccess", "<Files *.php>\ndeny from all\n</Files>");
    php.write("uploads/up.php", PRINT_PARAMETERS);
    let check = |lines: &str| {
        php.dir.write("evenkeel.toml", &php.config(lines));
        run_in(php.dir.path(), &["check", "evenkeel.toml"]).1
    };

    let printed = check("");
    assert_eq!(printed.matches("are treated as missing").count(), 2, "{printed}");
    assert!(!check("serve_guarded = false").contains(".htaccess"));

    let proxy = php.serve("");
    assert!(proxy.wait_stderr("data/.htaccess denies access", WAIT_TIMEOUT).is_some());
    assert!(!get(&proxy, "/data/db.sqlite").text().contains("rows"));
    assert_outcomes(&proxy, "/uploads/up.php → 404");
}

#[test]
#[ignore = "needs php-fpm"]
fn a_switched_release_link_runs_the_new_code() {
    need!("php-fpm");
    let php = PhpFpm::start();
    for release in ["1", "2"] {
        php.write(&format!("../releases/{release}/index.php"), format!("release {release}"));
    }
    let switch = |release: &str| {
        symlink(format!("releases/{release}"), php.dir.path().join("next")).unwrap();
        fs::rename(php.dir.path().join("next"), php.dir.path().join("current")).unwrap();
    };

    switch("1");
    let proxy = start(php.config("").replace("/www'", "/current'"));
    assert_eq!(get(&proxy, "/").text(), "release 1");

    switch("2");
    for path in ["/", "/index.php", "/any"] {
        wait_until(path, WAIT_TIMEOUT, || get(&proxy, path).text() == "release 2");
    }
}

#[test]
#[ignore = "needs php-fpm"]
fn php_hides_source_only_in_its_own_folders() {
    need!("php-fpm");
    let php = PhpFpm::start();
    for name in ["../manual/intro.php.html", "../manual/lib.php.zip", "shop/old.php.bak"] {
        php.write(name, "content");
    }
    let proxy = php.serve(
        "route = [\n\
         { when.path = '/manual/**', files.root = '{dir}/manual', rewrite.strip_prefix = '/manual' },\n\
         { when.path = '/below/**', files.root = '{dir}/www/shop', rewrite.strip_prefix = '/below' },\n\
         { when.path = '/above/**', files.root = '{dir}', rewrite.strip_prefix = '/above' }]",
    );

    assert_outcomes(
        &proxy,
        "/manual/intro.php.html /manual/lib.php.zip → sends content
         /below/old.php.bak /below/index.php /above/www/index.php → 404",
    );
}

#[test]
#[ignore = "needs php-fpm"]
fn explain_names_php_only_for_scripts() {
    need!("php-fpm");
    let php = PhpFpm::start();
    php.write("style.css", "body {}");
    php.dir.write("evenkeel.toml", &php.config("").replace("127.0.0.1:0", "127.0.0.1:8080"));

    for (path, is_php) in [("/style.css", false), ("/missing.css", true), ("/admin.php", true)] {
        let url = format!("http://a.test:8080{path}");
        let (_, text) = run_in(php.dir.path(), &["explain", "evenkeel.toml", "GET", &url]);
        assert_eq!(text.contains("php.sock"), is_php, "{text}");
    }
}
