//! Builds the balancer of the library's guide outside the workspace, and operates it.

use std::fs;
use std::path::Path;
use std::time::Duration;

use evenkeel_testkit::{
    Client, Evenkeel, Load, LoadPlan, NewProcess, Origin, TempDir, WAIT_TIMEOUT, command,
    reconcile, signal, wait_until,
};
use evenkeel_tests::compile_with_library;

use super::helpers::{code_blocks, repository_path};
use crate::support::binary;

/// The first block of the guide in this language.
fn block(language: &str) -> String {
    let page = fs::read_to_string(repository_path("docs/guides/library.md")).unwrap();
    code_blocks(&page).into_iter().find(|block| block.language == language).unwrap().text
}

/// The guide's file, with these origins as its three targets.
fn config(origins: [&Origin; 3]) -> String {
    let mut text = block("toml").replace("127.0.0.1:8080", "127.0.0.1:0");
    for (port, origin) in (8081..).zip(origins) {
        let address = format!("\"127.0.0.1:{port}\"");
        assert!(text.contains(&address), "{address}");
        text = text.replace(&address, &format!("'{origin}'"));
    }
    text + "\n[workers]\ncount = 2\n"
}

/// Runs a command of a program beside the balancer's file. Returns whether it has succeeded, and all its output.
fn run(program: impl AsRef<Path>, proxy: &Evenkeel, args: &[&str]) -> (bool, String) {
    let mut command = command(program.as_ref().to_str().unwrap());
    command.args(args).current_dir(proxy.dir());
    command.env("EVENKEEL_ADMIN", format!("unix:{}/admin.sock", proxy.dir().display()));

    let output = command.output().unwrap();
    (output.status.success(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
}

fn start_load(proxy: &Evenkeel, tenant: &str) -> Load {
    let host = format!("{tenant}.localhost");
    let pause = Duration::from_millis(2);
    Load::start(proxy.web(), LoadPlan { connections: 4, host, pause, ..LoadPlan::default() })
}

/// The requests of a tenant, in the accounts of all processes.
fn accounted(output: &str, tenant: &str) -> usize {
    let lines = output.lines().filter_map(|line| line.strip_prefix(tenant)?.strip_prefix(": "));
    lines.map(|line| line.split(' ').next().unwrap().parse::<usize>().unwrap()).sum()
}

#[test]
fn the_example_is_checked_reloaded_and_upgraded_under_load_and_accounts_for_every_request() {
    let dir = TempDir::new();
    let code = block("rust");
    assert!(code.lines().count() < 100);
    let program = compile_with_library(&dir.write("shards.rs", &code));

    let [a1, a2, b1, b2, a3] = ["a1", "a2", "b1", "b2", "a3"].map(Origin::start);
    let proxy = Evenkeel::start(&program, config([&a1, &a2, &b1]));
    let succeed = |args: &[&str]| {
        let (is_ok, output) = run(&program, &proxy, args);
        assert!(is_ok, "{args:?}: {output}");
        output
    };
    succeed(&["check", "evenkeel.toml"]);
    let explained = succeed(&["explain", "evenkeel.toml", "GET", "http://acme.localhost/"]);
    assert!(explained.contains("tenants decides"), "{explained}");
    let (is_ok, output) = run(binary(), &proxy, &["check", "evenkeel.toml"]);
    assert!(!is_ok && output.contains("this program has no filter \"tenants\""), "{output}");
    assert_eq!(Client::connect(proxy.web()).get("/").status, 404);
    assert!(proxy.admin.request("GET", "/", "").text().contains("<html"));

    let loads = ["acme", "initech"].map(|tenant| start_load(&proxy, tenant));
    let wait_for_load = || loads.iter().for_each(|load| load.wait_responses(100));
    wait_for_load();

    // The second shard moves to another server, and the first one grows.
    proxy.write_config(config([&a1, &a2, &b2]));
    assert_eq!(proxy.reload_by_sighup().adopted, Some(true));
    succeed(&["target", "add", "app", &a3.to_string(), "--label", "shard=a", "--save"]);
    b2.wait_requests(10);
    a3.wait_requests(10);

    succeed(&["upgrade"]);
    let new_process = NewProcess::wait(&proxy.admin, proxy.pid());
    assert_eq!(
        proxy.admin.targets("app").iter().filter(|target| target.labels["shard"] == "a").count(),
        3
    );
    wait_until("the old process to exit", WAIT_TIMEOUT, || proxy.exited().is_some());
    wait_for_load();

    // Each tenant's requests are audited against its own shard alone.
    let [acme, initech] = loads.map(Load::stop);
    reconcile(&acme, &[a1.journal(), a2.journal(), a3.journal()]).assert_all_succeeded("acme");
    reconcile(&initech, &[b1.journal(), b2.journal()]).assert_all_succeeded("initech");

    new_process.signal(signal::SIGTERM);
    let served = [
        a1.journal().len() + a2.journal().len() + a3.journal().len(),
        b1.journal().len() + b2.journal().len(),
    ];
    wait_until("the accounts of both processes", WAIT_TIMEOUT, || {
        proxy.stdout().matches(" requests").count() == 4
    });
    assert_eq!(["acme", "initech"].map(|tenant| accounted(&proxy.stdout(), tenant)), served);
}
