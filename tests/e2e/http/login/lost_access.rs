//! What a user keeps after a logout, a changed rule or a removal: nothing.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::time::Duration;

use evenkeel_testkit::{ScriptedServer, TempDir, need, reserve_port};

use super::passwords::{HASH, TEAM, Team, basic};
use super::*;
use crate::pair::helpers::upgrade;
use crate::real::http::jwks::{Issuer, sign, status, token_of_key, wait_keys};

/// A target that sends one event in each response.
fn endless_events() -> ScriptedServer {
    ScriptedServer::start(|connection| {
        let mut reader = connection.into_reader();
        let Ok(_) = reader.head() else { return };
        let response = "HTTP/1.1 200 OK\r\ncontent-type: text/event-stream\r\n\
                        transfer-encoding: chunked\r\n\r\n7\r\ndata: 1\r\n";
        reader.stream().write_all(response.as_bytes()).unwrap();
        // The stream stays open until the balancer closes it.
        let _ = reader.bytes(1);
    })
}

/// Reads a response until it has this text.
#[track_caller]
fn read_until(stream: &mut TcpStream, text: &str) {
    let mut received = Vec::new();
    while !received.ends_with(text.as_bytes()) {
        let mut byte = [0];
        stream.read_exact(&mut byte).unwrap();
        received.extend(byte);
    }
}

#[test]
fn a_logout_ends_the_copies_and_websockets_of_only_its_own_session() {
    let team = Team::new("", TEAM);
    let [mut browser, mut other] = ["anna"; 2].map(|name| team.logged_in(name));
    let mut copy = browser.clone();
    let [mut socket, mut other_socket] = [&browser, &other].map(Browser::open_websocket);

    browser.open("/_login/team/logout");
    assert_eq!(copy.fetch("/").status, 401);
    assert!(copy.visit("/").text().contains("current-password"));
    socket.wait_for_close();
    assert!(other.fetch("/").status == 200 && other_socket.echoes());
}

#[test]
fn a_logout_at_a_provider_does_not_wait_for_the_token_to_expire() {
    for lifetime_s in [None, Some(3_600)] {
        let world = World::new(EDITORS);
        world.provider.state().refresh.lifetime_s = lifetime_s;
        let mut browser = world.logged_in();
        let mut copy = browser.clone();

        browser.open("/_login/staff/logout");
        assert_eq!(copy.fetch("/").status, 401);
        assert_eq!(copy.visit("/").status, 200);
    }
}

#[test]
fn a_user_who_leaves_the_group_loses_the_websocket() {
    let world = World::new(EDITORS);
    world.provider.state().refresh.lifetime_s = Some(1);
    let mut socket = world.logged_in().open_websocket();

    world.provider.edit(json!({ "claims": { "groups": ["guests"] } }));
    socket.wait_for_close();
}

#[test]
fn a_changed_rule_ends_only_the_websockets_of_those_whom_it_rejects() {
    let team = Team::new("", TEAM);
    let [mut anna, mut ben] = ["anna", "ben"].map(|name| team.logged_in(name).open_websocket());

    team.proxy.reload(team.config.replace("headers.x-user = 'sub'", "require.sub = 'anna'"));
    ben.wait_for_close();
    assert!(anna.echoes());
}

#[test]
fn a_new_secret_ends_the_websocket_of_a_session_without_a_refresh_token() {
    let world = World::new(EDITORS);
    let mut socket = world.logged_in().open_websocket();

    world.reload("secret.env = 'SECRET'", EDITORS);
    socket.wait_for_close();
}

#[test]
fn a_new_secret_of_the_nodes_ends_a_session_that_workers_have_cached() {
    let (dir, port) = (TempDir::new(), reserve_port());
    let secret = dir.write("secret", &"a".repeat(32));
    let sync =
        format!("{TEAM}\n[sync]\nbind = '{port}'\npeers = ['{port}']\nsecret.file = {secret:?}");
    let team = Team::new("", &sync);
    let mut browser = team.logged_in("anna");
    let mut statuses = || [(); 8].map(|()| browser.fetch("/").status);
    assert_eq!(statuses(), [200; 8]);

    dir.write("secret", &"b".repeat(32));
    team.proxy.reload(&team.config);
    assert_eq!(statuses(), [401; 8]);
}

#[test]
fn a_removed_user_loses_a_websocket_that_upgrades_have_moved() {
    let team = Team::new("", TEAM);
    let [mut anna, mut ben] = ["anna", "ben"].map(|name| team.logged_in(name).open_websocket());
    let mut script = team.browser().open_websocket_with(&basic("ben", "secret"));

    let _first = upgrade(&team.proxy);
    team.proxy.wait_exit(WAIT_TIMEOUT);
    let _second = upgrade(&team.proxy);

    team.command(&["ben", "--remove"], "");
    ben.wait_for_close();
    script.wait_for_close();
    assert!(anna.echoes());
}

#[test]
fn a_removed_user_of_basic_auth_loses_websockets_and_event_streams() {
    let origin = Origin::start("wiki");
    let events = endless_events();
    let config = |users: &[&str]| {
        let hashes = users.iter().map(|name| format!("basic_auth.hashes.{name} = '{HASH}'"));
        let guard = hashes.collect::<Vec<_>>().join("\n");
        let config = Config::http().target(&origin).add_pool("events", [&events], "");
        let config =
            config.route("header.x-events = '1'", format!("pool = 'events'\norder = 1\n{guard}"));
        config.route("path = '/**'", format!("pool = 'app'\n{guard}"))
    };
    let proxy = start_node(&config(&["anna", "ben"]));
    let browser = Browser::new(proxy.web());

    let [mut anna, mut ben] =
        ["anna", "ben"].map(|name| browser.open_websocket_with(&basic(name, "secret")));
    let mut stream = browser.begin_request(&format!("x-events: 1\r\n{}", basic("ben", "secret")));
    read_until(&mut stream, "data: 1");

    proxy.reload(config(&["anna"]));
    ben.wait_for_close();
    let mut rest = String::new();
    stream.read_to_string(&mut rest).unwrap();
    assert_eq!(rest.trim(), "", "the stream must not look complete");
    assert!(anna.echoes());
}

#[test]
fn a_websocket_ends_when_a_login_replaces_basic_auth() {
    let origin = Origin::start("wiki");
    let config = |guard: &str| {
        Config::http()
            .target(&origin)
            .route("path = '/**'", format!("pool = 'app'\n{guard} = '{HASH}'"))
    };
    let proxy = start_node(&config("basic_auth.hashes.ben"));
    let mut ben = Browser::new(proxy.web()).open_websocket_with(&basic("ben", "secret"));

    proxy.reload(config("login.hashes.anna"));
    ben.wait_for_close();
}

#[test]
fn a_websocket_without_a_user_ends_only_when_a_new_rule_rejects_it() {
    let origin = Origin::start("terminal");
    let plain = || Config::http().target(&origin);
    let password = format!("pool = 'app'\nbasic_auth.hashes.ben = '{HASH}'");
    let stricter = [
        plain().listener("deny = ['127.0.0.0/8']"),
        plain().route("path = '/**'", "pool = 'app'\nallow = ['192.0.2.0/24']"),
        plain().route("path = '/'", &password),
        plain().route("path = '/'", "respond.status = 403"),
    ];
    let proxy = start_node(&plain());

    for config in stricter {
        proxy.reload(plain());
        let mut socket = Browser::new(proxy.web()).open_websocket_with("");
        proxy.reload(plain().listener("deny = ['192.0.2.0/24']").route("path = '/a'", &password));
        std::thread::sleep(Duration::from_millis(500));
        assert!(socket.echoes());

        proxy.reload(config);
        socket.wait_for_close();
    }
}

#[test]
fn a_websocket_ends_once_no_route_is_left_for_it() {
    let origin = Origin::start("terminal");
    let config = |name: &str, path: &str| {
        let config = Config::http().target(&origin).without_default_pool();
        config.route(format!("path = '{path}'"), format!("name = '{name}'\npool = 'app'"))
    };
    let proxy = start_node(&config("a", "/**"));
    let mut socket = Browser::new(proxy.web()).open_websocket_with("");

    proxy.reload(config("b", "/"));
    std::thread::sleep(Duration::from_millis(500));
    assert!(socket.echoes());
    proxy.reload(config("b", "/other"));
    socket.wait_for_close();
}

#[test]
fn a_websocket_loses_the_address_that_a_formerly_trusted_proxy_has_reported() {
    let origin = Origin::start("terminal");
    let config = |proxies: &str| {
        let config = Config::http().target(&origin);
        let config = config.listener(format!("http.trust_forwarded = ['{proxies}']"));
        config.route("path = '/**'", "pool = 'app'\nallow = ['192.0.2.0/24']")
    };
    let proxy = start_node(&config("127.0.0.0/8"));
    let mut socket =
        Browser::new(proxy.web()).open_websocket_with("x-forwarded-for: 192.0.2.1\r\n");

    proxy.reload(config("127.0.0.0/16"));
    std::thread::sleep(Duration::from_millis(500));
    assert!(socket.echoes());
    proxy.reload(config("198.51.100.0/24"));
    socket.wait_for_close();
}

#[test]
fn a_websocket_gets_the_address_that_a_newly_trusted_proxy_has_reported() {
    let origin = Origin::start("terminal");
    let plain = || Config::http().target(&origin);
    let proxy = start_node(&plain());
    let [mut allowed, mut other] = ["192.0.2.1", "198.51.100.1"].map(|address| {
        Browser::new(proxy.web()).open_websocket_with(&format!("x-forwarded-for: {address}\r\n"))
    });

    let trusting = plain().listener("http.trust_forwarded = ['127.0.0.0/8']");
    proxy.reload(trusting.route("path = '/**'", "pool = 'app'\nallow = ['192.0.2.0/24']"));
    other.wait_for_close();
    std::thread::sleep(Duration::from_millis(500));
    assert!(allowed.echoes());
}

#[test]
fn a_websocket_keeps_its_address_while_the_list_of_proxies_has_no_content() {
    let (origin, unreachable) = (Origin::start("terminal"), reserve_port());
    let config = |proxies: &str| {
        let config = Config::http().target(&origin);
        let config = config.listener(format!("http.trust_forwarded = ['{proxies}']"));
        config.route("path = '/**'", "pool = 'app'\nallow = ['192.0.2.0/24']")
    };
    let proxy = start_node(&config("127.0.0.0/8"));
    let browser = Browser::new(proxy.web());
    let mut socket = browser.open_websocket_with("x-forwarded-for: 192.0.2.1\r\n");

    proxy.reload(config("list:cdn").append(format!("[list.cdn]\nurl = 'http://{unreachable}/'")));
    std::thread::sleep(Duration::from_millis(1500));
    assert!(socket.echoes());
}

#[test]
fn a_websocket_ends_only_if_its_route_no_longer_takes_its_kind_of_credentials() {
    let (origin, dir) = (Origin::start("terminal"), TempDir::new());
    let passwords = format!("basic_auth.hashes.ben = '{HASH}'");
    let tokens = format!("jwt.secret.file = {:?}", dir.write("secret", &"a".repeat(32)));
    let config = |guards: &[&str]| {
        let keys = format!("pool = 'app'\n{}", guards.join("\n"));
        Config::http().target(&origin).route("path = '/**'", keys)
    };
    let proxy = start_node(&config(&[&passwords]));
    let browser = Browser::new(proxy.web());
    let mut earlier = browser.open_websocket_with(&basic("ben", "secret"));

    proxy.reload(config(&[&passwords, &tokens]));
    let mut later = browser.open_websocket_with(&basic("ben", "secret"));
    std::thread::sleep(Duration::from_millis(500));
    assert!(earlier.echoes() && later.echoes());

    proxy.reload(config(&[&tokens]));
    earlier.wait_for_close();
    later.wait_for_close();
}

#[test]
fn a_websocket_without_a_user_lasts_while_a_login_is_skipped_for_its_address() {
    let origin = Origin::start("terminal");
    let plain = || Config::http().target(&origin);
    let config = |network: &str| {
        let keys = format!("login.hashes.anna = '{HASH}'\nlogin.skip_from = '{network}'");
        plain().route("path = '/**'", format!("pool = 'app'\n{keys}"))
    };
    let proxy = start_node(&plain());
    let mut socket = Browser::new(proxy.web()).open_websocket_with("");

    proxy.reload(config("127.0.0.0/8"));
    std::thread::sleep(Duration::from_millis(500));
    assert!(socket.echoes());
    proxy.reload(config("192.0.2.0/24"));
    socket.wait_for_close();
}

#[test]
fn a_new_deny_ends_an_event_stream_and_a_websocket_that_an_upgrade_has_moved() {
    let origin = Origin::start("terminal");
    let events = endless_events();
    let config = |rule: &str| {
        let config = Config::http().target(&origin).add_pool("events", [&events], "");
        let config =
            config.route("header.x-events = '1'", format!("pool = 'events'\norder = 1\n{rule}"));
        config.route("path = '/**'", format!("pool = 'app'\n{rule}"))
    };
    let proxy = start_node(&config(""));
    let browser = Browser::new(proxy.web());
    let mut socket = browser.open_websocket_with("");
    let mut stream = browser.begin_request("x-events: 1\r\naccept: text/event-stream\r\n");
    read_until(&mut stream, "data: 1");

    let _new_process = upgrade(&proxy);
    assert!(socket.echoes());
    proxy.reload(config("deny = ['127.0.0.0/8']"));
    socket.wait_for_close();
    let mut rest = String::new();
    stream.read_to_string(&mut rest).unwrap();
    assert_eq!(rest.trim(), "", "the stream must not look complete");
}

#[test]
fn a_websocket_is_judged_with_the_headers_of_its_request() {
    let origin = Origin::start("terminal");
    let config = |name: &str, rule: &str| {
        let keys = format!("name = '{name}'\npool = 'app'\norder = 1\n{rule}");
        let config = Config::http().target(&origin).route("header.x-key = '1'", keys);
        config.route("path = '/**'", format!("name = '{name}-rest'\nrespond.status = 403"))
    };
    let proxy = start_node(&config("a", ""));
    let mut socket = Browser::new(proxy.web()).open_websocket_with("x-key: 1\r\n");

    proxy.reload(config("b", ""));
    std::thread::sleep(Duration::from_millis(500));
    assert!(socket.echoes());
    proxy.reload(config("c", "deny = ['127.0.0.0/8']"));
    socket.wait_for_close();
}

#[test]
fn a_websocket_stays_subject_to_the_route_that_has_handed_it_over() {
    let origin = Origin::start("terminal");
    let folder = TempDir::new();
    let config = |name: &str, users: &[&str]| {
        let hashes = users.iter().map(|name| format!("basic_auth.hashes.{name} = '{HASH}'\n"));
        let keys = format!(
            "name = '{name}'\nfiles.root = {:?}\nnext_route.404 = 'app'\n{}",
            folder.path(),
            hashes.collect::<String>()
        );
        let config = Config::http().target(&origin).route("path = '/**'", keys);
        config.route("handed_over = true", "name = 'app'\npool = 'app'")
    };
    let proxy = start_node(&config("a", &["anna", "ben"]));
    let browser = Browser::new(proxy.web());
    let [mut anna, mut ben] =
        ["anna", "ben"].map(|name| browser.open_websocket_with(&basic(name, "secret")));

    proxy.reload(config("b", &["anna"]));
    ben.wait_for_close();
    assert!(anna.echoes());
}

#[test]
fn a_websocket_ends_when_its_next_route_gets_another_name_and_denies_it() {
    let (origin, folder) = (Origin::start("terminal"), TempDir::new());
    let config = |name: &str, rules: &str| {
        let keys = format!("files.root = {:?}\nnext_route.404 = '{name}'", folder.path());
        let config = Config::http().target(&origin).route("path = '/**'", keys);
        config.route("handed_over = true", format!("name = '{name}'\npool = 'app'\n{rules}"))
    };
    let proxy = start_node(&config("a", ""));
    let mut socket = Browser::new(proxy.web()).open_websocket_with("");
    assert!(socket.echoes());

    proxy.reload(config("b", "deny = ['127.0.0.0/8']"));
    socket.wait_for_close();
}

#[test]
fn a_websocket_ends_when_one_of_its_two_routes_loses_its_user() {
    let (origin, folder) = (Origin::start("terminal"), TempDir::new());
    let config = |[first, last]: [&str; 2]| {
        let keys = format!(
            "files.root = {:?}\nnext_route.404 = 'app'\nbasic_auth.hashes.{first} = '{HASH}'",
            folder.path()
        );
        let config = Config::http().target(&origin).route("path = '/**'", keys);
        let keys = format!("name = 'app'\npool = 'app'\nbasic_auth.hashes.{last} = '{HASH}'");
        config.route("handed_over = true", keys)
    };

    for users in [["anna", "ben"], ["ben", "anna"]] {
        let proxy = start_node(&config(["ben", "ben"]));
        let mut ben = Browser::new(proxy.web()).open_websocket_with(&basic("ben", "secret"));
        proxy.reload(config(users));
        ben.wait_for_close();
    }
}

fn bearer_field(token: &str) -> String {
    format!("authorization: Bearer {token}\r\n")
}

#[test]
#[ignore = "needs python3"]
fn a_websocket_ends_when_one_of_its_two_routes_gets_another_key() {
    need!("python3");
    let (origin, dir, folder) = (Origin::start("terminal"), TempDir::new(), TempDir::new());
    let [old, new] = ["a", "b"].map(|name| dir.write(name, &name.repeat(32)));
    let config = |last: &std::path::Path| {
        let root = folder.path();
        let keys =
            format!("files.root = {root:?}\nnext_route.404 = 'app'\njwt.secret.file = {old:?}");
        let config = Config::http().target(&origin).route("path = '/**'", keys);
        config.route(
            "handed_over = true",
            format!("name = 'app'\npool = 'app'\njwt.secret.file = {last:?}"),
        )
    };
    let proxy = start_node(&config(&old));
    let token = sign(&"a".repeat(32), None, json!({ "sub": "anna" }));
    let mut socket = Browser::new(proxy.web()).open_websocket_with(&bearer_field(&token));
    assert!(socket.echoes());

    proxy.reload(config(&new));
    socket.wait_for_close();
}

#[test]
#[ignore = "needs python3"]
fn a_new_claim_rule_or_secret_ends_the_websockets_of_the_tokens_that_it_rejects() {
    need!("python3");
    let origin = Origin::start("terminal");
    let dir = TempDir::new();
    let secret = "a".repeat(32);
    let file = dir.write("secret", &secret);
    let config = |rule: &str| {
        Config::http().target(&origin).listener(format!("jwt.secret.file = {file:?}\n{rule}"))
    };
    let proxy = start_node(&config(""));
    let [mut anna, mut ben] = ["anna", "ben"].map(|name| {
        let token = sign(&secret, None, json!({ "sub": name }));
        Browser::new(proxy.web()).open_websocket_with(&bearer_field(&token))
    });

    let _new_process = upgrade(&proxy);
    proxy.reload(config("jwt.require.sub = 'anna'"));
    ben.wait_for_close();
    assert!(anna.echoes());

    dir.write("secret", &"b".repeat(32));
    proxy.reload(config("jwt.require.sub = 'anna'"));
    anna.wait_for_close();
}

#[test]
#[ignore = "needs python3"]
fn a_key_that_the_issuer_withdraws_ends_only_its_own_websockets() {
    need!("python3");
    let origin = Origin::start("terminal");
    let issuer = Issuer::start();
    issuer.publish(1);
    let keys = format!("jwt.jwks = '{}'", issuer.url("/keys"));
    let proxy = start_node(&Config::http().target(&origin).listener(keys));
    wait_keys(&proxy, "web");
    let [mut kept, mut withdrawn] = [0, 1].map(|key| {
        Browser::new(proxy.web()).open_websocket_with(&bearer_field(&token_of_key(key)))
    });

    // A token with an unknown key has the keys fetched again.
    issuer.publish(0);
    assert_eq!(status(&proxy, &token_of_key(2)), 401);
    withdrawn.wait_for_close();
    assert!(kept.echoes());
}
