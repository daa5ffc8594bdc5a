//! Sites and routes in included files: their order, and changes that are saved to them.

use std::fs;

use evenkeel_testkit::{Config, Evenkeel, TempDir};

use crate::process::helpers::{run_cli, run_cli_on};
use crate::support::start;

const SITE: &str = r#"# The shop.
[site."shop.test"]
listener = "web"
aliases = ["www.shop.test"]
targets = ["127.0.0.1:1"] # blue

[[site."shop.test".route]]
when.path = "/api/**"
targets = ["127.0.0.1:2"]
"#;

fn route(name: &str) -> String {
    format!("[[listener.web.route]]\nname = '{name}'\nwhen.path = '/{name}'\npool = 'app'\n")
}

fn start_with_files() -> (Evenkeel, TempDir) {
    let dir = TempDir::new();
    dir.write("b.toml", &(route("b1") + &route("b2")));
    dir.write("a.toml", &route("a"));
    dir.write("shop.toml", SITE);

    let include = dir.expand("include = ['{dir}/*.toml', '{dir}/a.toml']");
    let config = Config::http()
        .target("127.0.0.1:9")
        .top_level(include)
        .route("path = '/own'", "name = 'own'\npool = 'app'");
    (start(config), dir)
}

/// Runs a command with `--save`, and checks that the files then have the running configuration.
fn save(proxy: &Evenkeel, line: &str) {
    run_cli_on(proxy, &line.split(' ').chain(["--save"]).collect::<Vec<_>>()).expect_success();
    assert_eq!(proxy.admin.reload().changes, [""; 0], "{line}");
}

#[test]
fn included_routes_follow_the_listeners_own_and_are_saved_in_their_files() {
    let (proxy, dir) = start_with_files();
    let read = |name| fs::read_to_string(dir.path().join(name)).unwrap();

    let expanded =
        run_cli(&["check", "--expand", proxy.config_path().to_str().unwrap()]).expect_success();
    let names = expanded.lines().filter_map(|line| line.strip_prefix("name = "));
    assert_eq!(names.collect::<String>(), r#""shop.test""shop.test_api""own""a""b1""b2""#);

    for line in [
        "route set web b2 order=2",
        "route set web own order=1",
        "route remove web b1",
        "route remove web a",
        "route add web c when.path=/c pool=app",
    ] {
        save(&proxy, line);
    }
    assert!(
        read("b.toml").starts_with(&format!("{}order = 2\n", route("b2")))
            && read("b.toml").contains("/c")
    );
    assert_eq!(read("shop.toml"), SITE);
}

#[test]
fn changes_to_a_site_are_saved_as_it_was_written() {
    let (proxy, dir) = start_with_files();
    let read = || fs::read_to_string(dir.path().join("shop.toml")).unwrap();

    for line in [
        "target add shop.test 127.0.0.1:3",
        "target add shop.test_api 127.0.0.1:4",
        "route set web shop.test max_requests=5",
        "route set web shop.test_api compress=false",
        "route add web health site=shop.test when.path=/health respond.status=204",
    ] {
        save(&proxy, line);
    }
    assert!(read().contains("/health"));
    save(&proxy, "route remove web health");

    let expected = SITE
        .replace(":1\"] # blue", ":1\", \"127.0.0.1:3\"] # blue\nmax_requests = 5")
        .replace(":2\"]", ":2\", \"127.0.0.1:4\"]\ncompress = false");
    assert_eq!(read(), expected);

    let error =
        run_cli_on(&proxy, &["route", "set", "web", "shop.test", "when.host=b.test", "--save"])
            .stderr;
    assert!(error.contains("edit the site in its file") && read() == expected, "{error}");
    proxy.admin.reload();

    // The route keeps its name, and with it its pool.
    save(&proxy, "route set web shop.test_api when.path=/v2/**");
    let explained = run_cli_on(
        &proxy,
        &["explain", "--live", "--listener", "web", "http://www.shop.test/v2/a"],
    )
    .stdout;
    assert!(explained.contains("shop.test_api"), "{explained}");
}

#[test]
fn explain_names_only_the_guards_of_a_site_that_a_route_really_skips() {
    let site = "[site.'a.test']
        listener = 'web'
        allow = ['127.0.0.0/8']
        rate_limit.rate = '9/s'
        route = [
          { when.path = '/narrow', pool = 'app', allow = ['127.0.0.1/32'] },
          { when.path = '/open', pool = 'app', skip_guards = ['allow'] },
        ]";
    let proxy = start(Config::http().target("127.0.0.1:9").append(site));
    let explain = |url| {
        run_cli_on(&proxy, &["explain", "--live", "--listener", "web", "GET", url]).expect_success()
    };

    let narrow = explain("http://a.test/narrow");
    assert!(!narrow.contains("is skipped"), "{narrow}");
    let open = explain("http://a.test/open");
    assert!(open.contains("its `allow` is skipped"), "{open}");
}
