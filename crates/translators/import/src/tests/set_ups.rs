//! What whole set-ups from real servers need.

use super::{around, checked, translate};
use crate::Dialect::{self, Caddy, Haproxy, Nginx};
use crate::{Status, Translation};

/// The brief result, which must need no decision.
#[track_caller]
fn complete(dialect: Dialect, original: &str) -> String {
    let translation = translate(dialect, original).unwrap();
    let is_complete = translation.notes.iter().all(|note| note.status > Status::Required);
    assert!(is_complete, "{}", translation.toml);
    translation.brief_toml
}

#[track_caller]
fn assert_has(toml: &str, wanted: &[&str]) {
    assert!(wanted.iter().all(|part| toml.contains(part)), "{wanted:?}\n{toml}");
}

#[test]
fn the_server_with_tls_becomes_the_site_of_its_host() {
    let toml = complete(
        Nginx,
        "http { ssl_certificate /a.pem; ssl_certificate_key /a.key;
         server { listen 80; listen 443 ssl; return 404; }
         server { listen 80; server_name a.test; return 301 https://$host$request_uri; }
         server { listen 443 ssl; server_name a.test; location / { proxy_pass http://app:81; } } }",
    );
    assert_has(&toml, &["[site.\"a.test\"]\nlistener = \"https-443\"", "[site.\"http://a.test\"]"]);
}

#[test]
fn a_server_with_both_schemes_becomes_one_site() {
    let toml = complete(
        Nginx,
        "http { ssl_certificate /a.pem; ssl_certificate_key /a.key;
         server { listen 80; listen 443 ssl; return 404; }
         server { listen 80; listen 443 ssl; server_name a.test;
           location / { proxy_pass http://app:81; proxy_set_header X-Forwarded-Proto $scheme; } } }",
    );
    assert_has(&toml, &["[site.\"a.test\"]\nlistener = [\"https-443\", \"http-80\"]"]);
    assert_eq!(toml.matches("[site.").count(), 1, "{toml}");
}

#[test]
fn servers_become_sites_and_shared_keys_are_written_once() {
    let types =
        (0..60).map(|number| format!("application/type{number} t{number};")).collect::<Vec<_>>();
    let server = |name| {
        format!(
            "server {{ server_name {name}.test www.{name}.test; root /srv/{name};
             location /a/ {{ expires 1h; }} location /b/ {{ proxy_pass http://{name}:81; }} }}"
        )
    };
    let servers = ["a", "b", "c"].map(server).concat();
    let original =
        format!("http {{ types {{ {} }} server {{ return 404; }} {servers} }}", types.concat());

    let toml = checked(Nginx, &original).0.brief_toml;
    assert_has(
        &toml,
        &[
            "[site.\"b.test\"]",
            "aliases = [\"www.b.test\"]",
            "[snippet.media-types.files.types]",
            "[snippet.headers]",
        ],
    );
    assert_eq!(toml.matches("application/type59").count(), 1, "{toml}");
}

#[test]
fn nginx_is_translated_where_it_was_not() {
    for (lines, wanted) in [
        (
            "auth_basic a; auth_basic_user_file /users; proxy_set_header X-Remote-User $remote_user;",
            &["basic_auth.user_header = \"x-remote-user\""][..],
        ),
        ("proxy_set_header X-Team $cookie_team;", &["x-team = \"{cookie:team}\""]),
        ("proxy_next_upstream error http_500;", &["retry.on = [\"connect\", \"stale\"]"]),
        ("include custom/root[.]conf;", &["\"z:80\""]),
        ("location /a/ { alias html/a/; }", &["files.root = \"/usr/share/nginx/html/a/\""]),
        ("location /a { root /srv; try_files /cache$uri $uri =404; }", &["[\"cache\", \".\"]"]),
        ("if ($args ~ union.*select) { return 403; }", &["query_string = "]),
        (
            "location /a { error_page 418 = @b; return 418; } location @b { proxy_pass http://b; }",
            &["pool = \"b\""],
        ),
        (
            "location /a { root /srv; error_page 404 = @b; } location @b { proxy_pass http://b; }",
            &["pool = \"b\"", "files.root = \"/srv\""],
        ),
    ] {
        assert_has(&complete(Nginx, &around(Nginx, lines)), wanted);
    }
}

#[test]
fn each_server_of_nginx_gets_a_failing_request_once() {
    let original = "upstream a { server a:1; server b:1; }
        server { proxy_next_upstream http_500; location / { proxy_pass http://a; } }";
    assert_has(&complete(Nginx, original), &["retry.attempts = 1"]);
}

#[test]
fn haproxy_replaces_a_response_header() {
    let rule = r"http-response replace-header Location http://blog/(.*) /\1";
    assert_has(
        &complete(Haproxy, &around(Haproxy, rule)),
        &["name = \"location\"", "to = \"/${1}\""],
    );
}

#[test]
fn a_fallback_page_stands_beside_php() {
    let original = r"server { root /srv; index index.php index.html;
        location / { try_files $uri $uri/ /index.html; }
        location ~ \.php$ { fastcgi_param SCRIPT_FILENAME $document_root$fastcgi_script_name; fastcgi_pass a:1; } }";
    checked(Nginx, original);
    assert_has(&complete(Nginx, original), &["files.fallback = \"/index.html\""]);
}

#[test]
fn a_certificate_list_is_read_unless_it_asks_for_client_certificates() {
    for (list, is_closed) in [("plain.list", false), ("mutual.list", true)] {
        let original = around(Haproxy, &format!("bind :443 ssl crt-list {list}"));
        let Translation { toml, notes, .. } = translate(Haproxy, &original).unwrap();
        assert_eq!(notes[0].status == Status::Closed, is_closed, "{list}");
        assert_eq!(toml.contains("b.pem"), !is_closed, "{toml}");
    }
}

#[test]
fn a_site_has_its_only_target_unless_a_pool_has_its_name() {
    let server = |name, to| {
        format!("server {{ server_name {name}; location / {{ proxy_pass http://{to}; }} }}")
    };
    let [first, dotted, bare] =
        [("a.test", "wiki"), ("b.test", "10.0.0.2:80"), ("wiki", "10.0.0.3:80")]
            .map(|(name, to)| server(name, to));
    let original = format!("upstream wiki {{ server 10.0.0.1; }} {first} {dotted} {bare}");

    let (Translation { brief_toml, .. }, _) = checked(Nginx, &original);
    assert_has(&brief_toml, &["[pool.wiki]", "[pool.10-0-0-3-80]"]);

    let caddy = complete(Caddy, "a.localhost {\nreverse_proxy app:3000\n}");
    assert_has(&caddy, &["[site.\"a.localhost\"]\ntargets = [\"app:3000\"]"]);
}

#[test]
fn a_visible_difference_needs_a_decision() {
    for (dialect, lines) in [
        (Nginx, "sub_filter a b;"),
        (Nginx, "limit_conn a 1;"),
        (Nginx, "proxy_set_header X-A $msec;"),
        (Nginx, "add_header X-A $msec;"),
        (Caddy, "header X-A {$UNSET}a"),
    ] {
        let notes = checked(dialect, &around(dialect, lines)).0.notes;
        assert_eq!(notes[0].status, Status::Required, "{lines}");
    }
}

#[test]
fn the_providers_and_old_hashes_of_caddy_are_translated() {
    let global = "{\nacme_dns cloudflare {$TOKEN}\nservers {\ntrusted_proxies cloudflare\n}\n}\n*.a.test {\nrespond 200\n}";
    assert_has(
        &complete(Caddy, global),
        &["issuer.acme.dns.token.env = \"TOKEN\"", "list:cloudflare"],
    );

    let own = "a.example {\ntls {\ndns porkbun {\napi_key {env.KEY}\napi_secret_key {env.SECRET}\n}\n}\nrespond 200\n}";
    assert_has(
        &complete(Caddy, own),
        &["issuer.dns.dns.secret.env = \"SECRET\"", "issuer = \"dns\""],
    );

    let written = translate(Caddy, &own.replace("{env.KEY}", "pk1_secret")).unwrap();
    assert!(!written.toml.contains("pk1_secret") && written.notes[0].status == Status::Required);

    let hash = "$2y$04$abcdefghijklmnopqrstuu2r9OfJnfCsdneAXAGHnS4UpFFP8WIrW";
    let users = format!("basicauth {{\nanna {}\n}}", data_encoding::BASE64.encode(hash.as_bytes()));
    assert_has(&complete(Caddy, &around(Caddy, &users)), &[hash]);
}

#[test]
fn name_servers_that_add_no_names_need_no_decision() {
    let original = |resolver| {
        let lines =
            format!("location /a {{ resolver {resolver}; set $to a; proxy_pass http://$to; }}");
        around(Nginx, &lines)
    };
    for resolver in ["127.0.0.11", "8.8.8.8 1.1.1.1"] {
        assert!(!complete(Nginx, &original(resolver)).contains("nameservers"));
    }
    assert_eq!(translate(Nginx, &original("10.0.0.53")).unwrap().notes[0].status, Status::Required);
}

#[test]
fn a_server_without_a_port_gets_that_of_each_address() {
    let toml = complete(Haproxy, "listen a\nbind :80,:81\nserver a 10.0.0.1\n");
    assert_has(&toml, &["\"10.0.0.1:80\"", "keep_port = true"]);

    for line in ["mode http", "server b 10.0.0.2:9"] {
        let toml =
            complete(Haproxy, &format!("listen a\nbind :80,:81\nserver a 10.0.0.1\n{line}\n"));
        assert_has(&toml, &["\"10.0.0.1:80\"", "\"10.0.0.1:81\""]);
    }
}

#[test]
fn a_variable_of_haproxy_is_unknown_unless_it_is_set_first_and_once() {
    let set = "http-request set-var(txn.h) hdr(host)";
    let deny = "http-request deny if { var(txn.h) -m str a }";
    assert_has(&complete(Haproxy, &around(Haproxy, &format!("{set}\n{deny}"))), &["host = \"a\""]);

    let again = "http-request set-var(txn.h) path";
    let uncertain = "http-request set-var(txn.h) hdr(x-a)";
    let late = "http-request del-header x";
    for lines in [[deny, set, ""], [set, again, deny], [late, set, deny], [uncertain, deny, ""]] {
        let notes = translate(Haproxy, &around(Haproxy, &lines.join("\n"))).unwrap().notes;
        assert_eq!(notes[0].status, Status::Closed, "{lines:?}");
    }
}

#[test]
fn tls_is_told_from_other_protocols_only_by_its_server_name() {
    let original = "frontend f\nbind :443\nuse_backend web if { req.ssl_hello_type 1 }\n\
                    default_backend ssh\nbackend web\nserver a a:443\nbackend ssh\nserver a a:22\n";
    let Translation { brief_toml, notes, .. } = checked(Haproxy, original).0;

    assert_eq!(notes[0].status, Status::Required);
    assert_has(&brief_toml, &["pool = \"ssh\"", "pool = \"web\""]);
}
