//! HAProxy's files of addresses, which the result follows where a list can express their rule.

use super::{around, checked};
use crate::Dialect::Haproxy;

/// The lines of the result that are about lists or addresses.
fn guards(rules: &str) -> Vec<String> {
    let (translation, _) = checked(Haproxy, &around(Haproxy, rules));
    assert!(!translation.notes.iter().any(|note| note.status.needs_decision()), "{rules}");

    let lines = translation.brief_toml.lines().filter(|line| !line.starts_with('#'));
    let is_relevant =
        |line: &&str| ["list:", ".lst", "192.0.2.1"].iter().any(|part| line.contains(part));
    lines.filter(is_relevant).map(str::to_owned).collect()
}

#[test]
fn a_rejection_by_a_file_becomes_a_list() {
    let bad = r#"list.bad.file = "/etc/bad.lst""#;
    for (rules, guard) in [
        ("http-request deny if { src -f /etc/bad.lst }", r#"deny = ["list:bad"]"#),
        ("http-request deny unless { src -f /etc/bad.lst }", r#"allow = ["list:bad"]"#),
        ("tcp-request connection reject if { src -f /etc/bad.lst }", r#"deny = ["list:bad"]"#),
        (
            "acl known src -f /etc/bad.lst\ntcp-request content reject if !known",
            r#"allow = ["list:bad"]"#,
        ),
        (
            "acl known src -f /etc/bad.lst\nhttp-request deny if { path /admin } !known",
            r#"allow = ["list:bad"]"#,
        ),
    ] {
        assert_eq!(guards(rules), [bad, guard], "{rules}");
    }
}

#[test]
fn files_with_one_name_get_a_list_each() {
    let found = guards(
        "http-request deny if { src -f /etc/bad.lst }\nhttp-request deny if { src -f /srv/bad.lst }",
    );
    assert_eq!(
        found[1..],
        [r#"list.bad-2.file = "/srv/bad.lst""#, r#"deny = ["list:bad", "list:bad-2"]"#]
    );
}

#[test]
fn a_file_is_copied_where_a_list_would_mean_something_else() {
    for rules in [
        "http-request deny if { src -f /etc/bad.lst 10.0.0.1 }",
        "http-request deny deny_status 429 if { src -f /etc/bad.lst }",
        "http-request deny unless { src -f /etc/bad.lst } || { path /open }",
        "tcp-request connection accept if { src 192.0.2.0/32 }\ntcp-request connection reject if { src -f /etc/bad.lst }",
    ] {
        let found = guards(rules).concat();
        assert!(found.contains("192.0.2.1") && !found.contains("list"), "{rules}: {found}");
    }

    let found = guards("http-request deny unless { src -f /etc/good.lst }\nhttp-request deny unless { src -f /etc/bad.lst }").concat();
    assert!(found.contains("list:good") && found.contains("192.0.2.1"), "{found}");
}

#[test]
fn the_network_of_all_ipv6_addresses_also_has_the_ipv4_clients() {
    for test in ["src ::/0", "src -f /etc/all.lst"] {
        let text = around(Haproxy, &format!("http-request deny if {{ {test} }}"));
        let toml = checked(Haproxy, &text).0.brief_toml;
        assert!(toml.contains("0.0.0.0/0") && !toml.contains("list:"), "{toml}");
    }
}
