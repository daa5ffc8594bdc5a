//! No result is a file that `check` rejects. `tests/harness` also tries mutated originals.

use super::{around, checked, translate};
use crate::Dialect::{Caddy, Haproxy, Nginx};
use crate::Status;

#[test]
fn a_route_that_would_be_invalid_is_closed() {
    let (translation, _) = checked(Nginx, &around(Nginx, "location /a { return 103; }"));
    let note = &translation.notes[0];
    assert!(note.status == Status::Closed && note.why.contains("would be invalid"), "{note:?}");
}

#[test]
fn any_time_or_size_gives_a_valid_file() {
    let times = ["0", "1ms", "7d", "400d"];
    for (dialect, line, values) in [
        (Nginx, "proxy_connect_timeout #; proxy_read_timeout #; keepalive_timeout #;", &times[..]),
        (Nginx, "large_client_header_buffers 4 #;", &["4k", "8k", "16k", "1m"]),
        (
            Haproxy,
            "timeout connect #\ntimeout queue #\nserver a a:1 check inter # slowstart #",
            &times,
        ),
        (
            Haproxy,
            "maxconn #\nbacklog #\nserver a a:1 check rise # fall # weight # maxconn #",
            &["0", "70000", "2000000000"],
        ),
    ] {
        for value in values {
            let notes = checked(dialect, &around(dialect, &line.replace('#', value))).0.notes;
            assert!(notes.iter().all(|note| note.status != Status::Closed), "{line} {value}");
        }
    }
}

#[test]
fn an_invalid_pool_closes_only_its_own_routes() {
    let original = "frontend f\nmode http\nbind :80\nuse_backend bad if { path /a }\ndefault_backend good\n\
                    backend good\nmode http\nserver a a:1\n\
                    backend bad\nmode http\nserver a a:1 check\nserver b b:1 check port 70000\n";
    let (translation, config) = checked(Haproxy, original);

    let note = &translation.notes[0];
    assert!(note.status == Status::Closed && note.why.contains("its pool would be invalid"));
    assert!(note.quote.contains("server b"), "{note:?}");

    assert_eq!(Vec::from_iter(config.pools.iter().map(|pool| pool.name.as_str())), ["good"]);
    assert!(translation.brief_toml.contains("path = \"/a\" }\nrespond.status = 403"));
}

#[test]
fn an_invalid_listener_fails_the_import_at_its_line() {
    let original = "server {\nlisten 70000;\nreturn 200; }";
    let error = translate(Nginx, original).unwrap_err().to_string();
    assert!(error.starts_with("f:2: listen 70000: the result would be invalid"), "{error}");
}

#[test]
fn a_site_without_a_possible_certificate_needs_a_decision() {
    for (address, status) in [("*.example.com", Status::Required), (":443", Status::Closed)] {
        let note = &checked(Caddy, &format!("{address} {{\nrespond a\n}}")).0.notes[0];
        assert!(note.status == status && note.why.contains("certificate"), "{note:?}");
    }
}

#[test]
fn the_name_of_a_certificate_is_checked_without_reading_it() {
    let original = |name| around(Haproxy, &format!("bind :443 ssl crt {name}"));
    translate(Haproxy, &original("a.pem")).unwrap();

    let error = translate(Haproxy, &original("a\u{1}.pem")).unwrap_err().to_string();
    assert!(error.contains("bind :443") && error.contains("hidden character"), "{error}");
}

#[test]
fn an_original_without_a_possible_listener_fails_with_the_reason() {
    let error =
        translate(Haproxy, "listen a\nbind :80-9000\nserver a a:1").unwrap_err().to_string();
    assert!(error.starts_with("f:2: bind") && error.contains("only up to 1024 ports"), "{error}");
}

#[test]
fn a_server_with_tls_but_no_certificate_is_closed() {
    let (translation, _) = checked(Nginx, &around(Nginx, "listen 443 ssl; ssl_protocols TLSv1.2;"));
    assert_eq!(translation.notes[0].status, Status::Closed);
}

#[test]
fn a_path_without_a_leading_slash_matches_no_request() {
    for (dialect, line) in [
        (Nginx, "location = robots.txt { return 204; }"),
        (Haproxy, "http-request return status 204 if { path robots.txt }"),
    ] {
        let (translation, _) = checked(dialect, &around(dialect, line));
        assert!(translation.notes.iter().all(|note| !note.status.needs_decision()), "{line}");
        assert!(!translation.brief_toml.contains("204"), "{}", translation.brief_toml);
    }
}

#[test]
fn a_repeated_server_gets_the_sum_of_its_weights() {
    let original = "listen a\nbind :80\nserver a a:1\nserver b b:1\nserver c a:1 weight 2\n";
    let (translation, config) = checked(Haproxy, original);

    assert!(translation.notes.iter().all(|note| !note.status.needs_decision()));
    assert_eq!(config.pools[0].targets.len(), 2);
    assert!(translation.brief_toml.contains("{ address = \"a:1\", weight = 3 }"));
}
