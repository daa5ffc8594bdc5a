//! The health of the process itself, and the operator's programs.

use std::fs;

use super::*;

#[test]
fn failed_check_moves_the_address_and_the_hook_is_retried_until_it_succeeds() {
    let Ok(lan) = Lan::new(3) else { skip!("no network namespaces") };
    let a = lan.start(
        0,
        "a",
        "priority = 200\ncheck = ['sh', '-c', '! cat flaw 2>&-']\ncheck_interval = '1s'\n\
         on_change = ['sh', '-c', 'test -e cloud && echo {name} {role} >>cloud']",
    );
    let flaw = a.dir().join("flaw");
    let cloud = a.dir().join("cloud");
    let wait_logged = |all: &str| {
        wait_until(all, 3 * WAIT_TIMEOUT, || fs::read_to_string(&cloud).unwrap().ends_with(all));
    };
    assert!(
        a.wait_stderr("on_change has failed for active", WAIT_TIMEOUT).is_some(),
        "{}",
        a.stderr()
    );
    fs::write(&cloud, "").unwrap();
    wait_logged("web active\n");

    let b = lan.start(1, "b", "priority = 100");
    fs::write(&flaw, "no uplink").unwrap();
    wait_role(&b, "active", "peer-silent");
    wait_logged("web active\nweb backup\n");
    wait_until("the flaw to be shown", WAIT_TIMEOUT, || {
        router(&a).fault.is_some_and(|error| error.ends_with("no uplink"))
    });
    fs::remove_file(flaw).unwrap();
    wait_logged("web backup\nweb active\n");
}

#[test]
fn a_machine_that_starts_without_its_certificate_takes_the_address_only_once_that_is_back() {
    let Ok(lan) = Lan::new(3) else { skip!("no network namespaces") };
    let working = lan.start(1, "b", "priority = 100");
    wait_role(&working, "active", "peer-silent");

    let dir = TempDir::new();
    let file = dir.path().join("shop.pem");
    let keys = format!(
        "priority = 200\n[listener.secure]\nbind = ':443'\nprotocol = 'http'\npool = 'app'\n\
         tls.certificates = {file:?}\n[pool.app]\ntargets = []"
    );
    let broken = lan.start(0, "a", &keys);
    wait_until("the fault to be shown", WAIT_TIMEOUT, || {
        router(&broken).fault.is_some_and(|fault| fault.contains("shop.pem cannot be used"))
    });
    assert!(router(&broken).priority < 100, "{:?}", router(&broken));

    evenkeel_testkit::TestCa::new("vrrp").issue(&["shop.test"]).write(&file);
    lan.wait_responder("a");
}

#[test]
fn a_machine_whose_hook_cannot_claim_the_address_leaves_it_to_the_other() {
    let Ok(lan) = Lan::new(3) else { skip!("no network namespaces") };
    let a = lan.start(0, "a", "priority = 200\non_change = ['test', '{role}', '!=', 'active']");
    wait_until("the fault to be shown", WAIT_TIMEOUT, || {
        router(&a).fault.is_some_and(|error| error.starts_with("on_change: "))
    });

    let b = lan.start(1, "b", "priority = 100");
    wait_until("the address to move", 3 * WAIT_TIMEOUT, || {
        router(&b).role == "active" && router(&a).role == "backup"
    });
}

#[test]
#[ignore = "needs curl"]
fn a_stalled_worker_moves_the_address() {
    need!("curl");
    if !cfg!(debug_assertions) {
        skip!("only debug builds have fail points");
    }
    let Ok(lan) = Lan::new(3) else { skip!("no network namespaces") };
    let a = lan.start(0, "a", "priority = 200");
    let _b = lan.start(1, "b", "priority = 100");
    lan.wait_responder("a");
    fs::write(a.dir().join("stall"), "").unwrap();
    wait_until("the stall", WAIT_TIMEOUT, || {
        lan.hosts[2]
            .command("curl")
            .args(["-m", "1", "-H", "x-evenkeel-failpoint: stall", VIRTUAL_IP])
            .output()
            .unwrap();
        router(&a).fault.as_deref() == Some("a worker is stalled")
    });
    lan.wait_responder("b");
    fs::remove_file(a.dir().join("stall")).unwrap();
    lan.wait_responder("a");
}

#[test]
fn the_api_cannot_make_a_virtual_router_run_a_program() {
    let Ok(lan) = Lan::new(1) else { skip!("no network namespaces") };
    let a = lan.start(0, "a", "");
    let put = |line: &str| {
        let text = a.admin.config().replace("[vrrp.web]", &format!("[vrrp.web]\n{line}"));
        a.admin.request_with(
            "PUT",
            "/api/v1/config",
            &[("content-type", "application/toml"), ("if-match", "*")],
            text.as_bytes(),
        )
    };
    for line in ["check = '/bin/true'", "on_change = '/bin/true'"] {
        let rejected = put(line);
        assert!(
            rejected.status >= 400 && rejected.text().contains("/bin/true"),
            "{}",
            rejected.text()
        );
    }
    assert_eq!(put("priority = 7").status, 200);
}
