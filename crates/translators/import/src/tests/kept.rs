//! Servers that need a decision are left to the original, and no others.

use super::{AnyFolder, Files};
use crate::Dialect::{self, Caddy, Haproxy, Nginx};
use crate::{KeptOriginal, SourceConfig, Status};

const PLAIN: &str = "server { server_name plain.test; location / { proxy_pass http://a; } }";

fn kept(dialect: Dialect, text: &str) -> KeptOriginal {
    kept_after("", dialect, text)
}

fn kept_after(earlier_copy: &str, dialect: Dialect, text: &str) -> KeptOriginal {
    let original = SourceConfig { dialect, name: "f", text, source: &Files, left_out: &[] };
    let kept = original.keep_original(earlier_copy).unwrap();
    let toml = &kept.translation.brief_toml;
    if kept.copy.is_some() {
        evenkeel_config::load(toml, "result", &AnyFolder)
            .unwrap_or_else(|why| panic!("{toml}\n{why}"));
    }
    kept
}

fn names(kept: &KeptOriginal) -> Vec<&str> {
    kept.servers.iter().map(|server| server.name.split_once(' ').unwrap().1).collect()
}

fn nginx(shared: &str, own: &str) -> KeptOriginal {
    kept(Nginx, &format!("http {{ {shared}\n{PLAIN}\nserver {{ server_name odd.test; {own} }}\n}}"))
}

#[track_caller]
fn assert_fails(kept: &KeptOriginal, why: &str) {
    let notes = &kept.translation.notes;
    assert!(
        notes.iter().any(|one| one.status == Status::Closed && one.why.contains(why)),
        "{notes:#?}"
    );
    assert_eq!(kept.copy, None);
}

#[test]
fn without_a_decision_the_result_is_that_of_a_plain_import() {
    let kept = kept(Nginx, PLAIN);
    assert_eq!((kept.copy, kept.servers), (None, Vec::new()));
    assert_eq!(kept.translation, super::translate(Nginx, PLAIN).unwrap());
}

#[test]
fn the_result_leaves_its_user_to_the_service() {
    let nginx = format!("user www-data;\nhttp {{\n{PLAIN}\n}}");
    let haproxy =
        "global\nuser haproxy\nchroot /a\nlisten web\nmode http\nbind :80\nserver a 10.0.0.1:80";

    for (dialect, text) in [(Nginx, &*nginx), (Haproxy, haproxy)] {
        assert!(super::translate(dialect, text).unwrap().toml.contains("privileges"));
        assert!(!kept(dialect, text).translation.toml.contains("privileges"));
    }
}

#[test]
fn a_server_is_forwarded_for_its_own_lines_and_for_those_that_it_uses() {
    let own = nginx("", "secure_link $arg_a;");
    assert_eq!(names(&own), ["server odd.test"]);
    assert!(own.servers[0].decisions[0].quote.contains("secure_link"));
    assert!(own.translation.notes.iter().all(|note| !note.status.needs_decision()));

    let shared = nginx("secure_link $arg_a;", "");
    assert_eq!(names(&shared), ["server plain.test", "server odd.test"]);
    assert!(shared.translation.notes.iter().all(|note| !note.status.needs_decision()));
}

#[test]
fn the_copy_of_nginx_listens_only_on_loopback_and_knows_the_public_port() {
    let lines = "listen 28100; listen [::]:80; secure_link $arg_a; return 200 '${server_port}$server_ports';";
    let copy = nginx("", lines).copy.unwrap();

    let listens: Vec<_> = copy.lines().filter(|line| line.contains("listen")).collect();
    assert_eq!(listens, ["        listen 127.0.0.1:28200 proxy_protocol;"]);
    assert!(copy.contains("\"${proxy_protocol_server_port}$server_ports\""), "{copy}");
}

#[test]
fn a_server_that_would_not_know_its_client_is_not_forwarded() {
    let odd = "secure_link $arg_a;";
    let tls = "listen 443 ssl; ssl_certificate a; ssl_certificate_key b; ssl_client_certificate c;";

    assert_fails(&nginx("", &format!("{odd} listen unix:/run/a;")), "unix socket");
    assert_fails(&nginx("", &format!("{odd} {tls} ssl_verify_client on;")), "client certificates");
    assert_fails(&nginx("set_real_ip_from 10.0.0.1; real_ip_header X-A;", odd), "from a header");
    assert_fails(
        &nginx("", &format!("{odd} location / {{ set_real_ip_from ::1; }}")),
        "from a header",
    );

    let by_header = format!("{odd} if ($http_x_forwarded_for) {{ return 403; }}");
    assert_fails(&nginx("", &by_header), "X-Forwarded");
    assert_fails(&nginx("geo $a { proxy 10.0.0.1; }", odd), "X-Forwarded");
    let text = "listen web\nbind :80\nmode http\nhttp-request set-src hdr(X-Forwarded-For)";
    assert_fails(&kept(Haproxy, text), "X-Forwarded");

    let rules = "tcp-request connection accept if { src ::1 }\ntcp-request session reject if { src 10.0.0.1 }";
    let text = format!("listen web\nbind :80\nmode http\nhttp-request lua.a\n{rules}");
    assert_fails(&kept(Haproxy, &text), "would see 127.0.0.1");
}

#[test]
fn a_rule_about_the_version_of_a_protocol_is_not_forwarded() {
    let odd = "secure_link $arg_a;";
    let haproxy = |rule| {
        kept(Haproxy, &format!("listen web\nbind :80\nmode http\nhttp-request lua.a\n{rule}"))
    };

    assert_fails(
        &nginx("", &format!("{odd} if ($server_protocol = HTTP/1.0) {{ return 403; }}")),
        "version",
    );
    let maps = "map $ssl_protocol $old { TLSv1.2 1; } map $old $rejected { 1 1; }";
    assert_fails(&nginx(maps, &format!("{odd} if ($rejected) {{ return 403; }}")), "version");
    assert_fails(&haproxy("http-request deny if HTTP_1.0"), "version");

    assert!(
        nginx("", &format!("{odd} ssl_ciphers HIGH; add_header A $server_protocol;"))
            .copy
            .is_some()
    );
    assert!(haproxy("http-request set-header A %[req.ver]").copy.is_some());
    assert!(haproxy("acl req_verified path /a\nhttp-request deny if req_verified").copy.is_some());
    assert!(nginx(maps, &format!("{odd} proxy_set_header A $rejected;")).copy.is_some());
}

#[test]
fn clients_get_no_http2_that_would_multiply_their_connections() {
    let is_limited =
        |kept: KeptOriginal| kept.translation.toml.contains("tls.alpn = [\"http/1.1\"]");
    let import = |dialect, text: &str| {
        is_limited(
            SourceConfig { dialect, name: "f", text, source: &Files, left_out: &[] }
                .keep_original("")
                .unwrap(),
        )
    };
    let nginx = |lines| {
        import(Nginx, &format!("server {{ ssl_certificate a; ssl_certificate_key b; {lines} }}"))
    };
    let haproxy = |options, rule| {
        import(
            Haproxy,
            &format!(
                "listen a\nmode http\nbind :443 ssl crt a {options}\nhttp-request lua.a\n{rule}"
            ),
        )
    };

    assert!(nginx("listen 443 ssl; sub_filter a b;"));
    assert!(!nginx("listen 443 ssl http2; sub_filter a b;"));
    assert!(!nginx("listen 443 ssl; http2 on; sub_filter a b;"));
    assert!(!nginx("listen 443 ssl;"));

    let limit = "tcp-request connection reject if { sc0_conn_cur gt 10 }";
    assert!(haproxy("", limit));
    assert!(!haproxy("alpn h2,http/1.1", limit) && !haproxy("", ""));
}

#[test]
fn a_proxy_that_nginx_trusts_still_names_the_client() {
    let kept =
        nginx("set_real_ip_from 10.0.0.1; real_ip_header X-Forwarded-For;", "secure_link $a;");
    assert!(kept.translation.brief_toml.contains("x-evenkeel-client = \"{client_ip}\""));
    assert_eq!(kept.copy.unwrap().matches("real_ip_header x-evenkeel-client;").count(), 1);
}

/// Rules that admit only 127.0.0.1.
const ADDRESS_RULES: [&str; 4] = [
    "allow 127.0.0.1; deny all;",
    "location /admin { allow 127.0.0.1; deny all; }",
    "if ($remote_addr != 127.0.0.1) { return 403; }",
    "if ($outside) { return 403; }",
];

/// The shared settings for one of [`ADDRESS_RULES`].
fn trusting(proxies: &str, rule: &str) -> String {
    let geo =
        if rule.contains("$outside") { "geo $outside { default 1; 127.0.0.1 0; }" } else { "" };
    format!("real_ip_header X-Forwarded-For; {proxies} {geo}")
}

#[test]
fn a_rule_is_closed_if_a_client_of_a_trusted_network_could_forge_its_address() {
    for rule in ADDRESS_RULES {
        let shared = trusting("set_real_ip_from 10.0.0.0/8;", rule);
        assert_fails(&nginx(&shared, &format!("secure_link $a; {rule}")), "could forge");

        let recursive = format!("{shared} real_ip_recursive on;");
        assert_fails(&nginx(&recursive, &format!("real_ip_recursive off; {rule}")), "could forge");

        let text = format!("{shared} server {{ {rule} location / {{ proxy_pass http://a; }} }}");
        let notes = super::translate(Nginx, &text).unwrap().notes;
        assert!(notes.iter().any(|note| note.status == Status::Closed), "{rule}: {notes:#?}");
    }
}

#[test]
fn a_map_of_addresses_that_is_only_logged_needs_no_decision() {
    let shared = trusting("set_real_ip_from 10.0.0.0/8;", "")
        + "map $remote_addr $short { default 0; } map $uri $own { default $short; } log_format own $own;";

    assert!(nginx(&shared, "secure_link $a;").copy.is_some());
    assert_fails(&nginx(&shared, "secure_link $a; if (${own}) { return 403; }"), "could forge");
}

#[test]
fn nginx_keeps_its_close_if_a_subrequest_could_reach_an_error_page() {
    let copy = |lines| {
        nginx("", &format!("secure_link $a; location /a {{ return 444; }} {lines}")).copy.unwrap()
    };

    assert!(copy("error_page 403 = @app;").contains("return 403 Forbidden;"));
    assert!(copy("error_page 403 = @app; auth_request /a;").contains("return 444;"));
}

#[test]
fn a_copy_without_a_record_keeps_its_ports_although_its_closes_are_replaced() {
    let text = "server { listen 81; secure_link $a; return 444; }";
    let copy = kept(Nginx, text).copy.unwrap().replace("403 Forbidden", "444");
    let (_, earlier) = copy.split_once("\n#\n").unwrap();

    assert_eq!(inner_port(&kept_after(earlier, Nginx, text), 81), 28_100);
}

#[test]
fn caddy_keeps_an_abort_if_an_error_could_reach_the_application() {
    let copy =
        |lines| kept(Caddy, &format!(":81 {{\ntemplates\nabort /a\n{lines}\n}}")).copy.unwrap();

    assert!(copy("").contains("error /a 403"));
    assert!(copy("handle_errors {\nreverse_proxy a:80\n}").contains("abort /a"));
}

#[test]
fn a_trusted_network_needs_no_decision_if_no_rule_would_see_a_forged_address() {
    let network = "set_real_ip_from 10.0.0.0/8;";
    let recursive = format!("{network} real_ip_recursive on;");
    let mut cases = vec![(network, "location /hidden { deny all; }")];
    for rule in ADDRESS_RULES {
        cases.extend([(recursive.as_str(), rule), ("set_real_ip_from 10.0.0.1;", rule)]);
    }

    for (proxies, rule) in cases {
        let shared = trusting(proxies, rule);
        let translated = nginx(&shared, &format!("{rule} location / {{ proxy_pass http://a; }}"));
        assert_eq!(names(&translated), [""; 0], "{proxies} {rule}");

        let forwarded = nginx(&shared, &format!("secure_link $a; {rule}"));
        assert!(forwarded.copy.is_some(), "{proxies} {rule}");
    }
}

#[test]
fn haproxy_is_not_forwarded_if_a_rule_needs_the_last_line_of_an_address_header() {
    let import = |rules: &str| {
        kept(Haproxy, &format!("listen web\nbind :80\nmode http\nhttp-request lua.a\n{rules}"))
    };
    let derived = "http-request set-header X-Client %[req.hdr_ip(X-Forwarded-For,-1)]";

    assert_fails(&import("http-request set-src hdr_ip(X-Real-IP)"), "last line");
    let rule = "http-request deny unless { req.hdr_ip(x-client) 127.0.0.1 }";
    assert_fails(&import(&format!("{derived}\n{rule}")), "last line");

    assert_fails(&import("http-request return if { req.hdr_ip(x-real-ip) ::1 }"), "last line");

    let echo = "http-request return content-type text/plain lf-string %[req.hdr(x-real-ip)]";
    for harmless in [derived, rule, echo, "option forwardfor header X-Real-IP"] {
        assert!(import(harmless).copy.is_some(), "{harmless}");
    }
}

#[test]
fn caddy_keeps_a_rule_that_tells_its_strict_proxies_apart() {
    for (strict, admitted, is_kept) in [
        ("trusted_proxies_strict", "10.1.1.1", true),
        ("trusted_proxies_strict", "10.0.0.0/8", false),
        ("trusted_proxies_strict", "192.0.2.1", false),
        ("", "10.1.1.1", false),
    ] {
        let text = format!(
            "{{\nservers {{\ntrusted_proxies static 10.0.0.0/8\n{strict}\n}}\n}}\n\
             :80 {{\n@others not client_ip {admitted}\nrespond @others 403\nreverse_proxy a\n}}"
        );
        assert_eq!(kept(Caddy, &text).copy.is_some(), is_kept, "{text}");
    }
}

#[test]
fn haproxy_keeps_the_frontends_of_a_backend_and_its_tcp_ports() {
    let text = "defaults\nmode http\n\
        frontend plain\nbind :81\ndefault_backend first\nbackend first\nserver a a:80\n\
        frontend odd\nbind :82\ntcp-request connection reject if { src 10.0.0.1 }\ndefault_backend second\n\
        backend second\nhttp-request lua.a\nserver b b:80\n\
        listen relay\nmode tcp\nbind :83\ntcp-request content lua.b\nserver c c:80\n";
    let kept = kept(Haproxy, text);
    assert_eq!(names(&kept), ["frontend odd", "listen relay"]);
    assert!(!kept.translation.brief_toml.contains(":83"));

    let copy = kept.copy.unwrap();
    let binds: Vec<_> =
        copy.lines().map(str::trim).filter(|line| line.starts_with("bind")).collect();
    assert_eq!(binds, ["bind 127.0.0.1:28100 accept-proxy", "bind :83"]);
    assert!(copy.contains("tcp-request session set-var("), "{copy}");
}

#[test]
fn caddy_keeps_its_site_but_not_its_public_certificate() {
    let kept =
        kept(Caddy, "plain.test {\nreverse_proxy a\n}\nodd.test {\ntls a@b.test\ntemplates\n}");
    assert_eq!(names(&kept), ["odd.test"]);
    assert!(kept.translation.brief_toml.contains("a@b.test"));

    let copy = kept.copy.unwrap();
    assert!(copy.contains("https://odd.test:28100") && copy.contains("local_certs"), "{copy}");
    assert!(!copy.contains("plain.test") && !copy.contains("a@b.test"), "{copy}");
}

/// A server on a port of its own. It needs a decision, and so is forwarded, if `is_odd`.
fn server(dialect: Dialect, port: u16, is_odd: bool) -> String {
    let (text, odd) = match dialect {
        Nginx => ("server { listen PORT; ODD return 200 a; }\n", "secure_link $a;"),
        Haproxy => {
            ("listen sPORT\nmode http\nbind :PORT\nODD\nserver a a:80\n", "http-request lua.a")
        }
        _ => (":PORT {\nODD\nrespond a\n}\n", "templates"),
    };
    text.replace("PORT", &port.to_string()).replace("ODD", if is_odd { odd } else { "" })
}

/// The port on loopback that the listener on a public port forwards to. The copy must listen there.
fn inner_port(kept: &KeptOriginal, public: u16) -> u16 {
    let toml = &kept.translation.brief_toml;
    let (_, listener) = toml.split_once(&format!(":{public}\"")).unwrap();
    let (_, pool) = listener.split_once("original-").unwrap();
    let port = pool[..5].parse().unwrap();

    assert!(kept.copy.as_ref().unwrap().contains(&format!("127.0.0.1:{port}")));
    port
}

#[test]
fn a_further_import_gives_no_port_to_other_addresses() {
    for dialect in [Nginx, Haproxy, Caddy] {
        let import = |earlier: Option<&KeptOriginal>, odd: &[u16]| {
            let servers = [81, 82, 83].map(|port| server(dialect, port, odd.contains(&port)));
            let earlier_copy = earlier.map_or("", |kept| kept.copy.as_ref().unwrap());
            kept_after(earlier_copy, dialect, &servers.concat())
        };

        let first = import(None, &[81, 82]);
        assert_eq!([81, 82].map(|port| inner_port(&first, port)), [28_100, 28_101]);
        assert_eq!(import(Some(&first), &[81, 82]), first);

        let second = import(Some(&first), &[82]);
        assert_eq!(inner_port(&second, 82), 28_101, "{dialect:?}");

        // Evenkeel may still run with the first result.
        let third = import(Some(&second), &[82, 83]);
        assert_eq!([82, 83].map(|port| inner_port(&third, port)), [28_101, 28_102]);

        let fourth = import(Some(&third), &[81]);
        assert_eq!(inner_port(&fourth, 81), 28_100, "{dialect:?}");
    }
}

#[test]
fn an_address_that_gets_servers_of_its_own_gets_another_port() {
    let first = kept(Nginx, "server { listen 127.0.0.1:82; listen 81; secure_link $a; }");
    let apart =
        "server { listen 127.0.0.1:82; secure_link $a; }\nserver { listen 81; secure_link $a; }";

    let second = kept_after(&first.copy.unwrap(), Nginx, apart);
    assert_eq!([82, 81].map(|port| inner_port(&second, port)), [28_101, 28_102]);
}

#[test]
fn a_copy_without_a_record_keeps_its_ports_if_they_lead_to_the_same_servers() {
    for dialect in [Nginx, Haproxy, Caddy] {
        let named = |port| match dialect {
            Nginx => server(dialect, port, true)
                .replace("return", &format!("server_name s{port}; return")),
            Caddy => format!("http://s{port}.test{}", server(dialect, port, true)),
            _ => server(dialect, port, true),
        };
        let copy = kept(dialect, &[named(81), named(82)].concat()).copy.unwrap();
        let (_, earlier) = copy.split_once("\n#\n").unwrap();

        let edited = [named(81), named(82), named(83)].concat().replace(" a", " b");
        let same = kept_after(earlier, dialect, &edited);
        assert_eq!([81, 82].map(|port| inner_port(&same, port)), [28_100, 28_101], "{dialect:?}");

        let shifted = kept_after(earlier, dialect, &named(82));
        assert_eq!(inner_port(&shifted, 82), 28_102, "{dialect:?}");
    }
}

#[test]
fn the_ports_of_a_copy_without_a_known_record_are_not_used_again() {
    for dialect in [Nginx, Haproxy, Caddy] {
        let text = server(dialect, 81, true);
        let copy = kept(dialect, &text).copy.unwrap();
        let other = kept(dialect, &server(dialect, 83, true).replace(" a", " b")).copy.unwrap();
        let (_, without_record) = other.split_once("\n#\n").unwrap();

        for earlier in [without_record, &copy.replace("version 1", "version 2")] {
            let second = kept_after(earlier, dialect, &text);
            assert_eq!(inner_port(&second, 81), 28_101, "{dialect:?}");

            let third = kept_after(&second.copy.unwrap(), dialect, &server(dialect, 82, true));
            assert_eq!(inner_port(&third, 82), 28_102, "{dialect:?}");
        }
    }
}

#[test]
fn the_copy_includes_the_files_that_need_no_change() {
    let copy = nginx("", "odd; include /etc/denied.conf; include /etc/port.conf;").copy.unwrap();
    assert!(copy.contains("include /etc/denied.conf;") && !copy.contains("192.0.2.1"), "{copy}");
    assert!(
        copy.contains("x-port $proxy_protocol_server_port") && !copy.contains("port.conf"),
        "{copy}"
    );
}

#[test]
fn the_copy_keeps_a_pattern_unless_one_of_its_files_needs_a_change() {
    let copy = nginx("", "odd; include /etc/nested.conf;").copy.unwrap();
    assert!(copy.contains("include blocked/*;") && !copy.contains("nested"), "{copy}");

    let copy = nginx("", "odd; include /etc/*.conf;").copy.unwrap();
    assert!(copy.contains("include /etc/denied[.]conf;") && copy.contains("x-port"), "{copy}");
}
