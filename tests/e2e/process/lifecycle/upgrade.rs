//! F22: a new process replaces the running one, and clients do not notice.

use evenkeel_testkit::{
    Client, Config, Load, LoadPlan, NewProcess, Origin, Stream, WAIT_TIMEOUT, reconcile, signal,
    wait_until,
};

use crate::process::helpers::run_cli_on;
use crate::support::start;

#[test]
fn f22_a_new_process_takes_over_under_load_and_no_request_is_lost() {
    let a = Origin::start("a");
    let b = Origin::start("b");
    let proxy = start(Config::http().target(&a).target(&b));
    let web = proxy.web();
    let steady = LoadPlan {
        connections: 6,
        methods: vec!["GET", "POST"],
        body_bytes: 500,
        ..LoadPlan::default()
    };
    let brief = LoadPlan { keep_alive: false, connections: 2, ..LoadPlan::default() };
    let loads = [Load::start(web, steady), Load::start(web, brief)];
    let responses = |more| loads.iter().for_each(|load| load.wait_responses(more));
    responses(200);

    proxy.signal(signal::SIGUSR2);
    let first = NewProcess::wait(&proxy.admin, proxy.pid());
    assert_eq!(proxy.wait_exit(WAIT_TIMEOUT).code(), Some(0), "{}", proxy.stderr());
    responses(200);
    let output = run_cli_on(&proxy, &["upgrade"]).expect_success();
    let second = NewProcess::wait(&proxy.admin, first.pid);
    assert!(output.contains(&format!("process {} is now serving", second.pid)), "{output}");
    wait_until("the first successor to end", WAIT_TIMEOUT, || !first.is_running());
    responses(200);
    for load in loads {
        reconcile(&load.stop(), &[a.journal(), b.journal()]).assert_all_succeeded("two upgrades");
    }
}

#[test]
fn a_new_process_that_does_not_start_changes_nothing() {
    let a = Origin::start("a");
    let proxy = start(Config::http().target(&a));
    proxy.write_config("nonsense");
    let rejected = run_cli_on(&proxy, &["upgrade"]).expect_failure(1);
    assert!(
        rejected.contains("this process keeps serving") && rejected.contains("exit status: 78"),
        "{rejected}"
    );
    assert!(proxy.wait_stderr("nonsense", WAIT_TIMEOUT).is_some(), "the new process says why");
    let response = Client::connect(proxy.web()).get("/");
    assert_eq!((response.status, proxy.admin.status().pid), (200, proxy.pid()));
    // And again, by the signal.
    proxy.signal(signal::SIGUSR2);
    assert!(proxy.wait_stderr("this process keeps serving", WAIT_TIMEOUT).is_some());
    assert_eq!(Client::connect(proxy.web()).get("/").status, 200);
}

#[test]
fn long_lived_connections_move_to_the_new_process() {
    let a = Origin::start("a");
    let proxy = start(Config::tcp().target(&a).top_level("grace = '1h'"));
    let mut old = Client::connect(proxy.web());
    assert_eq!(old.get("/").status, 200);
    proxy.signal(signal::SIGUSR2);
    let _new_process = NewProcess::wait(&proxy.admin, proxy.pid());
    assert_eq!(proxy.wait_exit(WAIT_TIMEOUT).code(), Some(0));
    assert_eq!(old.get("/").status, 200, "its connection goes on");
    assert!(
        Stream::connect(&proxy.web().into(), WAIT_TIMEOUT).is_ok(),
        "new ones go to the new process"
    );
}
