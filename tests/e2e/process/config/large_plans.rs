//! Planning or changing a large configuration leaves the control thread to probes and `/health`.

use std::fs;

use evenkeel_testkit::{Config, Evenkeel, Origin};

use crate::process::helpers::run_cli_on;
use crate::support::{need_linux, start};

/// The CPU time of the control thread, and of the main thread, which has the same name and is idle.
fn control_seconds(proxy: &Evenkeel) -> f64 {
    let threads = fs::read_dir(format!("/proc/{}/task", proxy.pid())).unwrap().flatten();
    let nanoseconds = threads.filter_map(|thread| {
        let read = |name| fs::read_to_string(thread.path().join(name)).unwrap_or_default();
        if read("comm").trim_end() != "evenkeel" {
            return None;
        }
        read("schedstat").split(' ').next()?.parse::<f64>().ok()
    });
    nanoseconds.sum::<f64>() / 1e9
}

#[test]
fn a_plan_takes_little_of_its_time_on_the_control_thread() {
    need_linux!("CPU time by thread");
    let origin = Origin::start("a");
    let config = |routes: usize| {
        (0..routes).fold(Config::http().target(&origin), |config, number| {
            config.route(format!("host = 's{number}.test'"), "pool = 'app'\nallow = '10.0.0.0/8'")
        })
    };
    let proxy = start(config(2_000));
    proxy.write_config(config(2_001));

    let before = (control_seconds(&proxy), proxy.cpu_seconds());
    let plan = run_cli_on(&proxy, &["plan"]).expect_success();
    let (of_control, of_all) = (control_seconds(&proxy) - before.0, proxy.cpu_seconds() - before.1);

    assert!(plan.contains("s2000.test"), "{plan}");
    assert!(before.0 > 0.0 && of_control < of_all / 3.0, "{of_control} s of {of_all} s");
}

#[test]
fn a_target_of_a_large_pool_is_drained_before_the_response() {
    let targets = (1..=300).map(|port| format!("127.0.0.1:{port}"));
    let proxy = start(targets.fold(Config::http(), |config, target| config.target(&*target)));
    let path = |port| format!("/api/v1/pools/app/targets/127.0.0.1:{port}/drain");

    let drained = proxy.admin.change("POST", &path(7), "");

    assert!(String::from_utf8_lossy(&drained.body).contains("\"draining\""));
    assert_eq!(proxy.admin.status().orders.len(), 1);
    assert_eq!(proxy.admin.request("POST", &path(301), "").status, 404);
}
