//! Changes that send traffic to a pool without an available target.

use super::*;

#[test]
fn route_set_plan_and_reload_warn_of_a_pool_that_cannot_serve() {
    let blue = Origin::start("blue");
    let green = reserve_port();
    let with_green = |share: u8| {
        let action = format!("name = 'all'\nsplit = {{ app = {}, green = {share} }}", 100 - share);
        config(&blue).route("path = '/**'", action).add_pool("green", [&green], HEALTH)
    };
    let proxy = start(with_green(0));
    wait_until("a probe", WAIT_TIMEOUT, || proxy.admin.pool("green").available == 0);
    let warning = format!(
        "warning: traffic goes to pool green, which has no available target: {green} is down (probe-refused)\n"
    );

    assert_eq!(cli(&proxy, "route set web all split.app=0 split.green=100").stderr, warning);
    assert_eq!(cli(&proxy, "reload").stderr, "");
    proxy.write_config(with_green(100));
    for line in ["plan", "reload"] {
        assert_eq!(cli(&proxy, line).stderr, warning, "{line}");
    }

    proxy.write_config(Config::http().target_with(&blue, "weight = 0"));
    assert!(cli(&proxy, "plan").stderr.contains("pool app, which has no available target"));
}
