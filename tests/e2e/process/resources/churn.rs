//! What belongs to a target ends with it. `cargo xtask bench stress --churn` also compares memory.

use evenkeel_testkit::{Config, Origin};

use crate::support::start;

#[test]
fn the_series_of_removed_targets_do_not_pile_up() {
    const METRIC: &str = "evenkeel_target_transitions_total";

    let [first, lasting] = ["a", "b"].map(Origin::start);
    let proxy = start(Config::http().target(&first));
    proxy.admin.add_target("app", &lasting);

    let series = [0..100, 100..200].map(|numbers| {
        for number in numbers {
            let address = format!("unix:{}/{number}.sock", proxy.dir().display());
            proxy.admin.add_target("app", &address);
            proxy.admin.remove_target("app", &address);
        }
        proxy.admin.request("GET", "/metrics", "").text().matches(METRIC).count()
    });

    assert_eq!(series[0], series[1]);
    assert_eq!(proxy.admin.metric(METRIC, &[&format!("target=\"{lasting}\"")]), 1.0);
}
