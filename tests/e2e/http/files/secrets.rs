//! Our own configuration, secrets and state are not served from any root.

use std::fs;
use std::os::unix::fs::symlink;

use evenkeel_testkit::{Config, ScriptedServer};

use super::helpers::{Site, get};
use crate::support::{run_in, start};

#[test]
fn own_files_are_missing_under_any_name() {
    let site = Site::with(&["page.html", "docs/secret", "state/www/page.html"]);
    let pair = rcgen::generate_simple_self_signed(["a.test".to_owned()]).unwrap();
    site.write("tls.crt", pair.cert.pem());
    site.write("tls.key", pair.signing_key.serialize_pem());
    site.write("secret", "s".repeat(40));
    site.write("more.toml", "grace = '1s'");
    let [cert, key, secret, more, state] =
        ["tls.crt", "tls.key", "secret", "more.toml", "state"].map(|name| site.path(name));
    let serve = |config: Config, prefix: &str, root: &std::path::Path| {
        let keys = format!("files.root = {root:?}\nrewrite.strip_prefix = '/{prefix}'");
        config.route(format!("path = '/{prefix}/**'"), keys)
    };

    let config = serve(site.config(""), "own", ".".as_ref());
    let config = serve(config, "www", &state.join("www"));
    let config = serve(config, "keys", &state.join("certificates"))
        .route("path = '/api'", format!("pool = 'app'\njwt.secret.file = {secret:?}"))
        .add_listener(
            "tls",
            "http",
            "app",
            &format!("tls.certificates = [{{ cert = {cert:?}, key = {key:?} }}]"),
        )
        .top_level(format!("include = {more:?}\nstate_dir = {state:?}"))
        .access_log();
    let proxy = start(config);

    // None of this is followed by a reload.
    fs::rename(&secret, site.path("secret~")).unwrap();
    site.write("secret", "a new secret");
    site.write("state/certificates/new.pem", "a key");
    site.write("state/app.targets.json", "targets");
    symlink("secret", site.path("link")).unwrap();
    symlink("secret", site.path("index.html")).unwrap();
    symlink("state/certificates", site.path("folder")).unwrap();
    fs::hard_link(&key, site.path("hard")).unwrap();

    for path in [
        "/own/evenkeel.toml",
        "/own/access.log",
        "/more.toml",
        "/secret",
        "/secret~",
        "/tls.key",
        "/link",
        "/",
        "/hard",
        "/state/certificates/new.pem",
        "/state/app.targets.json",
        "/folder/new.pem",
        "/keys/new.pem",
    ] {
        assert_eq!(get(&proxy, path).status_and_reason(), (404, "file-missing"), "{path}");
    }
    for path in ["/page.html", "/docs/secret", "/tls.crt", "/www/page.html"] {
        assert_eq!(get(&proxy, path).status, 200, "{path}");
    }

    proxy.reload(site.config(""));
    assert_eq!(get(&proxy, "/tls.key").status, 404);
}

#[test]
fn check_hints_at_php_scripts() {
    for (name, is_script) in [("blog/wp-config.php", true), ("php.html", false)] {
        let site = Site::with(&[name]);
        site.0.write("a.toml", &site.config("").to_string());

        let (is_valid, printed) = run_in(site.0.path(), &["check", "a.toml"]);
        assert!(is_valid, "{printed}");
        assert_eq!(printed.contains("are treated as missing"), is_script, "{printed}");
    }
}

#[test]
fn php_source_is_hidden_although_php_runs_in_another_folder() {
    let hidden = ["config.php", "a.PHP", "a.phtml", "a.php~", "a.php.bak", "a.php.2024-01-31"];
    let served = ["lib.php.zip", "lib.php.7z", "intro.php.html", "php", "php.old"];
    let site = Site::with(&[&hidden[..], &served].concat());
    let application = Site::with(&["index.php"]);
    let php = ScriptedServer::fastcgi(|_| "\r\n".to_owned());
    let config = |keys| {
        site.config(keys).route("host = 'php.test'", application.keys(&format!("php = '{php}'")))
    };

    let proxy = start(config("files.listing = true\nfiles.extensions = 'php'"));
    for name in hidden.into_iter().chain(["config"]) {
        assert_eq!(get(&proxy, &format!("/{name}")).status, 404, "{name}");
    }
    for name in served {
        assert_eq!(get(&proxy, &format!("/{name}")).text(), name);
    }
    assert!(!get(&proxy, "/").text().contains("config.php"));

    let key = "listener.NAME.route.files.serve_php_source";
    proxy.reload(config("files.serve_php_source = true"));
    assert_eq!(get(&proxy, "/config.php").text(), "config.php", "{key}");
}
