//! Bandwidth limits are translated or need a decision, and never close a route.

use super::completeness::assert_complete;
use super::{around, checked};
use crate::Dialect::{Haproxy, Nginx};
use crate::statement::Status;

#[test]
fn limit_rate_becomes_a_limit_for_each_client() {
    let original = around(Nginx, "limit_rate 500k; limit_rate_after 1m;");
    assert_complete(Nginx, &original, &["client_download = \"500KiB\"", "client_burst = 1048576"]);

    let unlimited = checked(Nginx, &around(Nginx, "limit_rate 0;")).0.toml;
    assert!(!unlimited.contains("bandwidth."), "{unlimited}");
}

#[test]
fn the_key_of_a_filter_decides_whose_limit_it_is() {
    const TABLE: &str = "stick-table type ip size 1m store bytes_out_rate(10s),bytes_in_rate(1s)";

    for (filter, arguments, wanted) in [
        ("out slow default-limit 1m default-period 1s", "", "client_download = \"1MiB\""),
        (
            "out slow default-limit 1m default-period 1s",
            "period 2s",
            "client_download = \"512KiB\"",
        ),
        ("in slow default-limit 1m default-period 1s", "limit 2m", "client_upload = \"2MiB\""),
        ("out slow limit 10m key src", "", "client_download = \"1MiB\""),
        ("out slow limit 25000000 key be_id", "", "bandwidth.download = \"20Mbit\""),
        ("in slow limit 1m key str(all)", "", "bandwidth.upload = \"1MiB\""),
    ] {
        let table = if filter.contains("key") { TABLE } else { "" };
        let lines = format!(
            "{table}\nfilter bwlim-{filter}\nhttp-request set-bandwidth-limit slow {arguments}"
        );
        assert_complete(Haproxy, &around(Haproxy, &lines), &[wanted]);
    }
}

#[test]
fn a_limit_that_is_not_translated_leaves_its_route_open() {
    let filter = "filter bwlim-out slow default-limit 1m default-period 1s";

    for (dialect, lines) in [
        (Nginx, "limit_rate $http_speed;".to_owned()),
        (Haproxy, format!("{filter}\nhttp-response set-bandwidth-limit slow limit var(txn.rate)")),
        (Haproxy, format!("{filter}\nhttp-response set-bandwidth-limit slow if {{ rand(2) 1 }}")),
    ] {
        let translation = checked(dialect, &around(dialect, &lines)).0;
        let has = |status| translation.notes.iter().any(|note| note.status == status);
        assert!(has(Status::Required) && !has(Status::Closed), "{}", translation.toml);
    }
}

#[test]
fn a_tcp_listener_gets_a_limit_that_applies_to_all_its_routes() {
    let limit = "filter bwlim-out slow default-limit 1m default-period 1s\n\
                 tcp-request content set-bandwidth-limit slow";
    let original = |front: &str, back: &str| {
        format!(
            "defaults\nmode tcp\nfrontend in\nbind :2222\n{front}\n\
             use_backend b if {{ src 10.0.0.0/8 }}\ndefault_backend a\n\
             backend a\n{back}\nserver a 10.0.0.1:22\nbackend b\nserver b 10.0.0.2:22\n"
        )
    };
    assert_complete(Haproxy, &original(limit, ""), &["bandwidth.client_download = \"1MiB\""]);

    let translation = checked(Haproxy, &original("", limit)).0;
    let has = |status| translation.notes.iter().any(|note| note.status == status);
    assert!(has(Status::Required) && !has(Status::Closed), "{}", translation.toml);
    assert!(!translation.toml.contains("client_download"), "{}", translation.toml);
}
