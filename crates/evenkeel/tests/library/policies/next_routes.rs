//! Every policy on both sides of a hand-over.

use evenkeel_config::Role;

use super::samples::{is_rejection, samples_of};
use super::world::{Content, World, site};

/// Three ways to hand every request over: a missing file, a status, and a pool without targets.
const FIRST_ACTIONS: [&str; 3] = [
    "files.root = 'public/docs'\nnext_route.404 = 'next'",
    "pool = 'refusing'\nnext_route = { 401 = 'next', 403 = 'next', 404 = 'next' }",
    "pool = 'empty'\nnext_route.503 = 'next'",
];

/// A site in which `/first/**` hands over to a route that strips this prefix.
fn chain(content: Content, [site_keys, first, next, secret]: [&str; 4]) -> String {
    let routes = [["/first/**", first], ["/secret/**", secret], ["/secret.php", secret]];
    let site = site(content, site_keys, &routes);
    format!(
        "{site}[[site.'site.test'.route]]
        name = 'next'
        when.handed_over = true
        rewrite.strip_prefix = '/first'
        {next}
        [pool.empty]
        targets = []"
    )
}

#[tokio::test]
async fn the_guards_of_both_routes_apply_and_so_do_those_of_the_final_path() {
    let mut world = World::new();
    let guards = samples_of(&[Role::Guard]).into_iter().filter(|sample| sample.key != "internal");
    let guards: Vec<_> = guards.map(|sample| sample.value).collect();

    for (content, action) in Content::ALL.into_iter().zip(FIRST_ACTIONS) {
        world.serve(&chain(content, ["", action, "", ""])).await;
        assert_eq!(world.get("/first/secret/file", "").status, 200, "{action}");

        for guard in &guards {
            let guarded = format!("{action}\n{guard}");
            for keys in [["", &guarded, "", ""], ["", action, guard, ""], ["", action, "", guard]] {
                world.serve(&chain(content, keys)).await;

                let status = world.get("/first/secret/file", "").status;
                assert!(is_rejection(guard, status), "{keys:?}: {status}");
                assert_eq!(world.get("/open", "").status, 200, "{keys:?}");
            }
        }
    }
}

#[tokio::test]
async fn the_next_route_shares_no_response_that_the_first_keeps_private() {
    let mut world = World::new();
    for (keys, is_shared) in [
        ("", true),
        ("cache = false", false),
        ("cache.session_cookies = 'user'", false),
        ("forward_auth.pool = 'app'", false),
    ] {
        let first = format!("{}\n{keys}", FIRST_ACTIONS[0]);
        world.serve(&chain(Content::Pool, ["", &first, "cache = true", ""])).await;
        assert_eq!(world.shares("/first/page"), is_shared, "{keys}");
    }

    let response = world.get("/first/page", "");
    assert_eq!(response.header("cache-control"), Some("private, max-age=600"));
}

#[tokio::test]
async fn a_request_counts_once_for_the_limits_of_its_site() {
    let limits = "rate_limit = { rate = '1/h', burst = 2 }\nmax_requests = 1";
    let to_site = FIRST_ACTIONS[0].replace("'next'", "'site.test'");
    let skipping = format!("{}\nskip_guards = 'rate_limit'", FIRST_ACTIONS[0]);

    for first in [FIRST_ACTIONS[0], &to_site, &skipping] {
        let mut world = World::new();
        world.serve(&chain(Content::Pool, [limits, first, "", ""])).await;

        // On one connection, a request has returned its permit before the next one is read.
        let mut client =
            evenkeel_testkit::Client::connect(world.server.as_ref().unwrap().address().unwrap());
        let statuses = [(); 3].map(|()| {
            client.send("GET /first/page HTTP/1.1\r\nhost: site.test\r\n\r\n");
            client.response("GET").status
        });
        assert_eq!(statuses, [200, 200, 429], "{first}");
    }
}

#[tokio::test]
async fn a_hand_over_runs_no_script_in_a_folder_that_is_served_without_php() {
    let mut world = World::new();
    let uploads = ["/secret/**", "files.root = 'public'\nnext_route.404 = 'site.test'"];
    world.serve(&site(Content::Php, "", &[uploads])).await;

    for path in ["/secret/run.php", "/secret/run.php/x", "/secret/run.%70hp", "/secret/"] {
        assert_eq!(world.get(path, "").status, 404, "{path}");
    }
    assert_eq!(world.get("/secret/file", "").text(), "secret/file");
    assert_eq!(world.get("/secret/thumbnail.png", "").text().trim(), "/secret/thumbnail.png");
}

#[test]
fn chains_that_cannot_work_are_rejected() {
    let world = World::new();
    let route = |name: &str, keys: &str| {
        format!(
            "[[listener.main.route]]\nname = '{name}'\nwhen.path = '/{name}'\npool = 'app'\n{keys}\n"
        )
    };
    let to = |name: &str, next: &str| route(name, &format!("next_route.404 = '{next}'"));
    let longest = to("b", "c") + &to("c", "d") + &to("d", "e") + &route("e", "");
    assert!(world.load(&longest).is_ok());

    for (tables, message) in [
        (to("a", "a"), "in a cycle"),
        (to("a", "b") + &to("b", "a"), "in a cycle"),
        (to("a", "b") + &longest, "more than 4 routes"),
        (to("a", "b"), "has no route \"b\""),
        (to("a", "b") + &route("b", "internal = true"), "is `internal`"),
        (to("a", "b") + &route("b", "when.from = '10.0.0.0/8'"), "would ignore"),
        (to("a", "site.test") + &site(Content::Pool, "", &[]), "not in the same site"),
        (to("a", "b") + &route("b", "when.host = 'b.test'"), "for another host"),
        (route("a", "next_route.200 = 'a'"), "is not a status"),
    ] {
        let error = world.load(&tables).unwrap_err();
        assert!(error.contains(message), "{tables}: {error}");
    }

    let (_, hints) = world.load(&route("a", "when.handed_over = true")).unwrap();
    assert!(hints.contains("no route hands requests over"), "{hints}");
}

#[test]
fn no_route_after_plain_files_derives_a_script_from_the_path() {
    let world = World::new();
    for keys in [
        "rewrite.regex = { match = '^(.*)$', to = '$1.php' }",
        "pool = 'php'\nfastcgi.params.SCRIPT_FILENAME = '/srv{path}'",
    ] {
        let error = world.load(&chain(Content::Php, ["", FIRST_ACTIONS[0], keys, ""])).unwrap_err();
        assert!(error.contains("could run a script"), "{keys}: {error}");
    }
}

#[tokio::test]
async fn a_guard_also_protects_what_its_next_route_delivers() {
    let mut world = World::new();
    for (next_keys, detour) in [
        ("", "/two/secret/page"),
        ("rewrite.strip_prefix = '/old'", "/old/secret/page"),
        ("rewrite.add_prefix = '/app'", "/app/secret/page"),
        ("rewrite.add_prefix = '/app'", "/two/app/secret/page"),
    ] {
        for guard in ["allow = '192.0.2.1'", "respond.status = 403"] {
            let next = format!("name = 'last'\nwhen.handed_over = true\npool = 'app'\n{next_keys}");
            let routes = [
                ["/secret/**", guard],
                ["/two/**", "pool = 'app'\nrewrite.strip_prefix = '/two'"],
                ["/app/**", "pool = 'app'"],
                ["/**", &next],
            ];
            world.serve(&site(Content::Files, "next_route.404 = 'last'", &routes)).await;

            assert_eq!(
                world.get(detour, "").status_and_reason(),
                (403, "rewrite-forbidden"),
                "{detour}"
            );
            assert_eq!(world.get(&detour.replace("secret", "plain"), "").status, 200, "{detour}");
        }
    }
}
