//! From the start of the process to its first answer.

use std::time::{Duration, Instant};

use evenkeel_testkit::{Client, Config, Origin, PATIENCE, may_join_networks, need, undisturbed};

use crate::support::{launch, start};

#[test]
fn the_first_request_is_served_soon_after_the_start() {
    let origin = Origin::start("a");
    let config = Config::http().target(&origin);
    let start_and_ask = |_| {
        let begun = Instant::now();
        let proxy = start(&config);
        assert_eq!(Client::connect(proxy.web()).get("/").status, 200);
        begun.elapsed()
    };
    let took: Vec<Duration> = (0..5).map(start_and_ask).collect();
    println!("start to first answer: {took:?}");
    // A start does not wait for anything: a built-in pause would show in each of them.
    assert!(undisturbed(took) < Duration::from_secs(2));
}

#[test]
fn three_lines_say_what_listens_where() {
    let origin = Origin::start("a");
    let proxy = start(Config::http().target(&origin));
    let web = proxy.web();
    proxy.wait_stderr("admin API:", PATIENCE);
    let said = proxy.stderr();
    let lines: Vec<&str> = said.lines().filter_map(|line| Some(line.split_once("Z info: ")?.1)).collect();
    // Nothing is wrong, so nothing else is logged.
    assert_eq!((lines.len(), said.lines().count()), (3, 3), "{said}");
    assert!(lines[0].starts_with("evenkeel ") && lines[0].contains("2 workers"), "{said}");
    assert_eq!(lines[1], format!("listening: web on {web} → pool app"));
    assert_eq!(lines[2], format!("admin API: {}", proxy.admin.addr()));
    assert_eq!(proxy.stdout(), "", "standard output is for the access log");
}

#[test]
fn a_virtual_router_without_rights_is_refused_with_the_remedy() {
    need!("setpriv");
    let vrrp = "[vrrp.web]\ninterface = 'none0'\nrouter_id = 1\naddresses = '192.0.2.9'";
    let launch = launch(Config::http().more(vrrp));
    // Whoever runs this test without the rights needs no help to lack them.
    let launch =
        if may_join_networks() { launch.wrap(&["setpriv", "--bounding-set", "-net_raw"]) } else { launch };
    let dir = evenkeel_testkit::TempDir::new();
    let mut doctor = evenkeel_testkit::command("setpriv");
    doctor
        .args(may_join_networks().then_some("--bounding-set=-net_raw"))
        .args([crate::support::BIN, "doctor"]);
    let advice = doctor.arg(dir.write("a.toml", &Config::http().more(vrrp).to_string())).output().unwrap();
    let advice = String::from_utf8(advice.stdout).unwrap();
    assert!(
        advice.contains("\nsetcap cap_net_admin,") && advice.contains("no interface \"none0\""),
        "{advice}"
    );
    let failed = launch.try_start().unwrap_err();
    assert_eq!(failed.status.and_then(|status| status.code()), Some(1), "{failed}");
    assert!(failed.stderr.contains("`setcap cap_net_admin,cap_net_raw+ep /"), "{failed}");
}
