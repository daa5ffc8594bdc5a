//! The command line on a site with `php`.

use std::time::Duration;

use evenkeel_admin_api::TargetState;
use evenkeel_testkit::need;

use super::*;
use crate::agents::helpers::wait_target;
use crate::process::helpers::run_cli_on;
use crate::stalls::retry_if_stalled;

#[test]
#[ignore = "needs php-fpm"]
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
#[ignore = "needs php-fpm"]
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
#[ignore = "needs php-fpm"]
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

#[test]
#[ignore = "needs php-fpm"]
fn targets_and_routes_are_saved_in_a_site() {
    need!("php-fpm");
    let (old, new) = (PhpFpm::start(), PhpFpm::start());
    let proxy = old.serve("files.precompressed = false");
    let save = |args: &[&str]| {
        run_cli_on(&proxy, &[args, &["--save"]].concat()).expect_success();
        fs::read_to_string(proxy.config_path()).unwrap()
    };

    let text = save(&[
        "route",
        "add",
        "web",
        "closed",
        "site=a.test",
        "when.path=/a",
        "respond.status=403",
    ]);
    assert!(text.contains(&format!("{}\nfiles.precompressed", old.keys())), "{text}");

    let text = save(&["target", "add", "a.test", &new.address.to_string()]);
    assert!(
        text.contains(&format!("targets = ['{}', \"{}\"]", old.address, new.address)),
        "{text}"
    );
    assert_eq!(get(&proxy, "/").status, 200);
}

#[test]
#[ignore = "needs php-fpm"]
fn saving_a_target_for_an_address_outside_of_sites_asks_for_a_pool() {
    need!("php-fpm");
    let php = PhpFpm::start();
    let proxy = php.serve(&format!("[[listener.web.route]]\n{}", php.keys()));
    let status = run_cli_on(&proxy, &["status", "pools", "--json"]).expect_success();
    let pool = status.split('"').find(|text| text.starts_with("php-")).unwrap();

    let other = php.dir.expand("unix:{dir}/other.sock");
    let output = run_cli_on(&proxy, &["target", "add", pool, &other, "--save"]);
    assert!(output.stderr.contains("write a [pool.NAME]"), "{output:?}");
}
