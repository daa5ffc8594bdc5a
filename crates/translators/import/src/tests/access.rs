//! The translation admits no request that the original might reject.

use std::net::IpAddr;

use evenkeel_config::{Action, Config};
use evenkeel_route::{Request, RouteTable};
use evenkeel_types::SplitMix64;

use super::{around, checked, translate};
use crate::Dialect::{Caddy, Haproxy, Nginx, Pen};
use crate::Status;

#[derive(Debug, Clone, Copy)]
struct TestRequest {
    method: &'static str,
    host: &'static str,
    path: &'static str,
    from: [u8; 4],
    /// The value of `x-tag`.
    tag: &'static str,
}

const GET: TestRequest =
    TestRequest { method: "GET", host: "a.test", path: "/", from: [10, 0, 0, 1], tag: "" };

impl Request for TestRequest {
    fn host(&self) -> &str {
        self.host
    }

    fn path(&self) -> &str {
        self.path
    }

    fn query(&self) -> &str {
        ""
    }

    fn method(&self) -> &str {
        self.method
    }

    fn has_header(&self, name: &str, fits: &dyn Fn(&[u8]) -> bool) -> bool {
        name == "x-tag" && fits(self.tag.as_bytes())
    }

    fn client(&self) -> Option<IpAddr> {
        Some(self.from.into())
    }
}

/// Returns a function that checks whether the routes send a request to a pool.
fn reaches_pool(config: &Config) -> impl Fn(TestRequest) -> bool {
    let listener = &config.listeners[0];
    let routes = listener.routes();
    let table =
        RouteTable::build(&routes.iter().map(|route| route.when.clone()).collect::<Vec<_>>());
    move |request| {
        table.route(&request, |detour| listener.route_set().is_bypassed_by(detour)).is_ok_and(
            |found| found.is_none_or(|index| matches!(routes[index].action, Action::Pool(_))),
        )
    }
}

#[test]
fn untranslatable_lines_close_everything_they_may_apply_to() {
    let location = |inner| format!("location /a {{ {inner} proxy_pass http://z; }}");
    // With each, whether `/b` stays open.
    for (dialect, lines, is_narrow) in [
        (Haproxy, "http-request deny if { src,map_ip(geo) XX } { path_beg /a }", true),
        (Haproxy, "http-request deny unless { ssl_c_used } or { path /b }", true),
        (
            Haproxy,
            "http-request allow if { ssl_c_used }\nhttp-request deny if { path_beg /a }",
            true,
        ),
        (Haproxy, "http-request auth if { path_beg /a } !{ http_auth(staff) }", true),
        (Haproxy, "http-request deny if { path_beg /a } { path_reg (x)\\1 }", true),
        (Haproxy, "http-request set-path /x%[path]\nhttp-request deny if { path_beg /x/a }", false),
        (Haproxy, "http-request deny if undefined", false),
        (Haproxy, "http-request deny if { src office.example.com }", false),
        (Haproxy, "http-request deny if { path_sub // }", false),
        (Haproxy, "option http-restrict-req-hdr-names reject", false),
        (Haproxy, "http-request deny if { path_beg /a } { url_param(debug) 1 }", true),
        (Nginx, &location("if ($arg_debug = 1) { return 403; }"), true),
        (Nginx, &location("if ($cookie_role = guest) { return 403; }"), true),
        (
            Nginx,
            "set_real_ip_from 0.0.0.0/0; real_ip_header X-Forwarded-For; deny 192.0.2.1;",
            false,
        ),
        (Caddy, "authorize with staff", false),
        (Caddy, "firewall /etc/rules", false),
        (Caddy, "handle /a* {\nrate_limit\n}", true),
        (Caddy, "@x {\npath /a*\nmaxmind_geolocation\n}\nabort @x", true),
        (Caddy, "@x `{time.now.year} > 2000`\nrespond @x 403", false),
        (Caddy, "request_header X-Tag a\n@x header X-Tag a\nrespond @x 403", false),
        (Caddy, "reverse_proxy /a* y {\nhandle_response {\nerror 403\n}\n}", true),
        (Caddy, "handle_path /a* {\nforward_auth y {\nuri /\n}\n}", true),
        (Caddy, "try_files {path} /index.html", false),
        (Haproxy, "use-server last if { ssl_c_used }", false),
        (Haproxy, "http-request lua.check", false),
        (Haproxy, "http-response deny if { status 500 }", false),
        (Haproxy, "use_backend %[hdr(host)]", false),
        (Haproxy, "filter spoe engine firewall", false),
        (Haproxy, "reqideny ^/a", false),
        (Nginx, &location("auth_request /check?a=$arg_a;"), true),
        (Nginx, &location("secure_link_secret word;"), true),
        (Nginx, &location("if ($blocked) { return 403; }"), true),
        (Nginx, &location("set_real_ip_from 10.0.0.1; allow 10.0.0.0/8; deny all;"), true),
        (Nginx, &location("try_files $uri =404;"), true),
        (Nginx, "rewrite ^/a /$pid last;", true),
        (Nginx, "location ~ (?<!b)/a { deny all; }", false),
        (Nginx, "location /a+b { deny all; }", true),
        (Nginx, "listen unix:/run/a.sock; allow 10.0.0.1; deny all;", false),
        (Nginx, "modsecurity on;", false),
        (Nginx, "listen 80 proxy_protocol;", false),
        (Nginx, "listen 443 ssl;", false),
        (Pen, "http\nacl zero deny 10.0.0.1", false),
    ] {
        let (translation, config) = checked(dialect, &around(dialect, lines));
        let passes = ["/a", "/b"].map(|path| reaches_pool(&config)(TestRequest { path, ..GET }));
        assert_eq!(
            (passes, translation.notes[0].status),
            ([false, is_narrow], Status::Closed),
            "{}",
            translation.toml
        );
    }
}

#[test]
fn connections_are_closed_out_and_headers_withheld() {
    for (dialect, text, wanted) in [
        (
            Pen,
            "pen 80 a\nacl 0 permit 10.0.0.1\nacl 0 deny country XX",
            "allow = [\"10.0.0.1/32\"]",
        ),
        (Pen, "pen 80 a\nacl 0 permit 10.1.1.1 255.0.0.0", "allow = []"),
        (Pen, "pen -R 80 a", "pool = \"refused\""),
        (Haproxy, "listen a\nbind :80 interface eth1\nserver a a:1", "pool = \"refused\""),
        (
            Haproxy,
            &around(Haproxy, "tcp-request connection reject if { src_conn_cur gt 9 }"),
            "allow = []",
        ),
        (
            Haproxy,
            &around(Haproxy, "http-request set-header X-User %[ssl_c_s_dn]"),
            "remove = [\"x-user\", \"forwarded\"]",
        ),
        (Haproxy, &around(Haproxy, "unique-id-header X-Id"), "remove = [\"x-id\", \"forwarded\"]"),
        (
            Haproxy,
            &around(Haproxy, "option originalto"),
            "remove = [\"x-original-to\", \"forwarded\"]",
        ),
        (
            Haproxy,
            &around(Haproxy, "http-request set-header X-Ip %[hdr(x-forwarded-for)]"),
            "remove = [\"x-ip\", \"forwarded\"]",
        ),
        (
            Nginx,
            &around(
                Nginx,
                "set_real_ip_from 10.0.0.1; real_ip_header X-Forwarded-For; proxy_set_header X-Forwarded-For $remote_addr;",
            ),
            "x-forwarded-for = \"{client_ip}\"",
        ),
        (
            Nginx,
            &around(Nginx, "proxy_set_header X-User $remote_user;"),
            "remove = [\"x-user\", \"forwarded\"]",
        ),
    ] {
        let toml = checked(dialect, text).0.toml;
        assert!(toml.contains(wanted), "{toml}");
    }
}

#[test]
fn no_path_spelling_bypasses_a_denying_location() {
    let lines = "location /a/b { deny all; } location /a { proxy_pass http://y; } location ~ /\\.git { deny all; } \
        location ~ \\.png$ { proxy_pass http://x; }";
    let (translation, config) = checked(Nginx, &around(Nginx, lines));
    for path in ["/a/b", "//a//b", "/a%2Fb", "/a/x%2F.git", "/x%2F.git/a.png"] {
        assert!(
            !reaches_pool(&config)(TestRequest { path, ..GET }),
            "{path}\n{}",
            translation.toml
        );
    }
}

/// An ACL, and what it means.
type Acl = (&'static str, fn(&TestRequest) -> bool);

const ACLS: [Acl; 12] = [
    ("path_beg /a", |asked| asked.path.starts_with("/a")),
    ("path_beg -i /a/b", |asked| asked.path.to_lowercase().starts_with("/a/b")),
    ("path_end /b .c", |asked| asked.path.ends_with("/b") || asked.path.ends_with(".c")),
    ("path /a/b", |asked| asked.path == "/a/b"),
    ("hdr(host) a.test", |asked| asked.host == "a.test"),
    ("hdr_end(host) .test", |asked| asked.host.ends_with(".test")),
    ("method POST", |asked| asked.method == "POST"),
    ("src 10.0.0.0/8", |asked| asked.from[0] == 10),
    ("src 10.1.0.0/16 11.0.0.1", |asked| asked.from[1] == 1 || asked.from[0] == 11),
    ("hdr(x-tag) a", |asked| asked.tag.contains('a')),
    // The last two cannot be combined with all others.
    ("path_sub b", |asked| asked.path.contains('b')),
    ("hdr(x-tag) b", |asked| asked.tag.contains('b')),
];

#[test]
fn routes_match_the_rules_or_note_that_they_reject_more() {
    for seed in 0..200 {
        let kinds = if seed % 2 == 0 { ACLS.len() } else { ACLS.len() - 2 };
        let mut random = SplitMix64::new(seed);
        let mut pick = |count: usize| random.next_u64() as usize % count;
        let rules =
            [(); 4].map(|()| (pick(3) == 0, [(); 2].map(|()| (pick(3) > 0, ACLS[pick(kinds)]))));
        let lines = rules.map(|(admits, terms)| {
            let terms = terms
                .map(|(wanted, (acl, _))| format!("{}{{ {acl} }}", if wanted { "" } else { "!" }));
            format!("http-request {} if {}", if admits { "allow" } else { "deny" }, terms.join(" "))
        });
        let (translation, config) = checked(Haproxy, &around(Haproxy, &lines.join("\n")));
        let passes = reaches_pool(&config);
        let is_closed = translation.notes.iter().any(|note| note.status == Status::Closed);
        assert!(!is_closed || kinds == ACLS.len(), "seed {seed}: {}", translation.toml);
        for _ in 0..200 {
            let request = TestRequest {
                method: ["GET", "POST"][pick(2)],
                host: ["a.test", "b.test", "c"][pick(3)],
                path: ["/", "/a", "/a/b", "/A/b", "/a/b.c", "/a.c", "/b", "/abx"][pick(8)],
                from: [[10, 0, 0, 1], [10, 1, 0, 1], [11, 0, 0, 1], [12, 0, 0, 1]][pick(4)],
                tag: ["", "a", "b", "a, b"][pick(4)],
            };
            let is_admitted = |request: TestRequest| {
                let first = rules.iter().find(|(_, terms)| {
                    terms.iter().all(|(wanted, (_, holds))| holds(&request) == *wanted)
                });
                first.is_none_or(|(admits, _)| *admits)
            };
            // A rule for a path also keeps out its other letter cases.
            let is_denied_variant =
                request.path == "/A/b" && !is_admitted(TestRequest { path: "/a/b", ..request });
            let is_right = passes(request) == is_admitted(request)
                || ((is_closed || is_denied_variant) && !passes(request));
            assert!(is_right, "seed {seed}: {request:?}\n{lines:#?}\n{}", translation.toml);
        }
    }
}

#[test]
fn each_entry_of_a_long_list_keeps_its_effect() {
    let list = |line: &str| {
        (0..30).map(|at| line.replace('N', &at.to_string())).collect::<Vec<_>>().join("\n")
    };
    let map = format!("map $uri $bad {{ {} }}", list("/pN 1;"));
    let denials = list("http-request deny if { path /pN }");

    for (dialect, original) in [
        (Nginx, around(Nginx, &list("rewrite ^/pN$ /q redirect;"))),
        (Nginx, map + &around(Nginx, "if ($bad) { return 403; }")),
        (
            Haproxy,
            around(
                Haproxy,
                &format!("{}\n{denials}", list("http-request set-header x N if { path /pN }")),
            ),
        ),
        (
            Haproxy,
            around(Haproxy, &list("use_backend closed if { path /pN }"))
                + "backend closed\nmode http\nhttp-request deny",
        ),
        (
            Haproxy,
            around(
                Haproxy,
                &format!(
                    "http-request deny if {{ hdr_sub(x-tag) {} }}",
                    list("pN").replace('\n', " ")
                ),
            ),
        ),
        (Caddy, around(Caddy, &list("respond /pN 403"))),
    ] {
        let (translation, config) = checked(dialect, &original);
        let passes = ["/p0", "/p9", "/p29", "/x"]
            .map(|path| reaches_pool(&config)(TestRequest { path, tag: path, ..GET }));
        assert_eq!(passes, [false, false, false, true], "{}", translation.toml);
    }
}

#[test]
fn client_addresses_from_an_untranslated_header_need_a_decision() {
    let status = |lines: &str| {
        let notes = checked(Nginx, &around(Nginx, lines)).0.notes;
        notes.iter().find(|note| note.why.contains("the proxy in front")).unwrap().status
    };
    let stock = "set_real_ip_from 10.0.0.0/8; set_real_ip_from 172.16.0.0/12; \
        set_real_ip_from 192.168.0.0/16;";

    assert_eq!(status("set_real_ip_from 10.0.0.1;"), Status::Required);
    assert_eq!(status(&format!("{stock} real_ip_header True-Client-IP;")), Status::Required);
    assert_eq!(status(&format!("{stock} real_ip_header X-Real-IP;")), Status::Required);
}

#[test]
fn a_variable_of_an_auth_service_never_has_its_earlier_value() {
    let lines = "location /a { set $u $http_x_user; auth_request /auth; root /srv;
                               auth_request_set $u $upstream_http_x_auth; try_files $uri @app; }
                 location @app { proxy_set_header X-User $u; proxy_pass http://app; }
                 location = /auth { internal; proxy_pass http://auth; }";
    let translation = translate(Nginx, &around(Nginx, lines)).unwrap();

    let toml = translation.toml;
    assert!(
        toml.contains("headers.x-user = \"x-auth\"") && !toml.contains("{header:x-user}"),
        "{toml}"
    );
}

#[test]
fn a_target_gets_the_last_value_of_a_variable_of_an_auth_service() {
    for (lines, wanted) in [
        ("grpc_set_header X-User $u; grpc_pass a:1;", "forward_auth.headers.x-user = \"x-auth\""),
        (
            "auth_request_set $u fixed; proxy_set_header X-User $u; proxy_pass http://a;",
            "set.x-user = \"fixed\"",
        ),
        (
            "proxy_set_header X-User \"a $u\"; proxy_pass http://a;",
            "remove = [\"x-user\", \"forwarded\"]",
        ),
    ] {
        let lines = format!(
            "location /a {{ set $u b; auth_request /auth; auth_request_set $u $upstream_http_x_auth; {lines} }}
             location = /auth {{ internal; proxy_pass http://auth; }}"
        );
        let toml = translate(Nginx, &around(Nginx, &lines)).unwrap().toml;
        assert!(toml.contains(wanted), "{wanted}\n{toml}");
    }
}

#[test]
fn a_rule_that_reads_an_identity_header_needs_a_decision() {
    let guarded = "location /a { auth_request /auth; auth_request_set $u $upstream_http_x_auth;
                                 proxy_set_header X-User $u; proxy_pass http://z; }
                   location = /auth { internal; proxy_pass http://auth; }";
    for rule in ["if ($http_x_user) { return 403; }", "proxy_set_header X-Copy $http_x_user;"] {
        let lines = format!("{guarded} location /b {{ {rule} proxy_pass http://z; }}");
        let note = &translate(Nginx, &around(Nginx, &lines)).unwrap().notes[0];
        assert!(note.status == Status::Required && note.why.contains("x-user"), "{note:?}");
    }
}

#[test]
fn referers_that_routes_would_judge_differently_are_closed() {
    let test = "if ($invalid_referer) { return 403; }";
    for lines in [
        format!("location /a {{ valid_referers *.a.test w.a.test/b/; {test} }}"),
        format!(
            "valid_referers a.test; set $a $invalid_referer; location /a {{ valid_referers b.test; {test} }}"
        ),
    ] {
        let notes = translate(Nginx, &around(Nginx, &lines)).unwrap().notes;
        assert_eq!(notes[0].status, Status::Closed, "{lines}");
    }
}

#[test]
fn a_directive_that_cannot_restrict_access_needs_a_decision_and_closes_nothing() {
    let script = |param: &str| {
        format!(
            "location /app {{ fastcgi_pass z:9000; fastcgi_param SCRIPT_FILENAME /srv/a.php; \
             fastcgi_param {param}; }}"
        )
    };
    let worst = |dialect, lines: &str| {
        let notes = checked(dialect, &around(dialect, lines)).0.notes;
        [Status::Closed, Status::Required]
            .into_iter()
            .find(|status| notes.iter().any(|note| note.status == *status))
    };

    for (dialect, lines) in [
        (Haproxy, "filter bwlim-out a default-limit 1m\nhttp-response set-bandwidth-limit a"),
        (Haproxy, "srvtimeout 5000"),
        (Nginx, "grpc_next_upstream_timeout 5s;"),
        (Nginx, &script("HTTP_X_CIPHER $ssl_cipher")),
        (Caddy, "reverse_proxy /a z {\ntransport http {\nidle_conn_timeout 5s\n}\n}"),
    ] {
        assert_eq!(worst(dialect, lines), Some(Status::Required), "{lines}");
    }
    assert_eq!(worst(Nginx, &script("HTTP_X_FORWARDED_FOR $proxy_add_x_forwarded_for")), None);
    assert_eq!(worst(Nginx, &script("PHP_ADMIN_VALUE $ssl_cipher")), Some(Status::Closed));
}
