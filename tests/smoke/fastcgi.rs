//! PHP sites, with a mock in place of PHP-FPM. `e2e/real/php` has the tests with the real one.

use std::fs;

use evenkeel_testkit::{Client, Config, ScriptedServer, TempDir};
use evenkeel_tests::common::process::start;

#[test]
fn a_php_site_runs_its_scripts_and_serves_its_other_files() {
    let root = TempDir::new();
    root.write("index.php", "<?php secret();");
    root.write("style.css", "body {}");
    let php = ScriptedServer::fastcgi(|request| {
        let seen = ["SCRIPT_FILENAME", "REQUEST_URI"].map(|name| request.param(name));
        format!("content-type: text/plain\r\n\r\n{}", seen.join(" "))
    });

    let folder = fs::canonicalize(root.path()).unwrap().display().to_string();
    let action = format!("files.root = '{folder}'\nphp = 'php'");
    let config = Config::http().without_default_pool().route("path = '/**'", action);
    let proxy = start(config.add_pool("php", [php.addr()], "protocol = 'fastcgi'"));
    let mut client = Client::connect(proxy.web());

    assert_eq!(client.get("/blog/1?a=b").text(), format!("{folder}/index.php /blog/1?a=b"));
    assert_eq!(client.get("/index.php").text(), format!("{folder}/index.php /index.php"));
    assert_eq!(client.get("/style.css").text(), "body {}");
}
