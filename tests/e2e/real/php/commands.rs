//! The command line on a site with `php`.

use std::time::Duration;

use evenkeel_admin_api::TargetState;
use evenkeel_testkit::need;

use super::*;
use crate::agents::helpers::wait_target;
use crate::process::helpers::run_cli_on;
use crate::stalls::retry_if_stalled;

#[test]
fn deploy_runs_the_application() {
    need!("php-fpm");
    let (old, new) = (PhpFpm::start(), PhpFpm::start());
    let address = new.address.to_string();
    old.write(
        "doku.php",
        "<?php if ($_SERVER['SITE'] != 'a.test' || ($_GET['id'] ?? '') != '/up') http_response_code(500);",
    );

    for path in ["/doku.php?id=/up", "/up", "/ping", "/a%20b.php/x"] {
        let proxy =
            old.serve("fastcgi = { script = '/doku.php?id={path}', params.SITE = '{host}' }");
        let output = run_cli_on(&proxy, &["deploy", "a.test", &address, "--health", path]);
        assert_eq!(output.code, Some(0), "{path}: {output:?}");
    }
    let output = run_cli_on(&old.serve(""), &["deploy", "a.test", &address]);
    assert_eq!(output.code, Some(0), "{output:?}");
}

#[test]
fn deploy_rejects_a_broken_application() {
    need!("php-fpm");
    let (old, new) = (PhpFpm::start(), PhpFpm::start());
    let address = new.address.to_string();

    for (script, lines, expected) in [
        ("<?php http_response_code(503); echo 'no database';", "", "no database"),
        ("<?php missing();", "", "undefined function"),
        ("", "fastcgi.root = '{dir}/none'", "set `fastcgi.root`"),
    ] {
        old.write("index.php", script);
        retry_if_stalled(Duration::from_secs(2), || {
            let output =
                run_cli_on(&old.serve(lines), &["deploy", "a.test", &address, "--timeout", "2s"]);
            assert!(output.code != Some(0) && output.stderr.contains(expected), "{output:?}");
        });
    }
}

#[test]
fn probes_follow_the_root_of_the_site_that_they_name() {
    need!("php-fpm");
    let php = PhpFpm::start();
    let config = |root: &str| {
        php.config(&format!(
            "[site.'b.test']\nlistener = 'web'\npool = 'app'\nfastcgi.root = '{{dir}}/none'\n\
             [site.'c.test']\nlistener = 'web'\npool = 'app'\nfastcgi.root = '{{dir}}/{root}'\n\
             [pool.app]\nprotocol = 'fastcgi'\ntargets = ['{}']\n\
             health = {{ check = 'http', host = 'c.test', path = '/admin.php', interval = '1s', timeout = '1s', rise = 1, fall = 1 }}",
            php.address
        ))
    };

    let proxy = start(config("none"));
    wait_target(&proxy, "app", TargetState::Down);
    proxy.reload(config("www"));
    wait_target(&proxy, "app", TargetState::Up);
}
