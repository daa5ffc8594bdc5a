//! Purges, deployments and upgrades.

use evenkeel_testkit::Origin;

use super::*;
use crate::pair::helpers::upgrade;
use crate::pair::machines::Machines;
use crate::process::helpers::CommandOutput;

fn purge(proxy: &Evenkeel, words: &str) -> CommandOutput {
    run_cli_on(proxy, &format!("cache purge {words}").split_whitespace().collect::<Vec<_>>())
}

#[test]
fn a_purge_removes_what_it_names_and_nothing_else() {
    let app = app();
    let proxy = start(config(&app, "cache.ttl = '1h'"));
    let pages = [
        ("/news", "re-cache-tag: home,news"),
        ("/news?page=2", "x-field: surrogate-key: old news"),
        ("/news", "host: a.test.example"),
        ("/caf%C3%A9", "re-cache-tag: newsletter"),
    ];
    let misses = || pages.map(|(path, field)| u8::from(!is_hit(&proxy, path, &[field])));
    misses();

    for (words, removed) in [
        ("https://A.test:8443/news#top", [1, 0, 0, 0]),
        ("/news", [1, 0, 1, 0]),
        ("a.test/café", [0, 0, 0, 1]),
        ("--prefix a.test/news", [1, 1, 0, 0]),
        ("--prefix http://a.test", [1, 1, 0, 1]),
        ("--tag news", [1, 1, 0, 0]),
        ("--all", [1; 4]),
    ] {
        let printed = purge(&proxy, words).expect_success();
        assert!(
            printed.starts_with(&format!("removed {} resp", removed.iter().sum::<u8>())),
            "{words}: {printed}"
        );
        assert_eq!(misses(), removed, "{words}");
    }

    assert!(purge(&proxy, "/news/*").stderr.contains("purge a prefix"));
    purge(&proxy, "").expect_failure(2);
    for body in ["{}", r#"{"url":""}"#, r#"{"url":"/","tag":"a"}"#, r#"{"tag":"a,b"}"#] {
        assert_eq!(proxy.admin.request("POST", "/api/v1/cache/purge", body).status, 400, "{body}");
    }
    assert_eq!(misses(), [0; 4]);
}

#[test]
fn a_purge_covers_a_fetch_before_and_after_its_head() {
    let target = ManualTarget::start();
    let proxy = start(config(&target.server, "cache.wait = '1m'"));
    let fields = "cache-tag: t\r\ncontent-length: 3";

    for words in ["a.test/", "--all", "--tag t"] {
        for has_head in [false, true] {
            let mut client = send(&proxy, "GET /", &[]);
            let mut fetch = target.next();
            if has_head {
                fetch.begin(fields);
                wait_until("the head", WAIT_TIMEOUT, || client.is_readable());
            }

            purge(&proxy, words).expect_success();
            let mut later = send(&proxy, "GET /", &[]);
            if !has_head {
                fetch.begin(fields);
            }
            fetch.write("old");
            assert_eq!(client.response("GET").text(), "old");

            target.next().respond("", "new");
            assert_eq!(later.response("GET").text(), "new", "{words}");
            assert_eq!(get(&proxy, "/", &[]).text(), "new", "{words}");
            purge(&proxy, "--all").expect_success();
        }
    }
}

#[test]
fn a_purge_reaches_all_nodes_and_those_that_return_later() {
    let app = app();
    let machines = Machines::new();
    let nodes = machines.start(&config(&app, "cache.ttl = '1h'"));
    let hits = |path| nodes.each_ref().map(|node| is_hit(node, path, &[]));
    assert_eq!([hits("/a"), hits("/b")], [[false; 3]; 2]);

    // A node that is connected twice drops one connection, and may miss a purge for a moment.
    wait_until("all nodes", WAIT_TIMEOUT, || purge(&nodes[0], "a.test/a").code == Some(0));
    assert_eq!([hits("/a"), hits("/b")], [[false; 3], [true; 3]]);

    machines.set_partitioned(&nodes, true);
    let partial = purge(&nodes[1], "a.test/b");
    assert!(
        partial.code == Some(1) && partial.stderr.contains("2 of the other nodes"),
        "{}",
        partial.stderr
    );
    assert_eq!(hits("/b"), [true, false, true]);

    machines.set_partitioned(&nodes, false);
    for node in [&nodes[0], &nodes[2]] {
        wait_until("the purge", WAIT_TIMEOUT, || !is_hit(node, "/b", &[]));
    }
    assert_eq!(hits("/a"), [true; 3]);
}

#[test]
fn no_page_outlasts_its_version_but_all_outlast_a_reload() {
    let [one, two, three] = ["one", "two", "three"].map(Origin::start);
    let proxy = start(config(&one, "cache.ttl = '1h'"));
    get(&proxy, "/", &[]);
    proxy.reload(
        config(&one, "cache.ttl = '1h'\ncompress = true")
            .target(&three)
            .route("path = '/x'", "pool = 'app'"),
    );
    assert!(is_hit(&proxy, "/", &[]));

    proxy.reload(config(&two, "cache.ttl = '1h'"));
    assert_eq!(get(&proxy, "/", &[]).origin(), "two");

    run_cli_on(&proxy, &["deploy", "app", &three.to_string()]).expect_success();
    assert_eq!(get(&proxy, "/", &[]).origin(), "three");
    assert!(is_hit(&proxy, "/", &[]));

    let _new = upgrade(&proxy);
    proxy.wait_exit(3 * WAIT_TIMEOUT);
    assert_eq!([(); 2].map(|()| is_hit(&proxy, "/", &[])), [false, true]);
}

#[test]
fn the_response_of_a_target_that_was_removed_meanwhile_is_not_stored() {
    let old = ManualTarget::start();
    let new = Origin::start("new");
    let proxy = start(config(&old.server, "cache = true"));
    let mut client = send(&proxy, "GET /", &[]);
    let fetch = old.next();

    proxy.admin.add_target("app", &new);
    proxy.admin.remove_target("app", &old.server);
    fetch.respond("", "old");
    assert_eq!(status(&client.response("GET")), "fwd=uri-miss; detail=temporary-target");
    assert_eq!(get(&proxy, "/", &[]).origin(), "new");
}

/// A site with two aliases, and another site below one of them.
fn sites(app: &ScriptedServer, lines: &str) -> Config {
    let site =
        |host: &str| format!("[site.'{host}']\nlistener = 'web'\npool = 'app'\ncache.ttl = '1h'");
    let aliases = "aliases = ['www.a.test', '*.cdn.a.test']";
    Config::http().target(app).append(format!(
        "{}\n{aliases}\n{lines}\n{}",
        site("a.test"),
        site("b.cdn.a.test")
    ))
}

const HOSTS: [&str; 4] =
    ["host: a.test", "host: www.a.test", "host: eu.cdn.a.test", "host: b.cdn.a.test"];

#[test]
fn a_purge_and_a_change_cover_the_aliases_of_a_site() {
    let app = app();
    let proxy = start(sites(&app, ""));
    let misses = || HOSTS.map(|host| u8::from(!is_hit(&proxy, "/news", &[host])));
    misses();

    for (words, removed) in [
        ("https://a.test/news", [1, 1, 1, 0]),
        ("www.a.test/news", [1, 1, 1, 0]),
        ("--prefix a.test/n", [1, 1, 1, 0]),
        ("eu.cdn.a.test/news", [0, 0, 1, 0]),
        ("b.cdn.a.test/news", [0, 0, 0, 1]),
    ] {
        purge(&proxy, words).expect_success();
        assert_eq!(misses(), removed, "{words}");
    }

    send(&proxy, "DELETE /news", &["host: www.a.test"]).response("DELETE");
    assert_eq!(misses(), [1, 1, 0, 0]);
}

#[test]
fn listed_clients_purge_with_the_method_of_that_name() {
    let app = app();
    let lines = "cache.purge_from = '192.0.2.0/24'\ncache.ignore_query = 'utm_*'";
    let proxy = start(sites(&app, lines).listener("http.trust_forwarded = ['127.0.0.0/8']"));
    let pages = [("/a", 0), ("/a", 1), ("/a/caf%C3%A9", 0), ("/b?c", 0), ("/a", 3)];
    let misses = || pages.map(|(path, host)| u8::from(!is_hit(&proxy, path, &[HOSTS[host]])));
    misses();

    let listed = "x-forwarded-for: 192.0.2.1";
    let regex = "x-purge-method: regex";
    for (path, fields, status, removed) in [
        ("/a", &[listed][..], 200, [1, 1, 0, 0, 0]),
        ("/a/caf%c3%a9", &[listed], 200, [0, 0, 1, 0, 0]),
        ("/b?c&utm_source=d", &[listed], 200, [0, 0, 0, 1, 0]),
        ("/a/*", &[listed], 200, [0, 0, 1, 0, 0]),
        ("/a.*", &[listed, regex], 200, [1, 1, 1, 0, 0]),
        ("/a/.*", &[listed], 200, [0, 0, 1, 0, 0]),
        ("/", &[listed, "x-magento-tags-pattern: cat_p_1"], 200, [1, 1, 1, 1, 0]),
        ("/(a%7Cb)", &[listed, regex], 200, [1, 1, 1, 1, 0]),
        ("/a", &["x-forwarded-for: 198.51.100.1"], 403, [0; 5]),
        ("/*", &[], 403, [0; 5]),
    ] {
        let response = send(&proxy, &format!("PURGE {path}"), fields).response("PURGE");
        assert_eq!((response.status, response.header("number")), (status, None), "{path}");
        assert_eq!(misses(), removed, "{path}");
    }

    let elsewhere = send(&proxy, "PURGE /a", &[HOSTS[3], "x-status: 405"]).response("PURGE");
    assert_eq!(elsewhere.status, 405, "a route without the key forwards it");
}

#[test]
fn the_method_purge_passes_the_guards_first_and_reaches_all_nodes() {
    let app = app();
    let lines = "cache = { ttl = '1h', purge_from = '127.0.0.0/8' }";
    let guarded =
        format!("pool = 'app'\n{lines}\nforward_auth = {{ pool = 'app', path = '/auth' }}");
    let machines = Machines::new();
    let nodes = machines.start(&config(&app, lines).route("path = '/private/**'", guarded));
    let request =
        |path, fields| send(&nodes[0], &format!("PURGE {path}"), fields).response("PURGE");

    assert_eq!(request("/private/a", &["x-status: 401"]).status, 401);
    assert_eq!(request("/private/a", &[]).text(), "purged 0 stored responses\n");

    assert_eq!(nodes.each_ref().map(|node| is_hit(node, "/a", &[])), [false; 3]);
    assert_eq!(request("/a", &[]).text(), "purged 1 stored responses\n");
    for node in &nodes {
        wait_until("the purge", WAIT_TIMEOUT, || !is_hit(node, "/a", &[]));
    }
}
