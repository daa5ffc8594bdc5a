//! What a reload does to each key of `[cluster]`.

use evenkeel_admin_api::Node;
use evenkeel_testkit::{Evenkeel, TempDir, TestCa, wait_until};

use super::helpers::{LONG_TIMEOUT, TestCluster, nodes};

const SECRET: &str = "key.env = 'KEY'";

/// Each of these keys with a line that changes it. Other tests of clusters show what most of them
/// do.
const RELOADABLE_KEYS: &[(&str, &str)] = &[
    ("cluster.other_key.env", "other_key.env = 'NEW'"),
    ("cluster.other_key.file", "other_key.file = '{dir}/key'"),
    ("cluster.join", "join = '127.0.0.1:1'"),
    ("cluster.prefer_near", "prefer_near = false"),
    ("cluster.congestion_control", "congestion_control = 'reno'"),
    ("cluster.weight", "weight = 2"),
    ("cluster.bandwidth", "bandwidth = 9"),
    ("cluster.rebalance", "rebalance = false"),
    ("cluster.rebalance.start", "rebalance.start = '30%'"),
    ("cluster.rebalance.stop", "rebalance.stop = '1%'"),
    ("cluster.rebalance.shed_rate", "rebalance.shed_rate = '1%'"),
    ("cluster.rebalance.burst", "rebalance.burst = 1"),
    ("cluster.rebalance.min_tunnels", "rebalance.min_tunnels = 1"),
    ("cluster.rebalance.even_out", "rebalance.even_out = false"),
];

/// Whether a node shows an effect.
type EffectCheck = fn(&Node) -> bool;

const OBSERVABLE_KEYS: &[(&str, &str, EffectCheck)] = &[
    ("cluster.zone", "zone = 'b'", |own| own.zone.as_deref() == Some("b")),
    ("cluster.advertise_agents", "advertise_agents = 'lb.test:1'", |own| {
        own.agents_address.as_deref() == Some("lb.test:1")
    }),
    ("cluster.rebalance.warm_up", "rebalance.warm_up = '0s'", |own| own.share == Some(0)),
];

#[track_caller]
fn assert_reloaded(node: &Evenkeel, key: &str, before: &str, after: &str, needs_restart: bool) {
    node.reload(before);
    let shown = node.admin.config();
    let plan = node.reload(after);
    assert!(!plan.changes.is_empty() && plan.needs_restart == needs_restart, "{key}: {plan:?}");
    assert_eq!(node.admin.config() == shown, needs_restart, "{key}: what is shown is not in force");
    assert_eq!(node.admin.reload().changes.is_empty(), !needs_restart, "{key}: the next reload");
}

#[test]
fn every_cluster_key_is_reloaded_or_reported_to_need_a_restart() {
    let site = TestCluster::new();
    let node = site.node(0, "");
    let base = site.config(0, "");
    std::fs::write(node.dir().join("key"), "0123456789abcdef0123456789abcdef\n").unwrap();
    for &(key, line) in RELOADABLE_KEYS {
        assert_reloaded(&node, key, &base, &site.config(0, line), false);
    }
    for &(key, line, shows) in OBSERVABLE_KEYS {
        assert_reloaded(&node, key, &base, &site.config(0, line), false);
        wait_until(&format!("{key} to take effect"), LONG_TIMEOUT, || shows(&nodes(&node)[0]));
    }
    let [own, other] = [0, 1].map(|number| format!("'{}'", site.cluster[number]));
    for (key, after, needs_restart) in [
        ("cluster.key.env", base.replace("'KEY'", "'NEW'"), false),
        ("cluster.key.file", base.replace(SECRET, "key.file = '{dir}/key'"), false),
        ("cluster.overload", base.replace("100%", "99%"), false),
        ("cluster.node", base.replace("'n0'", "'n1'"), true),
        ("cluster.bind", base.replace(&own, &other), true),
        ("cluster.advertise", site.config(0, "advertise = '192.0.2.1:1'"), true),
    ] {
        assert_reloaded(&node, key, &base, &after, needs_restart);
    }
    let joins = |line: &str| site.config(0, &format!("{line}\n{}", site.join()));
    assert_reloaded(&node, "cluster.require_join", &joins(""), &joins("require_join = true"), true);

    let files = TempDir::new();
    let authority = TestCa::new("Ours");
    let issued = authority.issue(&["a.test", "b.test"]);
    for name in ["one", "two"] {
        files.write(&format!("{name}.ca"), &authority.pem());
        issued.write_separately(files.path(), name);
    }
    let tls = "tls = { ca = '{dir}/one.ca', server_name = 'a.test', certificate = '{dir}/one.pem', key = '{dir}/one.key' }";
    let before = base.replace(SECRET, &files.expand(tls));
    for (key, old, new) in [
        ("cluster.tls.ca", "one.ca", "two.ca"),
        ("cluster.tls.server_name", "a.test", "b.test"),
        ("cluster.tls.certificate", "one.pem", "two.pem"),
        ("cluster.tls.key", "one.key", "two.key"),
    ] {
        assert_reloaded(&node, key, &before, &before.replace(old, new), false);
    }
}

#[test]
fn rebalancing_policy_can_be_changed_through_the_api() {
    let site = TestCluster::new();
    let node = site.node(0, "rebalance.warm_up = '1h'");
    assert_eq!(nodes(&node)[0].share, None);
    let text = node.admin.config().replace("warm_up = \"1h\"", "warm_up = '0s'");
    let fields = [("host", "localhost"), ("content-type", "application/toml")];
    let response = node.admin.request_with("PUT", "/api/v1/config", &fields, text.as_bytes());
    assert_eq!(response.status, 200, "{}", response.text());
    wait_until("it to have a share", LONG_TIMEOUT, || nodes(&node)[0].share == Some(0));
}
