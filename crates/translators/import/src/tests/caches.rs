//! Caches.

use std::time::Duration;

use evenkeel_config::{CacheOverride, Caching};

use super::*;
use crate::Status;

/// The cache of each route, in their order.
fn caches(dialect: Dialect, lines: &str) -> Vec<Option<Caching>> {
    let (_, config) = checked(dialect, &around(dialect, lines));
    let routes = config.listeners.iter().flat_map(|listener| listener.routes());
    routes.map(|route| route.policies.cache.on().map(|cache| Caching::clone(cache))).collect()
}

#[test]
fn the_settings_of_nginx_carry_over() {
    let lines = "proxy_cache a; proxy_cache_valid 200 302 10m; proxy_cache_valid 301 1h; proxy_cache_valid 404 1m;
        proxy_cache_use_stale error updating; proxy_cache_bypass $cookie_id $http_upgrade; proxy_no_cache $cookie_id;
        proxy_ignore_headers Set-Cookie; proxy_set_header X-Real-IP $remote_addr; proxy_cache_key $scheme$host$request_uri;";
    let ten_minutes = Some(Duration::from_secs(600));
    let expected = Caching {
        ttl: ten_minutes,
        ttl_statuses: vec![200, 301, 302],
        stale_if_error: ten_minutes,
        stale_while_revalidate: ten_minutes,
        session_cookies: vec!["id".parse().unwrap()],
        ignore_headers: vec!["x-real-ip".parse().unwrap()],
        store_despite: vec![CacheOverride::Credentials, CacheOverride::SetCookie],
        max_bytes: 32 << 20,
        ..Caching::default()
    };
    assert_eq!(caches(Dialect::Nginx, lines), [Some(expected)]);

    let php = r"root /srv; location ~ \.php$ { fastcgi_pass z:9000; fastcgi_cache a; fastcgi_cache_valid 10m;
        fastcgi_param SCRIPT_FILENAME $document_root$fastcgi_script_name; }";
    assert!(caches(Dialect::Nginx, php).iter().flatten().any(|cache| cache.ttl == ten_minutes));
}

#[test]
fn requests_that_the_original_does_not_cache_get_a_route_without_a_cache() {
    for (dialect, lines) in [
        (Dialect::Nginx, "proxy_cache a; location /a { proxy_cache off; proxy_pass http://z; }"),
        (
            Dialect::Nginx,
            "proxy_cache a; set $skip 0; if ($http_x_role ~* user) { set $skip 1; } proxy_no_cache $skip;",
        ),
        (
            Dialect::Haproxy,
            "http-request cache-use a unless { path_beg /a/ }\nhttp-response cache-store a\ncache a\nbackend b",
        ),
    ] {
        let max_bytes = if dialect == Dialect::Nginx { 32 << 20 } else { 8 << 20 };
        let store_despite =
            if dialect == Dialect::Nginx { vec![CacheOverride::Credentials] } else { Vec::new() };
        let expected = Caching { store_despite, max_bytes, ..Caching::default() };
        assert_eq!(caches(dialect, lines), [None, Some(expected)], "{lines}");
    }
}

#[test]
fn a_rule_that_is_not_understood_turns_the_cache_off_and_says_so() {
    for (dialect, lines) in [
        (Dialect::Nginx, "proxy_cache a; proxy_cache_key $uri$cookie_user;"),
        (Dialect::Nginx, "proxy_cache a; proxy_no_cache $upstream_http_x_private;"),
        (Dialect::Nginx, "proxy_cache $zone;"),
        (
            Dialect::Haproxy,
            "http-request cache-use a\nhttp-response cache-store a if { res.hdr(x) a }\ncache a\nbackend b",
        ),
    ] {
        let (translation, _) = checked(dialect, &around(dialect, lines));
        assert!(translation.notes.iter().any(|note| note.status == Status::Required), "{lines}");
        assert!(caches(dialect, lines).iter().all(Option::is_none), "{lines}");
    }
}

#[test]
fn the_usual_rules_for_wordpress_keep_queries_and_sessions_out() {
    let lines = r#"set $skip 0; if ($query_string != "") { set $skip 1; } if ($http_cookie ~* "wordpress_logged_in") { set $skip 1; }
        proxy_cache a; proxy_cache_bypass $skip; proxy_no_cache $skip;"#;
    let expected = Caching {
        bypass_query: vec!["*".parse().unwrap()],
        store_despite: vec![CacheOverride::Credentials, CacheOverride::Cookie],
        max_bytes: 32 << 20,
        ..Caching::default()
    };
    assert_eq!(caches(Dialect::Nginx, lines), [None, Some(expected)]);
}

#[test]
fn credentials_that_nginx_exempts_are_not_cached() {
    let caches = caches(Dialect::Nginx, "proxy_cache a; proxy_no_cache $http_authorization;");
    // The routes are for a value that nginx takes as false, for any other, and for no header.
    assert_eq!(Vec::from_iter(caches.iter().map(Option::is_some)), [true, false, true]);
}

#[test]
fn any_status_includes_all_redirects() {
    let cache = caches(Dialect::Nginx, "proxy_cache a; proxy_cache_valid any 1m;").remove(0);
    assert_eq!(
        cache.unwrap().ttl_statuses,
        [200, 203, 204, 300, 301, 302, 303, 307, 308, 404, 410]
    );
}

#[test]
fn the_zones_in_use_become_one_folder_whose_blocks_replace_slices() {
    let text = "proxy_cache_path /a keys_zone=a:1m max_size=50g;
        proxy_cache_path /b keys_zone=b:1m; proxy_cache_path /c keys_zone=unused:1m max_size=1g;
        server {
            location / { proxy_cache a; slice 1m; proxy_cache_key $uri$is_args$args$slice_range;
                proxy_set_header Range $slice_range; proxy_cache_valid 200 206 1h; proxy_pass http://z; }
            location /b { proxy_cache b; proxy_pass http://z; } }";
    let (translation, config) = checked(Dialect::Nginx, text);

    let disk = config.cache.disk.as_ref().unwrap();
    assert_eq!((disk.folder.to_str(), disk.size), (Some("/var/cache/evenkeel"), 60 << 30));

    let routes = config.listeners.iter().flat_map(|listener| listener.routes());
    let on_disk: Vec<_> =
        routes.filter_map(|route| Some(route.policies.cache.on()?.disk)).collect();
    assert_eq!(on_disk, [true, true]);
    assert!(!translation.notes.iter().any(|note| note.status.needs_decision()));
}
