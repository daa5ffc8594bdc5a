//! Every line is accounted for, and no text breaks the translation.

use evenkeel_types::SplitMix64;

use super::settings::{CADDY, HAPROXY, NGINX, PEN};
use super::{around, checked, translate};
use crate::Dialect::{self, Caddy, Haproxy, Nginx, Pen};
use crate::Status;

const ORIGINALS: [(Dialect, &str); 4] =
    [(Caddy, CADDY), (Haproxy, HAPROXY), (Nginx, NGINX), (Pen, PEN)];

#[test]
fn every_line_is_quoted_in_the_result() {
    for (dialect, text) in ORIGINALS.into_iter().filter(|(dialect, _)| *dialect != Caddy) {
        let toml = checked(dialect, text).0.toml;
        for (line, number) in text.lines().zip(1..).filter(|(line, _)| {
            !line.ends_with(['{', '}']) && !["global", "defaults"].contains(line)
        }) {
            assert!(
                toml.contains(&format!("f:{number}: {}", line.trim().trim_end_matches(';'))),
                "{line}\n{toml}"
            );
        }
    }
}

#[test]
fn rules_behind_a_closed_one_and_includes_without_files_are_missed() {
    for (dialect, lines, missed) in [
        (
            Haproxy,
            "http-request lua.check\nhttp-request deny if { path /a }",
            "f:5: http-request deny",
        ),
        (Nginx, "include deny.d/*;", "f:2: include"),
    ] {
        let notes = checked(dialect, &around(dialect, lines)).0.notes;
        assert!(
            notes
                .iter()
                .any(|note| note.status == Status::Missing && note.quote.starts_with(missed)),
            "{notes:?}"
        );
    }
}

#[test]
fn quotes_have_no_passwords_and_cannot_end_their_comment() {
    let lines = "stats auth anna:secret\ndescription \"a\\n[broken\x1b\"";
    let toml = checked(
        Haproxy,
        &(around(Haproxy, lines) + "userlist staff\nuser anna insecure-password secret"),
    )
    .0
    .toml;
    assert!(
        toml.contains("stats auth …") && !toml.contains("secret") && !toml.contains('\x1b'),
        "{toml}"
    );
}

#[test]
fn errors_have_file_and_line() {
    for (dialect, text, wanted) in [
        (Nginx, "server {\n listen 80\n}", "f:2: a `;` is missing"),
        (Nginx, "server {\n", "f:2: a `}` is missing"),
        (Nginx, "include deny.conf;", "f:1: cannot read deny.conf: there is no such file"),
        (Nginx, "include itself;", "itself:1: cannot read itself: too much is included"),
        (Nginx, &"a {".repeat(10_000), "f:1: blocks are nested too deeply"),
        (Haproxy, "server {", "f:1: this is in no section"),
        (Haproxy, "global\n.if defined(A)", "f:2: conditional blocks"),
        (Haproxy, "listen a\nbind \":$PORT\"", "f:2: the variable PORT is not set"),
        (Haproxy, "listen a\nacl bad src -f bad.list", "f:2: cannot read bad.list"),
        (Caddy, "a.test {\nrespond 200", "f:1: this block is not closed"),
        (Caddy, "a.test\nrespond \"a", "f:2: a quote or heredoc is not closed"),
        (Caddy, "a.test\nrespond @b 403", "f:2: this matcher is not defined"),
        (Caddy, "a.test\nimport guards", "f:2: cannot read guards"),
        (Caddy, "(a) {\nimport a\n}\nimport a", "f:2: too much is imported"),
        (Caddy, "a.test/admin {\n}", "f:1: `a.test/admin` is not an address"),
        (Caddy, "{$HOST} {\nrespond 200\n}", "f: there is no site"),
        (Pen, "pen -y 80 a", "f:1: pen has no option -y"),
        (Pen, "pen $OPTIONS 80 a", "f:1: only a shell can read this"),
        (Pen, "roundrobin", "f: there is no listen address"),
    ] {
        let error = translate(dialect, text).unwrap_err().to_string();
        assert!(error.starts_with(wanted), "{error}");
    }
}

#[test]
fn damaged_originals_cause_no_panic() {
    let mut random = SplitMix64::new(1);
    let mut pick = |count: usize| random.next_u64() as usize % count;
    for (dialect, text) in ORIGINALS.into_iter().cycle().take(1_200) {
        let mut words: Vec<_> = text.split_inclusive([' ', '\n', ';']).collect();
        for _ in 0..3 {
            let odd = [
                "",
                "\n",
                "; ",
                "é",
                "% ",
                "$",
                "'' ",
                "0 ",
                "18446744073709551615 ",
                words[pick(words.len())],
            ];
            let at = pick(words.len());
            words[at] = odd[pick(odd.len())];
        }
        let _ = translate(dialect, &words.concat());
    }
}

#[test]
fn the_files_of_certbot_get_an_offer_of_automatic_certificates() {
    let server = |names: &str, folder: &str| {
        format!(
            "server {{ listen 443 ssl; server_name {names}; return 204;
            ssl_certificate {folder}/fullchain.pem; ssl_certificate_key {folder}/privkey.pem; }}"
        )
    };
    let text = server(".a.example _", "/etc/letsencrypt/live/a") + &server("b.example", "/etc/ssl");

    let notes = translate(Nginx, &text).unwrap().notes;
    let offers: Vec<_> = notes.iter().filter(|note| note.why.contains("certbot")).collect();
    assert_eq!(offers.len(), 1, "{notes:?}");
    assert!(offers[0].why.contains(r#"names = ["*.a.example", "a.example"]`"#), "{offers:?}");
}

#[test]
fn only_the_sites_with_tls_internal_choose_the_local_issuer() {
    let text = "a.example {\ntls internal\nrespond 204\n}\nb.example {\nrespond 204\n}";
    let toml = translate(Caddy, text).unwrap().toml;

    let site = |host| toml.split("\n[").find(|table| table.starts_with(&format!("site.{host:?}]")));
    assert!(site("a.example").unwrap().contains("issuer = \"local\""), "{toml}");
    assert!(!site("b.example").unwrap().contains("issuer = "), "{toml}");
}

#[test]
fn the_hosts_within_a_wildcard_site_have_its_issuer() {
    for matcher in ["host a.example.com", "host a.example.com b.example.com"] {
        for others in ["", "example.org {\n}", "example.org {\nbind 10.0.0.1\n}"] {
            let bind = if others.contains("bind") { "bind 10.0.0.1" } else { "" };
            let text = format!(
                "*.example.com {{\n{bind}\ntls internal\n@a {matcher}\nrespond @a 204\n}}\n{others}"
            );
            let toml = checked(Caddy, &text).0.brief_toml;

            let route = toml.split("\n[").find(|table| table.contains("status = 204"));
            assert!(route.unwrap().contains("issuer = \"local\""), "{toml}");
        }
    }
}

#[test]
fn a_long_table_of_media_types_is_written_once_in_short_lines() {
    let types: Vec<_> = (0..100).map(|n| format!("application/x-{n} e{n};")).collect();
    let text = format!(
        "http {{ types {{ {} }} server {{ root /a; location /b/ {{ root /b; }} }} }}",
        types.concat()
    );
    let (translation, config) = checked(Nginx, &text);

    let toml = translation.brief_toml;
    assert!(toml.lines().all(|line| line.len() <= 100), "{toml}");
    assert_eq!(toml.matches("e99 = ").count(), 1, "{toml}");
    assert_eq!(evenkeel_config::to_toml(&config).matches("application/x-99").count(), 2);
}
