//! `check` and `explain` point at guards that requests skip, and `explain` follows a split.

use std::fs;

use evenkeel_testkit::TempDir;

use crate::process::helpers::{CommandOutput, run_cli};

const HOST_ROUTE: &str = "[[listener.web.route]]\nwhen.host = 'shop.test'\npool = 'app'";

/// Runs a command on a file with these routes.
fn run_on(routes: &str, command: &str, args: &[&str]) -> CommandOutput {
    let dir = TempDir::new();
    let file = dir.path().join("evenkeel.toml");
    let listener = "[listener.web]\nbind = '127.0.0.1:8080'\nprotocol = 'http'\npool = 'app'";
    fs::write(&file, format!("{listener}\n{routes}\n[pool.app]\ntargets = ['127.0.0.1:1']\n"))
        .unwrap();
    fs::write(dir.path().join("users"), format!("anna:$2y$05${}\n", ".".repeat(53))).unwrap();
    fs::write(dir.path().join("secret"), "0123456789abcdef".repeat(2)).unwrap();
    run_cli(&[&[command, file.to_str().unwrap()], args].concat())
}

fn admin_route(keys: &str) -> String {
    format!("[[listener.web.route]]\nname = 'admin'\nwhen.path = '/admin/**'\n{keys}\n")
}

#[test]
fn check_and_explain_show_a_guard_that_loses_to_a_host_route() {
    for guard in [
        "respond.status = 403",
        "allow = '10.0.0.0/8'",
        "deny = '10.0.0.0/8'",
        "basic_auth.users = 'users'",
        "jwt.secret.file = 'secret'",
        "forward_auth.pool = 'app'",
        "external.pool = 'app'",
        "rate_limit.rate = '1/s'",
        "max_requests = 1",
        "max_body_bytes = 1",
    ] {
        let key = guard.split(['.', ' ']).next().unwrap();
        let action = if key == "respond" { "" } else { "pool = 'app'" };
        let routes = admin_route(&format!("{action}\n{guard}")) + HOST_ROUTE;
        let checked = run_on(&routes, "check", &[]);
        let is_limit = ["rate_limit", "max_requests", "max_body_bytes"].contains(&key);
        let hint = if is_limit {
            format!(
                "hint: route \"admin\" is shadowed by route \"host=shop.test\": requests that match both skip its `{key}`"
            )
        } else {
            format!("route \"admin\" protects, so its `{key}` applies")
        };
        assert!(checked.code == Some(0) && checked.stderr.contains(&hint), "{checked:?}");
        let page = run_on(&routes, "explain", &["http://shop.test:8080/admin/x"]).expect_success();
        let skipped = format!("admin matches too, but loses: its `{key}` is skipped");
        assert_eq!(page.contains(&skipped), is_limit, "{page}");
    }
}

#[test]
fn check_says_that_a_guard_applies_to_another_pool_with_the_same_target() {
    let routes = admin_route("pool = 'app'\nallow = '10.0.0.0/8'")
        + &HOST_ROUTE.replace("'app'", "'other'")
        + "\n[pool.other]\ntargets = ['127.0.0.1:1']";
    let hints = run_on(&routes, "check", &[]).stderr;
    assert!(hints.contains("`allow`, unless the two pools have a target in common"), "{hints}");
    assert!(hints.contains("serve_guarded = true"), "{hints}");
}

#[test]
fn a_route_that_raises_the_body_limit_leaves_other_spellings_of_its_path_alone() {
    let routes = |wide: u32, narrow: u32| {
        format!(
            "[[listener.web.route]]\nwhen.path = '/**'\npool = 'app'\nmax_body_bytes = {wide}\n\
             [[listener.web.route]]\nwhen.path = '/upload'\npool = 'app'\nmax_body_bytes = {narrow}"
        )
    };
    let is_rejected = |routes: String| {
        run_on(&routes, "explain", &["http://shop.test:8080/upload/"]).stdout.contains("bad-target")
    };
    assert!(!is_rejected(routes(100, 1000)));
    assert!(is_rejected(routes(1000, 100)));

    let of_listener = |wide: u32, narrow: u32| {
        format!(
            "http.max_body_bytes = {wide}\n\
             [[listener.web.route]]\nwhen.path = '/upload'\npool = 'app'\nmax_body_bytes = {narrow}"
        )
    };
    assert!(!is_rejected(of_listener(100, 1000)));
    assert!(is_rejected(of_listener(1000, 100)));
}

#[test]
fn the_advice_for_a_shadowed_guard_works() {
    let forbidden = "respond.status = 403";
    for routes in [
        admin_route(&format!("order = 1\n{forbidden}")) + HOST_ROUTE,
        format!("{}{HOST_ROUTE}\nserve_guarded = false", admin_route(forbidden)),
    ] {
        assert_eq!(run_on(&routes, "check", &[]).stderr, "");
        let page = run_on(&routes, "explain", &["http://shop.test:8080/admin/x"]).expect_success();
        assert!(page.contains("responds with 403") && !page.contains("shadowed"), "{page}");
    }
}

#[test]
fn explain_names_the_pool_that_a_split_avoids() {
    let routes =
        "[[listener.web.route]]\nsplit = { app = 1, canary = 999 }\n[pool.canary]\ntargets = []";
    let page = run_on(routes, "explain", &["/"]).expect_success();
    assert!(page.starts_with("127.0.0.1:1 of pool app gets it"), "{page}");
    assert!(page.contains("pool canary has no healthy target"), "{page}");
}
