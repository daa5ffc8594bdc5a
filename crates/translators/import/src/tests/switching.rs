//! A difference that can fail a request, or stop its caching, is translated or needs a decision.

use super::{around, checked};
use crate::Dialect::{self, Caddy, Haproxy, Nginx, Pen};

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
