//! Changes that send traffic to a pool without an available target, and the warnings of `deploy`.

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

#[test]
fn a_server_that_another_pool_uses_is_not_said_to_be_free() {
    let [own, shared, named, new] = ["own", "shared", "named", "new"].map(Origin::start);
    let by_name = named.to_string().replace("127.0.0.1", "localhost");
    let config = config(&own).target(&shared).target(&by_name);
    let proxy = start(config.add_pool("other", [&shared, &named], ""));
    wait_until("the name", WAIT_TIMEOUT, || {
        !proxy.admin.target("app", &by_name).resolved.is_empty()
    });

    let output = cli(&proxy, format!("deploy app {new}"));
    assert!(
        output.stdout.ends_with(&format!("deployed app; {own} may be stopped\n")),
        "{output:?}"
    );
    let keep = |address| format!("warning: keep {address} running for pool other\n");
    assert_eq!(output.stderr, keep(shared.to_string()) + &keep(by_name));
}

#[test]
fn a_deployment_says_why_its_pool_gets_no_traffic() {
    let [old, idle] = ["old", "idle"].map(Origin::start);
    let proxy = start(config(&old).pool(HEALTH).add_pool("idle", [&idle], ""));

    for (begin, state, end) in [
        ("pool drain", "draining", "pool enable"),
        ("pool pause", "paused", "pool resume"),
        ("maintenance on", "in maintenance", "maintenance off"),
    ] {
        let new = Origin::start("new");
        run(&proxy, format!("{begin} app"));
        let output = cli(&proxy, format!("deploy app {new}"));
        let warning = format!(
            "warning: pool app is {state}: the new targets get no traffic until `evenkeel {end} app`\n"
        );
        assert_eq!((output.code, output.stderr), (Some(0), warning));

        run(&proxy, format!("{end} app"));
        assert_eq!(serving(&proxy), "new");
    }

    let output = cli(&proxy, format!("deploy idle {old}"));
    assert_eq!(output.stderr, "warning: no listener or route sends clients to pool idle\n");
}
