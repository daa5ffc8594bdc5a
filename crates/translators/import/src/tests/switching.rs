//! A difference that can fail a request, or stop its caching, is translated or needs a decision.

use super::{Files, around, checked};
use crate::ComposeImport;
use crate::Dialect::{self, Caddy, Haproxy, Nginx, Pen};
use crate::draft::defaults::{DEFAULTS, PROGRAMS};
use crate::draft::forwarded::URL_HEADERS;
use crate::draft::hidden_files::PRIVATE_NAMES;

/// The result of an import that must need no decision.
#[track_caller]
fn translated(dialect: Dialect, text: &str) -> String {
    let (translation, _) = checked(dialect, text);
    let toml = translation.toml;
    assert!(!translation.notes.iter().any(|note| note.status.needs_decision()), "{toml}");
    translation.brief_toml
}

#[track_caller]
fn assert_has(dialect: Dialect, lines: &str, part: &str) {
    let toml = translated(dialect, &around(dialect, lines));
    assert!(toml.contains(part), "{part}\n{toml}");
}

#[track_caller]
fn assert_decision(dialect: Dialect, lines: &str, why: &str) {
    let (translation, _) = checked(dialect, &around(dialect, lines));
    let mut decisions = translation.notes.iter().filter(|note| note.status.needs_decision());
    assert!(decisions.any(|note| note.why.contains(why)), "{lines}\n{}", translation.toml);
}

#[test]
fn all_units_of_time_are_read() {
    for (time, ttl) in [("1w", "7d"), ("1M", "30d"), ("1y", "365d"), ("'1w 2d'", "9d")] {
        let lines = format!("proxy_cache a; proxy_cache_valid {time};");
        assert_has(Nginx, &lines, &format!("ttl = \"{ttl}\""));
    }
}

#[test]
fn an_unreadable_value_needs_a_decision() {
    assert_decision(Nginx, "proxy_cache a; proxy_cache_valid 1x;", "this time");
    assert_decision(Nginx, "proxy_read_timeout 1x;", "this time");
    assert_decision(Haproxy, "timeout server 90000000us", "this time");
    assert_decision(Pen, "pen 81 a:80:many", "not a number");
    assert_decision(Caddy, "request_body {\nmax_size much\n}", "");
}

#[test]
fn a_result_has_the_defaults_of_its_original() {
    let nginx = "auth_request /a; location = /a { internal; proxy_pass http://a; }";
    let results = [
        checked(Nginx, &around(Nginx, nginx)).0,
        checked(Haproxy, &around(Haproxy, "")).0,
        checked(Caddy, &around(Caddy, "forward_auth a {\nuri /a\n}")).0,
        ComposeImport::read(&["compose.yaml"], &Files).unwrap().translation,
    ];

    for (column, result) in results.iter().enumerate() {
        let toml = result.toml.replace('"', "");
        for (_, key, values) in DEFAULTS.iter().filter(|row| !row.2[column].is_empty()) {
            let line = format!("{key} = {}", values[column]);
            assert!(toml.contains(&line), "{}: {line}\n{toml}", PROGRAMS[column]);
        }
    }
}

#[test]
fn the_manual_has_the_table_of_defaults() {
    let page = include_str!("../../../../../docs/reference/import.md");
    for (_, key, values) in DEFAULTS {
        let cells = values.map(|value| if value.is_empty() { "–" } else { value });
        let row = format!("| `{key}` | {} |", cells.join(" | "));
        assert!(page.contains(&row), "{row}");
    }
    for name in PRIVATE_NAMES {
        assert!(page.contains(&format!("`{name}`")), "{name}");
    }
}

#[test]
fn a_default_does_not_replace_a_setting() {
    assert_has(Haproxy, "timeout client 7s", "header = \"7s\"");
    assert_has(Haproxy, "timeout client 7s\ntimeout http-request 3s", "header = \"3s\"");
    let toml = translated(Nginx, &around(Nginx, "large_client_header_buffers 2 1k;"));
    assert!(!toml.contains("32KiB"), "{toml}");
}

#[test]
fn the_scheme_from_a_proxy_in_front_is_passed_on_unless_the_original_sets_it() {
    let kept = "{header:x-forwarded-proto}";
    for (dialect, own) in [
        (Nginx, "proxy_set_header X-Forwarded-Proto $scheme;"),
        (Haproxy, "http-request del-header X-Forwarded-Proto"),
    ] {
        assert_has(dialect, "", kept);
        assert!(!translated(dialect, &around(dialect, own)).contains(kept), "{own}");
    }
    assert_decision(Nginx, "proxy_set_header X-Forwarded-Proto $unknown;", "its own value");
}

#[test]
fn what_nginx_caches_is_cached_or_needs_a_decision() {
    let cache = "proxy_cache a; proxy_cache_valid 200 1h;";
    assert_has(Nginx, cache, "\"cookie\"");
    assert_has(Nginx, cache, "max_bytes = \"32MiB\"");

    for (lines, why) in [
        ("proxy_cache_valid 302 1m;", "one `ttl`"),
        ("proxy_ignore_headers Cache-Control;", "only together"),
        ("proxy_ignore_headers Vary;", "obeys `Vary`"),
        ("proxy_cache_key $host$uri;", "each query"),
        ("slice 1m;", "stored whole"),
        ("proxy_cache_methods POST;", "GET and HEAD"),
        ("auth_request /a; location = /a { internal; proxy_pass http://a; }", "credentials"),
    ] {
        assert_decision(Nginx, &format!("{cache} {lines}"), why);
    }
}

#[test]
fn a_target_that_is_its_own_listener_needs_a_decision() {
    for host in ["127.0.0.1", "localhost:80"] {
        assert_decision(Nginx, &format!("location /a/ {{ proxy_pass http://{host}/b/; }}"), "508");
    }
    let by_name = "} server { server_name a.test; location /a/ { proxy_pass http://a.test/b/; }";
    assert_decision(Nginx, by_name, "508");
    assert_decision(Haproxy, "server own 127.0.0.1:80", "508");
    assert_decision(Caddy, "reverse_proxy /a localhost:80", "508");
    assert_has(Nginx, "location /a/ { proxy_pass http://127.0.0.1:8080; }", ":8080");
}

#[test]
fn a_maintenance_file_needs_a_decision() {
    for lines in [
        "if (-f /srv/down) { return 503; }",
        "location /a { try_files /down.html $uri @a; } location @a { proxy_pass http://z; }",
    ] {
        assert_decision(Nginx, &format!("root /srv; {lines}"), "maintenance.md");
    }
}

#[test]
fn folders_below_an_alias_with_groups_need_a_decision() {
    let homes = "location ~ ^/~(.+?)(/.*)?$ { alias /srv/$1/public_html$2; }";
    assert_decision(Nginx, homes, "final slash");
    assert_has(Nginx, r"location ~ ^/a/(.+\.png)$ { alias /srv/$1; }", "/srv");
}

#[test]
fn a_header_with_the_cache_status_needs_no_decision() {
    assert_has(Nginx, "proxy_cache a; add_header X-Cache $upstream_cache_status;", "cache");
}

#[test]
fn a_limit_delays_the_requests_that_nginx_delays() {
    for (rate, options, burst, max_delay) in [
        ("3r/s", "burst=2", 1, Some("667ms")),
        ("30r/m", "burst=12 delay=8", 9, Some("8s")),
        ("1000r/s", "burst=1", 1, Some("10ms")),
        ("3r/s", "burst=5 delay=8", 6, None),
        ("3r/s", "burst=5 nodelay", 6, None),
        ("3r/s", "", 1, None),
    ] {
        let server = around(Nginx, &format!("limit_req zone=a {options};"));
        let text = format!("limit_req_zone $remote_addr zone=a:1m rate={rate}; {server}");
        let toml = translated(Nginx, &text);

        assert!(toml.contains(&format!("burst = {burst}\n")), "{toml}");
        let written = toml.split_once("max_delay = ").and_then(|(_, rest)| rest.split('"').nth(1));
        assert_eq!(written, max_delay, "{toml}");
    }
}

#[test]
fn a_named_location_that_many_locations_share_is_written_once() {
    let locations = ["a", "b", "c"]
        .map(|name| format!("location /{name}/ {{ root /srv/{name}; try_files $uri @app; }}"));
    let server = |host: &str| {
        format!(
            "server {{ server_name {host}; {} location @app {{ proxy_pass http://app; }} }}",
            locations.concat()
        )
    };
    let toml =
        translated(Nginx, &(server("a.test") + &server("b.test c.test") + &server("d.test")));

    assert_eq!(toml.matches("handed_over = true").count(), 3, "{toml}");
    for name in ["to-app", "to-app-2", "to-app-3"] {
        assert_eq!(toml.matches(&format!("404 = \"{name}\"")).count(), 3, "{toml}");
    }
}

#[test]
fn a_post_that_nginx_would_send_twice_needs_a_decision() {
    let lines = "error_page 404 502 = @old; location @old { proxy_pass http://old; }";
    assert_has(Nginx, lines, "502 = \"to-old\"");
    assert_decision(Nginx, &format!("proxy_intercept_errors on; {lines}"), "retry.non_idempotent");
}

#[test]
fn a_last_resort_may_be_another_path_at_a_target() {
    for (last, path) in [("/index.php?$args", "/index.php"), ("/index.html", "/index.html")] {
        let lines = format!("location /a {{ root /srv; try_files $uri {last}; }}");
        assert_has(Nginx, &lines, "404 = \"to-fallback\"");
        assert_has(Nginx, &lines, &format!("to = \"{path}\""));
    }
}

#[test]
fn a_redirect_may_have_a_fixed_query() {
    assert_has(Nginx, "rewrite ^/a$ /b?c=1 permanent;", "/b?c=1{appended_query}");
}

#[test]
fn geo_takes_the_most_specific_network() {
    let geo = "geo $outside { default 1; 10.0.0.0/8 0; 10.9.0.0/16 1; }
        map $outside $key { 0 ''; 1 $binary_remote_addr; }
        limit_req_zone $key zone=a:1m rate=5r/s;";
    let routes = |lines: &str| {
        let text = format!("{geo} {}", around(Nginx, lines));
        checked(Nginx, &text).1.listeners[0].routes().to_vec()
    };
    let prefix =
        |route: &evenkeel_config::Route| route.when.from.first().map(|(_, length)| *length);

    let guarded = routes("if ($outside) { return 403; }");
    let found: Vec<_> =
        guarded.iter().map(|route| (prefix(route), route.action.rejects_all())).collect();
    assert_eq!(found, [(Some(16), true), (Some(8), false), (None, true)]);

    let limited = routes("limit_req zone=a;");
    let found = limited.iter().map(|route| route.policies.access_control.rate_limit.is_some());
    assert_eq!(Vec::from_iter(found), [true, false, true]);
}

#[test]
fn haproxy_reads_the_environment_of_the_import() {
    for (condition, holds) in [
        ("env(STAGE) -m found", true),
        ("env(STAGE) -i -m str TEST", true),
        ("env(STAGE) -m str live", false),
        ("env(UNSET) -m bool", false),
    ] {
        let toml = translated(
            Haproxy,
            &around(Haproxy, &format!("http-request deny if {{ {condition} }}")),
        );
        assert_eq!(toml.contains("403"), holds, "{condition}: {toml}");
    }

    assert_has(Haproxy, "http-request set-header x-stage a-%[env(STAGE)]", "\"a-test\"");
    assert_decision(Haproxy, "http-request deny if { env(UNSET) -m str live }", "");
    assert_decision(Haproxy, "http-request set-header x-stage %[env(UNSET)]", "");
}

#[test]
fn an_external_check_becomes_a_program_with_haproxys_arguments() {
    let lines = "option external-check\nexternal-check command /bin/up\ndefault-server check";
    assert_has(Haproxy, lines, "\"exec\"");

    let toml: String = translated(Haproxy, &around(Haproxy, lines)).split_whitespace().collect();
    assert!(toml.contains(r#""/bin/up","NOT_USED","NOT_USED","{host}","{port}""#), "{toml}");
}

#[test]
fn certificates_on_demand_ask_the_same_service() {
    for (address, names) in [("https://", "\"*\""), ("*.example.com", "\"*.example.com\"")] {
        let site = format!("{address} {{\ntls {{\non_demand\n}}\nreverse_proxy z\n}}");
        let toml = translated(
            Caddy,
            &format!("{{\non_demand_tls {{\nask http://app:5555/check\n}}\n}}\n{site}"),
        );
        for part in ["on_demand", names, "app:5555", "\"/check\""] {
            assert!(toml.contains(part), "{part}: {toml}");
        }

        // Without the service, anyone could cause orders.
        assert!(checked(Caddy, &site).0.notes[0].status.needs_decision());
    }
}

#[test]
fn the_first_run_lists_all_blockers() {
    let lines =
        "unknown on; location /a { if ($pid = 1) { return 403; } proxy_pass http://$arg_b; }";
    let (translation, _) = checked(Nginx, &around(Nginx, lines));
    for quote in ["unknown on", "$pid", "$arg_b"] {
        let mut notes = translation.notes.iter().filter(|note| note.status.needs_decision());
        assert!(notes.any(|note| note.quote.contains(quote)), "{quote}: {}", translation.toml);
    }

    for (dialect, lines) in
        [(Nginx, "include ONE; include TWO;"), (Haproxy, "acl a src -f ONE\nmaxconn \"$TWO\"")]
    {
        let error = super::translate(dialect, &around(dialect, lines)).unwrap_err().to_string();
        assert!(error.contains("ONE") && error.contains("TWO"), "{error}");
    }
}

#[test]
fn a_named_location_keeps_the_body_limit_of_the_first() {
    let lines = "location /up { client_max_body_size 8g; try_files /dev/null @app; }
        location @app { client_max_body_size 1k; proxy_pass http://app; }";
    let config = checked(Nginx, &around(Nginx, lines)).1;
    let policies = &config.listeners[0].routes()[0].policies;

    assert_eq!(policies.access_control.max_body_bytes, Some(8 << 30));
    assert!(policies.buffer.on().unwrap().request);
    assert_eq!(policies.buffer.on().unwrap().max_bytes, 8 << 30);
}

#[test]
fn a_script_gets_the_scheme_of_a_proxy_in_front() {
    let lines = "location /a { fastcgi_param SCRIPT_FILENAME /srv/a.php; fastcgi_pass a:9000; }";
    assert_has(Nginx, lines, "HTTP_X_FORWARDED_PROTO = \"{header:x-forwarded-proto}\"");
}

#[test]
fn the_buffers_hold_every_upload_that_nginx_accepts() {
    for (limit, bytes) in [("8g", 8 << 30), ("0", 1 << 53)] {
        let config = checked(Nginx, &around(Nginx, &format!("client_max_body_size {limit};"))).1;
        let buffer = config.listeners[0].routes()[0].policies.buffer.on().unwrap();

        assert!(buffer.request && buffer.response);
        assert_eq!(buffer.max_bytes, bytes);
        assert_eq!(config.buffers.max_bytes, 1 << 53);
    }

    let streamed = "client_max_body_size 0; proxy_request_buffering off;";
    assert!(!translated(Nginx, &around(Nginx, streamed)).contains("buffers"));
}

#[test]
fn the_url_from_a_proxy_in_front_is_passed_on_and_not_contradicted() {
    for (dialect, own) in [
        (Nginx, "proxy_set_header X-Forwarded-Ssl '';"),
        (Haproxy, "http-request set-header X-Forwarded-Ssl off"),
        (Caddy, "request_header -X-Forwarded-S*"),
    ] {
        for name in URL_HEADERS {
            assert_has(dialect, "", &format!("{name} = \"{{header:{name}}}\""));
        }
        assert_has(dialect, "", "remove = [\"forwarded\"]");

        let toml = translated(dialect, &around(dialect, own));
        assert!(!toml.contains("{header:x-forwarded-ssl}"), "{toml}");
    }

    let looping = "location /a/ { proxy_pass http://127.0.0.1/b/; }";
    let toml = checked(Nginx, &around(Nginx, looping)).0.toml;
    assert!(!toml.contains("\"forwarded\""), "{toml}");
}

#[test]
fn a_forwarding_header_that_the_original_relies_on_needs_a_decision() {
    assert_decision(Nginx, "proxy_set_header Forwarded $http_forwarded;", "no rule can set");
    assert_decision(Nginx, "proxy_set_header Forwarded $unknown;", "no rule can set");
    assert_decision(Nginx, "proxy_set_header X-Forwarded-Host $unknown;", "its own value");
    assert_decision(Haproxy, "http-request set-header Forwarded proto=https", "no rule can set");
    assert_decision(Haproxy, "option forwardfor if-none", "http.trust_forwarded");
}

#[test]
fn a_rule_that_admits_an_encoded_slash_needs_a_decision() {
    assert_decision(Haproxy, "http-request deny unless { path_reg ^/q/[^/]+/n$ }", "gets 400");
    assert_decision(Haproxy, "http-request deny unless { path_beg /q/%2F/ }", "");
    assert_has(Haproxy, "http-request deny unless { path_reg ^/q/[a-z]+/n$ }", "403");
    assert_has(Haproxy, "http-request deny unless { path_beg /q/ }", "403");
}

#[test]
fn a_sign_of_a_redirect_to_a_location_that_is_not_internal_needs_a_decision() {
    let sendfile = "proxy_set_header X-Sendfile-Type X-Accel-Redirect;";
    let mapping = "proxy_set_header X-Accel-Mapping /srv/=/files/;";
    for lines in [sendfile, mapping] {
        let public = format!("{lines} location /files/ {{ alias /srv/; }}");
        assert_decision(Nginx, &public, "X-Accel-Redirect");
        assert_has(Nginx, &public.replace("alias", "internal; alias"), "accel_redirect = true");
    }
    assert_decision(Nginx, "location @files { root /srv; }", "X-Accel-Redirect");
}

#[test]
fn a_path_that_only_nginx_finds_needs_a_decision() {
    assert_decision(Nginx, "location /a { root /srv; try_files $uri/ =404; }", "ends with a slash");

    let index = "root /srv; index index.html /app.html;";
    assert_decision(Nginx, &format!("location /a {{ {index} }}"), "without an index file");
    translated(Nginx, &format!("server {{ {index} try_files $uri $uri/ /app.html; }}"));

    let cgi = "location /cgi-bin/ { root /srv; fastcgi_pass a:9000;
        fastcgi_param SCRIPT_FILENAME $document_root$fastcgi_script_name; }";
    assert_decision(Nginx, cgi, "no `.php` file");
}

#[test]
fn a_rule_whose_reach_changes_needs_a_decision() {
    let exists = "root * /srv\n@f file";
    assert_decision(Caddy, &format!("{exists}\nrespond @f 403"), "always rejects");
    let guarded = format!("{exists}\nforward_auth @f a {{\nuri /a\n}}");
    assert_decision(Caddy, &guarded, "whether or not");
    assert_decision(Caddy, "uri replace _ -", "only the first match");
    assert_decision(Haproxy, "http-request del-header cookie if { rand(2) 0 }", "always removed");
}

#[test]
fn tls_with_only_old_versions_needs_a_decision() {
    assert_decision(Nginx, "proxy_ssl_protocols TLSv1 TLSv1.1;", "TLS 1.2");
    translated(Nginx, &around(Nginx, "proxy_ssl_protocols TLSv1 TLSv1.2;"));
}

#[test]
fn the_targets_of_traefik_still_get_the_port() {
    let toml = ComposeImport::read(&["compose.yaml"], &Files).unwrap().translation.toml;
    assert!(toml.contains("traefik_forwarded_port = true"), "{toml}");
}

#[test]
fn a_further_header_with_the_clients_address_needs_a_decision() {
    for (names, needs_decision) in [
        ("X-Forwarded-For", false),
        ("CF-Connecting-IP X-Forwarded-For", false),
        ("X-Forwarded-For X-Real-IP", true),
        ("CF-Connecting-IP X-Real-IP", true),
    ] {
        let options = format!("{{\nservers {{\nclient_ip_headers {names}\n}}\n}}\n");
        let notes = checked(Caddy, &(options + &around(Caddy, ""))).0.notes;
        assert_eq!(
            notes.iter().any(|note| note.status.needs_decision()),
            needs_decision,
            "{names}"
        );
    }
}

#[test]
fn a_rewrite_that_can_apply_twice_needs_a_decision() {
    assert_decision(Nginx, "location /a/ { rewrite ^/a/old/(.*)$ /a/$1 last; }", "twice");
    assert_has(Nginx, "location /a/ { rewrite ^/a/old/(.*)$ /b/$1 last; }", "/b/");

    assert_decision(Caddy, "uri replace /docs/ /manual/", "only the first match");
    assert_has(Caddy, "uri replace /docs/ /manual/ 1", "/manual/");
}

#[test]
fn a_limit_that_must_be_lowered_needs_a_decision() {
    assert_decision(Haproxy, "retries 5000", "cannot be");
    assert_decision(Nginx, "large_client_header_buffers 4 256k;", "at most 64 KiB");
    assert_decision(Caddy, "reverse_proxy /a a {\nlb_retries 50\n}", "cannot be");
    assert_has(Nginx, "large_client_header_buffers 8 64k;", "max_head_bytes");

    for lines in ["timeout connect 7d", "maxconn 2000000000", "server a a:1 check fall 70000"] {
        translated(Haproxy, &around(Haproxy, lines));
    }
}

#[test]
fn a_rewrite_to_a_fixed_path_keeps_the_last_resort_of_try_files() {
    let server = |rest| format!("server {{ root /srv; rewrite ^/feed$ /posts/feed last; {rest} }}");
    let of_feed = |rest| {
        let toml = translated(Nginx, &server(rest));
        let route = toml.split("\n\n").find(|block| block.contains("/posts/feed"));
        route.unwrap().to_owned()
    };

    let named =
        of_feed("location / { try_files $uri @app; } location @app { proxy_pass http://a; }");
    assert!(named.contains("pool = ") || named.contains("next_route"), "{named}");
    let page = of_feed("location / { try_files $uri /index.html; }");
    assert!(page.contains("files.fallback = \"/index.html\""), "{page}");
}

#[test]
fn a_rejection_follows_the_error_page_of_the_location_that_rejects() {
    let server = |guard| {
        format!(
            "server {{ root /srv; location = /auth {{ internal; proxy_pass http://b; }}
            location / {{ {guard} try_files $uri @app; }}
            location @login {{ return 302 https://sso.test/; }} location @app {{ proxy_pass http://a; }} }}"
        )
    };

    let toml = translated(Nginx, &server("auth_request /auth; error_page 401 = @login;"));
    assert!(toml.contains("forward_auth.login = \"https://sso.test/\""), "{toml}");

    let (denied, _) = checked(Nginx, &server("deny 10.0.0.1; error_page 403 = @login;"));
    assert!(denied.notes.iter().any(|note| note.status.needs_decision()), "{}", denied.toml);
}

#[test]
fn trust_in_one_proxy_does_not_drop_the_scheme_of_another() {
    let lines = "set_real_ip_from 0.0.0.0/32; real_ip_header X-Forwarded-For;";
    for name in ["x-forwarded-proto", "x-forwarded-port"] {
        assert_has(Nginx, lines, &format!("{name} = \"{{header:{name}}}\""));
    }
}

#[test]
fn a_tcp_frontend_keeps_its_http_rules_before_an_http_backend() {
    let text = "frontend f\nbind :80\nmode tcp\nhttp-request deny unless { src 127.0.0.1 }\n\
        default_backend b\nbackend b\nmode http\nserver s a:80";
    let notes = checked(Haproxy, text).0.notes;
    assert!(notes.iter().any(|note| note.status.needs_decision() && note.quote.contains("deny")));
}
