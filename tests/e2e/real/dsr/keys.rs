//! What a reload does to each key of `dsr`.

use evenkeel_testkit::wait_until;

use super::lan::{WAIT_TIMEOUT, sh};

#[test]
fn every_dsr_key_takes_effect_or_is_reported_to_need_a_restart() {
    let lan = lan!(1);
    sh(&lan.balancer, "ip link add other0 up type veth peer other1; ip link set other1 up");
    let working = lan.config("");
    let proxy = lan.start(&working);
    let is_responded = || {
        // Otherwise the client would not resolve the address again.
        sh(&lan.client, "ip neighbour flush all");
        lan.try_new_flow().is_some()
    };
    // With each of these values, datagrams do not get to the target.
    for (key, broken) in [
        ("listener.NAME.dsr.interface", working.replace("eth0", "other0")),
        ("listener.NAME.dsr.mode", lan.config("dsr.mode = 'ipip'")),
        ("listener.NAME.dsr.transport", lan.config("dsr.transport = 'tcp'")),
        ("listener.NAME.dsr.announce", working.replace("announce = true", "announce = false")),
    ] {
        for (config, works) in [(&broken, false), (&working, true)] {
            let shown = proxy.admin.config();
            let plan = proxy.reload(config);
            assert!(plan.changes.len() == 1 && !plan.needs_restart, "{key}: {plan:?}");
            assert_ne!(proxy.admin.config(), shown, "{key}: what is in force is not shown");
            wait_until(&format!("{key} to take effect"), WAIT_TIMEOUT, || is_responded() == works);
        }
    }
    let shown = proxy.admin.config();
    for (key, config) in [
        ("listener.NAME.dsr.xdp", lan.config("dsr.xdp = 'native'")),
        ("listener.NAME.dsr.pin_directory", working.replace("/first", "/second")),
    ] {
        proxy.write_config(config);
        let response = proxy.admin.request("POST", "/api/v1/reload", "").text();
        assert!(response.contains("needs a restart"), "{key}: {response}");
        assert_eq!(proxy.admin.config(), shown, "{key}: what is shown is not in force");
        lan.wait_for(0);
    }
}
