//! State that could not be stored is written once there is room, and survives a restart.

use evenkeel_testkit::{
    Client, Config, Evenkeel, NewProcess, Origin, ScriptedServer, SmallDisk, TempDir, WAIT_TIMEOUT,
    skip, wait_until,
};

use super::{has_problem, wait_problem};
use crate::process::helpers::run_cli_on;
use crate::support::start;

pub(super) const DISK_BYTES: u64 = 1 << 20;

pub(super) fn stored_on(disk: &SmallDisk) -> Config {
    Config::http().top_level(format!("state_dir = {:?}", disk.path()))
}

/// Waits for the problem with this subject, makes room, and kills the process when the problem ends.
#[track_caller]
fn recover_and_kill(proxy: Evenkeel, disk: &SmallDisk, subject: &str) {
    let text = format!("{subject}; make room in state_dir");
    wait_problem(&proxy, &text);

    disk.set_full(false);
    wait_until("the problem to end", 3 * WAIT_TIMEOUT, || !has_problem(&proxy, &text));
    drop(proxy);
}

#[test]
fn a_change_to_deployed_targets_fails_and_is_stored_later() {
    let Ok(disk) = SmallDisk::mount(DISK_BYTES) else { skip!("needs a tmpfs") };
    let [a, b, c] = ["a", "b", "c"].map(Origin::start);
    let config = stored_on(&disk).target(&a);
    let proxy = start(&config);
    let run = |line: &str| run_cli_on(&proxy, &line.split(' ').collect::<Vec<_>>());
    run(&format!("deploy app {b}")).expect_success();

    disk.set_full(true);
    for change in
        [format!("add app {c}"), format!("set app {c} --weight 3"), format!("remove app {b}")]
    {
        let error = run(&format!("target {change}")).expect_failure(1);
        assert!(error.contains("is in effect") && error.contains("space left"), "{error}");
    }
    // The state of a target is never stored.
    run(&format!("target enable app {c}")).expect_success();
    recover_and_kill(proxy, &disk, "deployed targets");

    let proxy = start(&config);
    assert_eq!((proxy.admin.targets("app").len(), proxy.admin.target("app", &c).weight), (1, 3));
    assert_eq!(Client::connect(proxy.web()).get("/").origin(), "c");
}

#[test]
fn discovered_targets_are_stored_later_even_if_their_source_has_failed() {
    let Ok(disk) = SmallDisk::mount(DISK_BYTES) else { skip!("needs a tmpfs") };
    let origin = Origin::start("a");
    let files = TempDir::new();
    let source = files.write("targets.toml", &format!("targets = ['{origin}']"));
    let config =
        stored_on(&disk).pool(format!("discover = {{ file = {source:?}, interval = '20ms' }}"));

    disk.set_full(true);
    let proxy = start(&config);
    wait_until("the target", WAIT_TIMEOUT, || proxy.admin.targets("app").len() == 1);
    std::fs::remove_file(source).unwrap();
    recover_and_kill(proxy, &disk, "pool app");

    let proxy = start(&config);
    assert_eq!(Client::connect(proxy.web()).get("/").origin(), "a");
}

#[test]
fn a_list_is_stored_before_its_next_refresh() {
    let Ok(disk) = SmallDisk::mount(DISK_BYTES) else { skip!("needs a tmpfs") };
    let origin = Origin::start("a");
    let server =
        ScriptedServer::responding_with("HTTP/1.1 200 OK\r\ncontent-length: 9\r\n\r\n127.0.0.1");
    let list = format!("[list.own]\nurl = 'http://{server}/'\nrefresh = '1h'");

    disk.set_full(true);
    let proxy =
        start(stored_on(&disk).target(&origin).listener("allow = ['list:own']").append(list));
    recover_and_kill(proxy, &disk, "list own");

    let stored = std::fs::read_to_string(disk.path().join("own.list.txt")).unwrap();
    assert!(stored.contains("127.0.0.1"), "{stored}");
}

#[test]
fn the_new_process_of_an_upgrade_stores_what_the_old_one_could_not() {
    let Ok(disk) = SmallDisk::mount(DISK_BYTES) else { skip!("needs a tmpfs") };
    let [a, b, c] = ["a", "b", "c"].map(Origin::start);
    let config = stored_on(&disk).target(&a);
    let proxy = start(&config);
    run_cli_on(&proxy, &["deploy", "app", &b.to_string(), &c.to_string()]).expect_success();

    disk.set_full(true);
    run_cli_on(&proxy, &["target", "remove", "app", &b.to_string()]).expect_failure(1);
    run_cli_on(&proxy, &["upgrade"]).expect_success();
    let new = NewProcess::wait(&proxy.admin, proxy.pid());
    assert_eq!(proxy.admin.targets("app").len(), 1);
    recover_and_kill(proxy, &disk, "deployed targets");
    drop(new);

    assert_eq!(start(&config).admin.targets("app").len(), 1);
}
