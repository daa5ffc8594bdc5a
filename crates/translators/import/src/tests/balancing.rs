//! The settings that choose a target have their counterparts, or need a decision.

use super::completeness::assert_complete;
use super::{around, checked};
use crate::Dialect::{self, Caddy, Haproxy, Nginx};

#[track_caller]
fn assert_needs_decision(dialect: Dialect, original: &str, words: &str) {
    let translation = checked(dialect, original).0;
    let mut notes = translation.notes.iter().filter(|note| note.status.needs_decision());
    assert!(notes.any(|note| note.why.contains(words)), "{words}\n{}", translation.toml);
}

#[test]
fn pools_do_not_share_the_name_of_a_cookie() {
    let original = |others: &str| {
        let policy = "{\nlb_policy cookie\n}";
        around(
            Caddy,
            &format!("reverse_proxy /a a:1 b:1 {policy}\nreverse_proxy /b {others} {policy}"),
        )
    };
    assert_complete(Caddy, &original("c:1 d:1"), &["cookie = \"lb\"", "cookie = \"lb-2\""]);
    assert_needs_decision(Caddy, &original("a:2 b:2"), "each pool has its own cookie");
}

#[test]
fn hashes_of_requests_keep_their_parts() {
    let nginx = |key: &str| format!("upstream z {{ hash {key}; server a; }} {}", around(Nginx, ""));
    for (dialect, original, parts) in [
        (Haproxy, around(Haproxy, "balance uri whole"), r#"["path", "query"]"#),
        (Haproxy, around(Haproxy, "balance hdr(Host)"), r#"["host"]"#),
        (Haproxy, around(Haproxy, "balance hash req.cook(Id)"), r#"["cookie:Id"]"#),
        (Nginx, nginx("$scheme$host$request_uri consistent"), r#"["host", "path", "query"]"#),
        (Nginx, nginx("$http_x_user:$arg_a"), r#"["header:x-user", "query:a"]"#),
        (Caddy, around(Caddy, "reverse_proxy /a a b {\nlb_policy query id\n}"), r#"["query:id"]"#),
    ] {
        assert_complete(dialect, &original, &[&format!("hash_by = {parts}")]);
    }
    assert_needs_decision(Nginx, &nginx("$uri$request_body"), "no such setting");
}

#[test]
fn the_bindings_of_haproxy_are_translated() {
    let original =
        |lines: &str| around(Haproxy, &format!("stick-table type string size 1k\n{lines}"));
    for (lines, wanted) in [
        ("stick match src\nstick store-request src", &["by = \"client-ip\"", "ttl = \"30d\""][..]),
        (
            "cookie S insert dynamic domain .a.test attr SameSite=None",
            &["domain = \"a.test\"", "same_site = \"none\""],
        ),
        ("stick on req.hdr(a)\nstick store-response res.hdr(a)", &["learn = true"]),
        ("stick on req.hdr(session)", &["learn = false"]),
        ("balance hdr(session)\ndefault-server maxconn 1", &["learn = false"]),
        ("balance source\ndefault-server maxconn 1", &["by = \"client-ip\"", "wait = true"]),
        ("balance hdr(a)\ndefault-server maxconn 1", &["by = \"header:a\"", "wait = true"]),
    ] {
        assert_complete(Haproxy, &original(lines), wanted);
    }
    for lines in [
        "stick on src table other",
        "stick on src if { path /a }",
        "stick match req.hdr(a)\nstick store-response res.hdr(b)",
        "stick on src\ncookie S insert dynamic",
    ] {
        assert_needs_decision(Haproxy, &original(lines), "a pool binds");
    }
}

#[test]
fn nginx_retries_a_timeout_by_default() {
    let original = format!("upstream z {{ server a; server b; }} {}", around(Nginx, ""));
    assert_complete(Nginx, &original, &[r#""failure", "timeout"]"#]);
}

#[test]
fn a_server_template_discovers_its_targets() {
    for (rest, wanted) in [
        ("3 app.test:80 check port 81", ["dns = \"app.test:80\"", "health.port = 81"]),
        (
            "1-9 _http._tcp.app.test resolvers dns init-addr none",
            ["dns = \"_http._tcp.app.test\"", "10.0.0.53:53"],
        ),
    ] {
        let original = format!(
            "resolvers dns\nnameserver a 10.0.0.53:53\nlisten web\nmode http\nbind :80\n\
             errorfile 503 robots.http\nserver-template app {rest}"
        );
        assert_complete(Haproxy, &original, &wanted);
    }
}

#[test]
fn other_uses_of_a_userlist_are_closed() {
    for condition in [
        "if { http_auth(a) }",
        "unless { http_auth(a) } { src 10.0.0.1 }",
        "if !{ http_auth(a) } || { path /a }",
        "unless { http_auth(none) }",
        "unless { http_auth(a) }\nhttp-request auth unless { http_auth(b) }",
    ] {
        let users =
            "userlist a\nuser a insecure-password a\nuserlist b\nuser b insecure-password b";
        let original = around(Haproxy, &format!("http-request auth {condition}")) + users;
        assert_needs_decision(Haproxy, &original, "one `userlist`");
    }
}

#[test]
fn a_rate_limit_is_shared_within_a_site_or_needs_a_decision() {
    let zone = "limit_req_zone $binary_remote_addr zone=a:1m rate=1r/s;";
    let locations = "location /a { limit_req zone=a; proxy_pass http://a; }
        location /b { limit_req zone=a; proxy_pass http://b; }";
    assert_needs_decision(
        Nginx,
        &format!("{zone} {}", around(Nginx, locations)),
        "each counts separately",
    );

    let site = around(Nginx, &format!("server_name a.test; {locations}"));
    let original = format!("{zone} server {{ return 404; }} {site}");
    assert_complete(Nginx, &original, &["skip_guards = [\"rate_limit\"]"]);
    assert_eq!(checked(Nginx, &original).0.toml.matches("rate_limit.rate").count(), 1);
}

#[test]
fn haproxy_without_a_timeout_waits_for_slow_servers() {
    assert_complete(Haproxy, &around(Haproxy, ""), &["timeouts.response = \"1d\""]);
    assert_complete(Haproxy, "listen a\nbind :1\nserver a a:1", &["idle_timeout = \"1d\""]);
}

#[test]
fn the_settings_of_connections_to_targets_are_translated() {
    for (dialect, lines, wanted) in [
        (Haproxy, "option http-server-close", "max_idle = 0"),
        (Haproxy, "http-reuse never", "max_idle = 0"),
        (Haproxy, "default-server pool-max-conn 7", "max_idle = 7"),
        (Haproxy, "option accept-invalid-http-response", "lenient = true"),
        (Haproxy, "default-server ssl sni req.hdr(Host)", "server_name_from_host = true"),
        (Haproxy, "default-server ssl ssl-min-ver TLSv1.3", "min_version = \"1.3\""),
        (Caddy, "reverse_proxy /a a b {\nfail_duration 9s\n}", "passive.eject_for = \"9s\""),
        (Caddy, "reverse_proxy /a a b {\nmax_fails 7\n}", "connect_errors = 7"),
    ] {
        assert_complete(dialect, &around(dialect, lines), &[wanted]);
    }
}

#[test]
fn a_difference_that_can_fail_a_request_needs_a_decision() {
    for (dialect, lines, words) in [
        (Haproxy, "option accept-invalid-http-request", "invalid requests"),
        (Haproxy, "option persist", "move to another"),
        (Haproxy, "balance url_param id\ndefault-server maxconn 1", "instead of waiting"),
        (Caddy, "reverse_proxy /a a {\nlb_try_duration 9s\n}", "does not wait"),
        (Caddy, "reverse_proxy /a a {\nlb_retries 3\nlb_try_interval 2s\n}", "does not wait"),
    ] {
        assert_needs_decision(dialect, &around(dialect, lines), words);
    }
}

#[test]
fn connections_to_targets_keep_their_maximum_age() {
    let original = format!("upstream z {{ server a; keepalive_time 5m; }} {}", around(Nginx, ""));
    assert_complete(Nginx, &original, &["max_connection_age = \"5m\""]);
}

#[test]
fn nginx_may_listen_on_a_range_of_ports() {
    let original = "stream { server { listen 5000-5010; proxy_pass a:1; } }";
    assert_complete(Nginx, original, &["bind = \"0.0.0.0:5000-5010\""]);
}
