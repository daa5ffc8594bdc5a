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
