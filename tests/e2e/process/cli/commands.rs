//! Every command of the command line against a running process: its output, its exit code, and its
//! errors.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::process::Command;

use evenkeel_admin_api::TargetState;
use evenkeel_testkit::{
    ChildProcess, Client, Config, Evenkeel, HangPoint, Load, LoadPlan, Origin, TempDir,
    WAIT_TIMEOUT, command, need, reconcile, reserve_port, signal, wait_until,
};

use serde_json::Value;

use crate::process::helpers::{CommandOutput, run_cli, run_cli_on, run_cli_with_env};
use crate::support::{binary, launch, start};

/// Two targets, of which the second is probed and down, a pool with affinity, and one client.
fn busy_proxy() -> (Origin, Evenkeel, Client, String) {
    let origin = Origin::start("a");
    let closed = reserve_port().to_string();
    let proxy = start(
        Config::http()
            .target(&origin)
            .target(&closed)
            .pool("affinity.by = 'client-ip'")
            // The first probe decides, and no later one can change the picture.
            .pool("health = { check = 'tcp', interval = '1h', timeout = '5s' }")
            .add_pool("spare", [""; 0], "emergency = '127.0.0.1:1'"),
    );
    wait_until("the verdicts", WAIT_TIMEOUT, || {
        let state = |address: &str| proxy.admin.target("app", address).state;
        (state(&closed), state(&origin.to_string())) == (TargetState::Down, TargetState::Up)
    });
    let client = Client::idle(proxy.web());
    (origin, proxy, client, closed)
}

/// The rows of a table without its header.
fn rows(table: &str) -> Vec<Vec<&str>> {
    table
        .lines()
        .skip(1)
        .filter(|line| !line.is_empty())
        .map(|line| line.split_whitespace().collect())
        .collect()
}

/// Without a terminal, the output is as wide as a common one.
#[track_caller]
fn assert_fits(page: &str) {
    assert!(page.lines().all(|line| line.chars().count() <= 80), "{page}");
}

/// Checks that an error message is readable: where it comes from, one sentence, no internals.
#[track_caller]
fn assert_readable_error(error: &str) {
    assert!(error.starts_with("error: "), "{error}");
    let entrails =
        ["os error", "Err(", "Some(", "{ ", "panicked", "RUST_BACKTRACE", "Os {", "\u{1b}["];
    assert!(entrails.iter().all(|word| !error.contains(word)), "{error}");
    assert!(error.ends_with('\n') && !error.ends_with("\n\n"), "{error:?}");
}

#[test]
fn status_shows_an_overview() {
    let (origin, proxy, _client, closed) = busy_proxy();
    let glance = run_cli_on(&proxy, &["status"]).expect_success();
    let web = proxy.web().to_string();
    let config = proxy.config_path().display().to_string();
    for word in [
        "ready",
        &proxy.pid().to_string(),
        &web,
        &config,
        "2 workers",
        "1 open connection,",
        "1 of 2 targets up",
    ] {
        assert!(glance.contains(word), "{word:?} is missing in\n{glance}");
    }
    assert_fits(&glance);
    // What is wrong is highlighted, with its cause.
    let error = glance.split("Not up:").nth(1).unwrap_or_else(|| panic!("{glance}"));
    assert!(error.contains(&closed) && error.contains("probe-refused"), "{glance}");
    assert!(!error.contains(&origin.to_string()), "{glance}");
}

#[test]
fn status_lists_each_kind_as_a_table_and_as_json() {
    let (origin, proxy, _client, closed) = busy_proxy();
    let cases = [
        ("pools", "POOL", vec!["app", "spare"], "name"),
        ("targets", "POOL", vec!["app", "app", "spare"], "pool"),
        ("listeners", "LISTENER", vec!["web"], "name"),
        ("clients", "CLIENT", vec!["127.0.0.1"], "address"),
        ("connections", "ID", vec![""], "listener"),
    ];
    for (view, head, first, key) in cases {
        let table = run_cli_on(&proxy, &["status", view]).expect_success();
        assert!(table.starts_with(head), "{table}");
        assert_fits(&table);
        let rows = rows(&table);
        assert_eq!(rows.len(), first.len(), "{table}");
        for (row, first) in rows.iter().zip(&first).filter(|(_, first)| !first.is_empty()) {
            assert_eq!(row[0], *first, "{table}");
        }
        let json: Value =
            serde_json::from_str(&run_cli_on(&proxy, &["status", view, "--json"]).expect_success())
                .unwrap();
        let list = json.as_array().unwrap();
        assert_eq!(list.len(), first.len(), "{json}");
        assert!(list.iter().all(|entry| entry[key].is_string()), "{json}");
    }
    let targets = run_cli_on(&proxy, &["status", "targets"]).expect_success();
    for (address, state) in [(origin.to_string(), "up"), (closed.clone(), "down")] {
        let row = rows(&targets)
            .into_iter()
            .find(|row| row[1] == address)
            .unwrap_or_else(|| panic!("{targets}"));
        assert_eq!(row[2], state, "{targets}");
    }
    let colored = run_cli_on(&proxy, &["status", "targets", "--color", "always"]).expect_success();
    let red: Vec<_> = colored.lines().filter(|line| line.starts_with("\u{1b}[31m")).collect();
    assert!(red.len() == 1 && red[0].contains(&closed), "{colored:?}");
    let glance: Value =
        serde_json::from_str(&run_cli_on(&proxy, &["status", "--json"]).expect_success()).unwrap();
    assert_eq!((&glance["pid"], &glance["ready"]), (&proxy.pid().into(), &true.into()), "{glance}");
}

#[test]
fn no_color_applies_on_a_terminal_unless_overridden_by_a_flag() {
    need!("script");
    let (_origin, proxy, _client, closed) = busy_proxy();
    let is_colored = |no_color: Option<&str>, options: &str| {
        let dir = TempDir::new();
        let binary = binary();
        let line = format!("'{binary}' status targets {options} --api {}", proxy.admin.addr());
        let mut terminal = command("script");
        let file = dir.write("screen", "");
        terminal.args(["-qefc", &line]).arg(&file).env("TERM", "xterm").env("SHELL", "/bin/sh");
        terminal.env_remove("CLICOLOR").env_remove("CLICOLOR_FORCE").env_remove("NO_COLOR");
        terminal.envs(no_color.map(|value| ("NO_COLOR", value)));
        assert!(ChildProcess::spawn(terminal).unwrap().wait_exit(WAIT_TIMEOUT).success());
        let screen = fs::read_to_string(&file).unwrap();
        assert!(screen.contains(&closed), "{screen:?}");
        screen.contains("\u{1b}[")
    };
    assert!(is_colored(None, ""));
    assert!(!is_colored(Some("1"), ""));
    assert!(is_colored(Some("1"), "--color always"));
    assert!(is_colored(Some(""), ""), "an empty variable says nothing");
    assert!(!is_colored(None, "--color never"));
    let api = proxy.admin.addr().to_string();
    let piped = run_cli_with_env(
        &["status", "targets", "--api", &api],
        &[("NO_COLOR", ""), ("CLICOLOR_FORCE", "")],
    )
    .expect_success();
    assert!(piped.contains(&closed) && !piped.contains("\u{1b}["), "{piped:?}");
}

#[test]
fn unprobed_target_is_unknown_until_it_has_served_a_client() {
    let origin = Origin::start("a");
    let closed = reserve_port();
    for config in [Config::http(), Config::tcp()] {
        let proxy = start(config.target(&origin).target(&closed).pool("passive = false"));
        let count = |state: &str| {
            proxy
                .admin
                .metric("evenkeel_pool_targets", &["pool=\"app\"", &format!("state=\"{state}\"")])
        };
        let listed = |state: &str| {
            let table =
                run_cli_on(&proxy, &["status", "targets", "--status", state]).expect_success();
            rows(&table).iter().map(|row| row[1].to_owned()).collect::<Vec<_>>()
        };
        let both = [origin.to_string(), closed.to_string()];
        assert_eq!((listed("unknown"), listed("up")), (both.to_vec(), vec![]));
        assert_eq!((count("unknown"), count("up")), (2.0, 0.0));
        let glance = run_cli_on(&proxy, &["status"]).expect_success();
        assert!(glance.contains("0 of 2 targets up, 2 unknown"), "{glance}");

        Client::connect(proxy.web()).get("/");
        let reported = proxy.admin.wait_event("it to be proved", |event| event.reason == "served");
        assert_eq!(
            (reported.from, reported.to),
            (Some(TargetState::Unknown), Some(TargetState::Up))
        );
        assert_eq!(
            (listed("unknown"), listed("up")),
            (vec![closed.to_string()], vec![origin.to_string()])
        );
        assert_eq!((count("unknown"), count("up")), (1.0, 1.0));
    }
}

#[test]
fn status_filters_and_rejects_unknown_values() {
    let (origin, proxy, _client, closed) = busy_proxy();
    let addresses = |args: &[&str]| -> Vec<String> {
        let table = run_cli_on(&proxy, &[&["status", "targets"], args].concat()).expect_success();
        rows(&table).iter().map(|row| row[1].to_owned()).collect()
    };
    let up = origin.to_string();
    assert_eq!(addresses(&["--status", "healthy", "--pool", "app"]), [up.as_str()]);
    assert_eq!(addresses(&["--status", "unhealthy"]), [closed.as_str()]);
    assert_eq!(addresses(&["--status", "down"]), [closed.as_str()]);
    assert_eq!(addresses(&["--pool", "app"]), [up, closed]);
    assert!(addresses(&["--status", "draining"]).is_empty());
    for (args, words) in [
        (&["status", "targets", "--status", "helthy"][..], &["helthy", "healthy"][..]),
        (&["status", "nonsense"], &["nonsense", "targets"]),
        (&["status", "targets", "--pool", "nowhere"], &["nowhere", "app"]),
        (&["status", "pools", "--status", "up"], &["--status", "targets"]),
        (&["status", "connections", "--pool", "app"], &["--pool"]),
        (&["status", "targets", "--pool", "a b"], &["a b"]),
    ] {
        let error = run_cli_on(&proxy, args).expect_failure(2);
        assert_readable_error(&error);
        assert!(words.iter().all(|word| error.contains(word)), "{args:?}: {words:?} in {error}");
    }
}

#[test]
fn check_accepts_valid_and_rejects_invalid_files() {
    let dir = TempDir::new();
    let good = dir.write("good.toml", "[listener.web]\nbind = \":0\"\nprotocol = \"http\"\npool = \"app\"\n[pool.app]\ntargets = [\"a:1\", \"b:1\"]\n");
    let good = good.to_str().unwrap();
    for args in [&["check", good][..], &["check", "-c", good]] {
        assert_eq!(
            run_cli(args).expect_success(),
            format!("{good}: ok, 1 listener, 1 pool, 2 targets\n")
        );
    }
    let bad = dir.write("bad.toml", "[pool.app]\ntargts = []\n");
    let error = run_cli(&["check", bad.to_str().unwrap()]).expect_failure(78);
    // The position, the line itself, and advice.
    for word in ["bad.toml:2:1", "targts = []", "targets"] {
        assert!(error.contains(word), "{word:?} is missing in\n{error}");
    }
    assert!(!error.contains('\u{1b}'), "colours, where nobody sees them: {error:?}");
    // Errors that depend on this machine are reported in the same way.
    let text = std::fs::read_to_string(good).unwrap();
    let unwritable = dir.write("unwritable.toml", &format!("pid_file = \"{good}\"\n{text}"));
    let error = run_cli(&["check", unwritable.to_str().unwrap()]).expect_failure(78);
    for word in ["unwritable.toml:1:12", "cannot write the pid file", "1 problem\n"] {
        assert!(error.contains(word), "{word:?} is missing in\n{error}");
    }
    let schema: Value =
        serde_json::from_str(&run_cli(&["check", "--schema"]).expect_success()).unwrap();
    assert!(schema["properties"]["listener"].is_object(), "{schema}");
    assert_readable_error(&run_cli(&["check", "/nowhere/x.toml"]).expect_failure(78));
    assert_readable_error(&run_cli(&["check", dir.path().to_str().unwrap()]).expect_failure(78));
    assert_readable_error(&run_cli(&["check"]).expect_failure(78));
}

#[test]
fn one_liner_prints_the_equivalent_config_file() {
    let args = [
        "http",
        "127.0.0.1:8080",
        "10.0.0.1:80",
        "10.0.0.2:80",
        "--algorithm",
        "maglev",
        "--health",
        "/up",
        "--sticky",
        "--workers",
        "3",
    ];
    let printed = run_cli(&[&args[..], &["--print-config"]].concat()).expect_success();
    for word in [
        "maglev",
        "\"/up\"",
        "[pool.main.affinity]",
        "count = 3",
        "10.0.0.2:80",
        "protocol = \"http\"",
    ] {
        assert!(printed.contains(word), "{word:?} is missing in\n{printed}");
    }
    let dir = TempDir::new();
    let path = dir.write("c.toml", &printed);
    assert!(
        run_cli(&["check", path.to_str().unwrap()])
            .expect_success()
            .ends_with("ok, 1 listener, 1 pool, 2 targets\n")
    );
    let tcp =
        run_cli(&["tcp", ":3306", "db1:3306", "--admin", "off", "--print-config"]).expect_success();
    assert!(tcp.contains("protocol = \"tcp\"") && tcp.contains("\"off\""), "{tcp}");
}

#[test]
fn one_liners_serve() {
    let a = Origin::start("a");
    let b = Origin::start("b");
    let [first, second] = [&a, &b].map(ToString::to_string);
    for protocol in ["http", "tcp"] {
        let args = [protocol, "127.0.0.1:0", &first, &second, "--admin", "unix:{dir}/admin.sock"];
        let proxy = launch("").args(&args).start();
        let plan = LoadPlan { requests: Some(40), keep_alive: false, ..LoadPlan::default() };
        let client = Load::run(proxy.listener_addr("main"), plan);
        reconcile(&client, &[a.journal(), b.journal()]).assert_all_succeeded(protocol);
        assert_eq!(["a", "b"].map(|name| client.responses_from(name)), [20, 20]);
        assert!(run_cli_on(&proxy, &["status"]).expect_success().contains("no configuration file"));
        // Without a file there is nothing to reload or to save, and it says so.
        let error = run_cli_on(&proxy, &["reload"]).expect_failure(1);
        assert_readable_error(&error);
        assert!(error.contains("without a configuration file"), "{error}");
        let error = run_cli_on(&proxy, &["target", "add", "main", "127.0.0.1:9", "--save"])
            .expect_failure(1);
        assert!(error.contains("no configuration file"), "{error}");
        assert_eq!(proxy.admin.targets("main").len(), 2, "refused, and yet changed");
    }
}

#[test]
fn one_liners_report_invalid_arguments() {
    for (args, word) in [
        (&["http", "80800", "a:1"][..], "port"),
        (&["http", ":8080"], "TARGET"),
        (&["http", ":8080", "a:1", "a:1"], "twice"),
        (&["http", ":8080", "a"], "port"),
        (&["http", ":8080", "a:1", "--algorithm", "round-robbin"], "round-robin"),
        (&["http", ":8080", "a:1", "--admin", ":9900"], "EVENKEEL_ADMIN_TOKEN"),
        (&["tcp", ":8080", "a:1", "--workers", "0"], "--workers"),
        (&["tcp", ":8080", "a:1", "--helth", "tcp"], "--health"),
        (&["gopher", ":70"], "gopher"),
        (&["--api", "http://127.0.0.1:1", "check", "x"], "--api"),
        (&["status", "--api", "ftp://x"], "--api"),
        (&["target", "add", "app"], "ADDRESS"),
        (&["target", "set", "app", "a:1"], "--weight"),
        (&["target", "add", "app", "a:1", "--weight", "1001"], "1000"),
        (&["completions", "vms"], "vms"),
    ] {
        let error = run_cli(args).expect_failure(2);
        assert_readable_error(&error);
        assert!(error.contains(word), "{args:?}: {word:?} is missing in {error}");
    }
}

#[test]
fn port_in_use_is_reported_with_a_hint() {
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let addr = taken.local_addr().unwrap().to_string();
    for args in [
        ["http", addr.as_str(), "127.0.0.1:1", "--admin", "off"],
        ["http", "127.0.0.1:0", "127.0.0.1:1", "--admin", addr.as_str()],
    ] {
        let output = run_cli(&args);
        assert_eq!((output.code, output.stdout.as_str()), (Some(1), ""), "{output:?}");
        assert_readable_error(&output.stderr);
        assert!(
            output.stderr.contains(&addr) && output.stderr.contains("another process"),
            "{output:?}"
        );
        assert_eq!(output.stderr.lines().count(), 1, "{output:?}");
    }
}

#[test]
fn targets_are_added_changed_drained_and_removed() {
    let a = Origin::start("a");
    let b = Origin::start("b");
    let proxy = start(Config::http().target(&a));
    let second = b.to_string();
    let run = |args: &[&str]| run_cli_on(&proxy, &[&["target"], args].concat());
    let responses = |requests: u64| {
        let client =
            Load::run(proxy.web(), LoadPlan { requests: Some(requests), ..LoadPlan::default() });
        reconcile(&client, &[a.journal(), b.journal()]).assert_all_succeeded("targets");
        ["a", "b"].map(|name| client.responses_from(name))
    };
    let output = run(&["add", "app", &second, "--weight", "3"]).expect_success();
    let unsaved = "until the next reload or restart; --save keeps it\n";
    assert_eq!(output, format!("added {second} in app: unknown, weight 3, 0 in flight\n{unsaved}"));
    assert_eq!(responses(40), [10, 30]);
    assert!(
        run(&["set", "app", &second, "--weight", "1", "--max-connections", "9"])
            .expect_success()
            .contains("at most 9 connections")
    );
    assert_eq!(responses(40), [20, 20]);
    assert!(
        run(&["drain", "app", &second]).expect_success().starts_with(&format!("draining {second}"))
    );
    assert_eq!(responses(10), [10, 0]);
    assert!(run(&["enable", "app", &second]).expect_success().contains("up"));
    assert!(run(&["disable", "app", &second]).expect_success().contains("disabled"));
    assert_eq!(responses(10), [10, 0]);
    assert_eq!(
        run(&["remove", "app", &second]).expect_success(),
        format!("removed {second} in app\n{unsaved}")
    );
    assert!(proxy.admin.targets("app").iter().all(|target| target.address != second));

    let before = proxy.admin.config();
    let first = a.to_string();
    for (args, reason) in [
        (&["add", "app", first.as_str()][..], "already-exists"),
        (&["add", "nowhere", "a:1"], "not-found"),
        (&["remove", "app", "a:1"], "not-found"),
        (&["set", "app", "a:1", "--weight", "1"], "not-found"),
        (&["drain", "app", "a:1"], "not-found"),
        (&["enable", "nowhere", "a:1"], "not-found"),
    ] {
        let error = run(args).expect_failure(1);
        assert_readable_error(&error);
        assert!(error.contains(reason), "{args:?}: {error}");
    }
    assert_eq!(proxy.admin.config(), before);
}

#[test]
fn drain_waits_until_done_or_timed_out() {
    let a = Origin::start("a");
    let b = Origin::start("b");
    let proxy = start(Config::http().target(&a).target(&b));
    let first = a.to_string();
    a.set(|behaviour| behaviour.hang = Some(HangPoint::Respond));
    let mut client = Client::connect(proxy.web());
    client.send("GET / HTTP/1.1\r\nhost: a\r\n\r\n");
    a.wait_requests(1);
    let output =
        run_cli_on(&proxy, &["target", "drain", "app", &first, "--wait", "--timeout", "300ms"]);
    assert_eq!((output.code, output.stdout.as_str()), (Some(1), "1 in flight\n"), "{output:?}");
    assert!(output.stderr.contains("still has 1 in flight"), "{output:?}");
    a.reset_behaviour();
    assert_eq!(client.response("GET").status, 200);
    let output = run_cli_on(&proxy, &["target", "drain", "app", &first, "--wait"]).expect_success();
    assert!(output.ends_with(&format!("drained {first} in app\n")), "{output}");
}

#[test]
fn connection_close_closes_only_that_connection() {
    let origin = Origin::start("a");
    let proxy = start(Config::tcp().target(&origin));
    let mut stays = Client::idle(proxy.web());
    let ids =
        || -> Vec<String> { proxy.admin.connections().into_iter().map(|open| open.id).collect() };
    let before = ids();
    let mut leaves = Client::idle(proxy.web());
    let id = ids().into_iter().find(|id| !before.contains(id)).unwrap();
    let table = run_cli_on(&proxy, &["status", "connections"]).expect_success();
    assert!(table.contains(&id) && table.contains(&origin.to_string()), "{table}");
    assert_eq!(
        run_cli_on(&proxy, &["connection", "close", &id]).expect_success(),
        format!("closed {id}\n")
    );
    leaves.assert_closed();
    assert_eq!(stays.get("/").status, 200);
    wait_until("the end to be counted", WAIT_TIMEOUT, || {
        proxy.admin.metric("evenkeel_connections_ended_total", &[r#"reason="closed-by-admin""#])
            == 1.0
    });
    for (id, word) in [(id.as_str(), "not-found"), ("nonsense", "bad-input"), ("99-1", "not-found")]
    {
        let error = run_cli_on(&proxy, &["connection", "close", id]).expect_failure(1);
        assert_readable_error(&error);
        assert!(error.contains(word), "{error}");
    }
}

#[test]
fn remaining_connections_of_a_drain_or_pool_are_closed_on_request() {
    let origin = Origin::start("a");
    let proxy = start(Config::tcp().target(&origin));
    let address = origin.to_string();
    let mut left = Client::idle(proxy.web());
    let drain = [
        "target",
        "drain",
        "app",
        &address,
        "--force",
        "--wait",
        "--timeout",
        "100ms",
        "--then",
        "close",
    ];
    let output = run_cli_on(&proxy, &drain);
    assert!(output.code == Some(0) && output.stderr.contains("last available"), "{output:?}");
    assert_eq!(output.stdout, format!("1 in flight\nclosed 1 connection of {address} in app\n"));
    left.assert_closed();
    run_cli_on(&proxy, &["target", "enable", "app", &address]).expect_success();
    let mut served = Client::idle(proxy.web());
    let output = run_cli_on(&proxy, &["connection", "close", "--pool", "app"]).expect_success();
    assert_eq!(output, "closed 1 connection in app\n");
    served.assert_closed();
}

#[test]
fn only_the_connections_of_the_target_that_is_named_are_closed() {
    let used = Origin::start("a");
    let spare = Origin::start("b");
    let proxy = start(Config::tcp().target(&used).target(&spare).pool("algorithm = 'first'"));
    let mut client = Client::idle(proxy.web());
    let close = |target: &Origin| {
        run_cli_on(&proxy, &["connection", "close", "--target", &target.to_string()])
            .expect_success()
    };
    assert_eq!(close(&spare), format!("closed 0 connections of {spare}\n"));
    assert_eq!(client.get("/").status, 200);
    assert_eq!(close(&used), format!("closed 1 connection of {used}\n"));
    client.assert_closed();
}

#[test]
fn a_client_between_two_requests_is_closed_with_the_pool_that_served_it() {
    let origin = Origin::start("a");
    let proxy = start(Config::http().target(&origin).add_pool("other", [&origin], ""));
    let mut served = Client::idle(proxy.web());
    let unused = Client::connect(proxy.web());
    wait_until("both to be there", WAIT_TIMEOUT, || proxy.admin.connections().len() == 2);
    let close =
        |pool: &str| run_cli_on(&proxy, &["connection", "close", "--pool", pool]).expect_success();
    assert_eq!(close("other"), "closed 0 connections in other\n");
    assert_eq!(close("app"), "closed 1 connection in app\n");
    served.assert_closed();
    assert!(!unused.is_readable());
}

#[test]
fn an_address_is_read_as_in_the_configuration() {
    let [a, b] = ["a", "b"].map(Origin::start);
    let proxy = start(Config::http().target(&a));
    let url = format!("http://{b}/");
    assert!(
        run_cli_on(&proxy, &["target", "add", "app", &url])
            .expect_success()
            .starts_with(&format!("added {b} in app"))
    );
    proxy.admin.remove_target("app", &url);
    proxy.admin.add_target("app", &url);
    assert_eq!(proxy.admin.target("app", &b).address, b.to_string());
    let error =
        run_cli_on(&proxy, &["target", "add", "app", "https://127.0.0.1"]).expect_failure(2);
    assert!(error.contains("write \"127.0.0.1:443\""), "{error}");
    let hidden = "{\"address\": \"unix:/run/a\\u202eb\"}";
    let rejected = proxy.admin.request("POST", "/api/v1/pools/app/targets", hidden);
    assert!(
        rejected.status == 400 && rejected.text().contains("hidden character"),
        "{}",
        rejected.text()
    );
}

#[test]
fn admin_socket_is_owner_only_unless_a_mode_is_set() {
    let origin = Origin::start("a");
    for (key, mode) in [("", 0o600), ("mode = '0660'", 0o660)] {
        let admin = format!("[admin]\nbind = 'unix:{{dir}}/admin.sock'\n{key}");
        let proxy = start(Config::http().target(&origin).append(admin));
        let socket = fs::metadata(proxy.dir().join("admin.sock")).unwrap();
        assert_eq!(socket.permissions().mode() & 0o777, mode);
    }
}

#[test]
fn completions_and_manual_pages_cover_every_subcommand() {
    const SUBCOMMANDS: [&str; 10] = [
        "run",
        "demo",
        "http",
        "tcp",
        "check",
        "doctor",
        "reload",
        "status",
        "target",
        "connection",
    ];
    for shell in ["bash", "zsh", "fish"] {
        let script = run_cli(&["completions", shell]).expect_success();
        assert!(
            SUBCOMMANDS.iter().all(|subcommand| script.contains(subcommand)),
            "{shell}: {script}"
        );
    }
    let dir = TempDir::new();
    let script = dir.write("evenkeel.bash", &run_cli(&["completions", "bash"]).expect_success());
    let loaded = Command::new("bash").arg("-n").arg(script).output().unwrap();
    assert!(
        loaded.status.success() && loaded.stderr.is_empty(),
        "bash does not take it: {loaded:?}"
    );
    let page = run_cli(&["man"]).expect_success();
    assert!(
        page.contains(".TH evenkeel 1")
            && SUBCOMMANDS.iter().all(|subcommand| page.contains(subcommand)),
        "{page}"
    );
    let folder = dir.path().join("man1");
    run_cli(&["man", "--dir", folder.to_str().unwrap()]).expect_success();
    assert!(folder.join("evenkeel-status.1").is_file());
}

#[test]
fn every_subcommand_has_help_with_an_example() {
    for path in [
        "",
        "run",
        "demo",
        "http",
        "tcp",
        "check",
        "doctor",
        "reload",
        "status",
        "target",
        "target add",
        "target remove",
        "target set",
        "target drain",
        "target enable",
        "target disable",
        "connection",
        "connection close",
        "completions",
        "man",
    ] {
        let words: Vec<&str> = path.split_whitespace().chain(["--help"]).collect();
        let help = run_cli(&words).expect_success();
        assert!(help.contains("Example") && help.contains("Usage: evenkeel"), "{path}: {help}");
    }
    assert!(run_cli(&["--version"]).expect_success().starts_with("evenkeel 0."));
    let bare = run_cli(&[]);
    assert!(bare.code == Some(2) && bare.stderr.contains("Usage: evenkeel"), "{bare:?}");
}

#[test]
fn unreachable_admin_api_is_reported_in_one_sentence() {
    let closed_port = reserve_port();
    let url = format!("http://{closed_port}");
    let output = |args: &[&str]| run_cli(&[args, &["--api", &url]].concat()).expect_failure(1);
    for args in [
        &["status"][..],
        &["reload"],
        &["target", "add", "app", "a:1"],
        &["connection", "close", "0-1"],
    ] {
        let error = output(args);
        assert_readable_error(&error);
        assert!(error.contains(&url) && error.contains("start evenkeel, or set --api"), "{error}");
        assert_eq!(error.lines().count(), 1, "{error}");
    }
    let error = run_cli(&["status", "--api", "unix:/nowhere/admin.sock"]).expect_failure(1);
    assert!(error.contains("/nowhere/admin.sock") && error.contains("no such file"), "{error}");
    let origin = Origin::start("a");
    let other = run_cli(&["status", "--api", &format!("http://{origin}")]).expect_failure(1);
    assert_readable_error(&other);
    assert!(other.contains("not an admin API"), "{other}");
}

#[test]
fn admin_token_is_required_accepted_and_never_printed() {
    const TOKEN: &str = "s3cret-and-long";
    let origin = Origin::start("a");
    // The file must exist before the process starts.
    let dir = TempDir::new();
    let file = dir.write("token", &format!("{TOKEN}\n"));
    fs::set_permissions(&file, fs::Permissions::from_mode(0o600)).unwrap();
    let admin = format!(
        "[admin]\nbind = 'unix:{{dir}}/admin.sock'\ntoken = {{ file = '{}' }}",
        file.display()
    );
    let proxy = launch(Config::http().target(&origin).append(admin)).admin_token(TOKEN).start();
    let api = proxy.admin.addr().to_string();
    let status = |args: &[&str], env: &[(&str, &str)]| -> CommandOutput {
        run_cli_with_env(&[&["status", "--api", &api], args].concat(), env)
    };
    let missing = status(&[], &[]).expect_failure(1);
    assert_readable_error(&missing);
    assert!(
        missing.contains("requires a token") && missing.contains("EVENKEEL_ADMIN_TOKEN"),
        "{missing}"
    );
    let wrong = status(&["--token", "wr0ng-token"], &[]).expect_failure(1);
    assert!(wrong.contains("does not accept this token") && !wrong.contains("wr0ng"), "{wrong}");
    status(&["--token", TOKEN], &[]).expect_success();
    status(&[], &[("EVENKEEL_ADMIN_TOKEN", TOKEN)]).expect_success();
    let shown =
        run_cli_with_env(&["status"], &[("EVENKEEL_ADMIN_TOKEN", TOKEN), ("EVENKEEL_ADMIN", &api)])
            .expect_success();
    assert!(shown.contains("ready"), "{shown}");
    assert!(!proxy.admin.config().contains(TOKEN), "the configuration shows the token");
    assert!(!proxy.stderr().contains(TOKEN) && !proxy.stdout().contains(TOKEN));
}

#[test]
fn status_watch_keeps_running_when_the_process_dies() {
    let (_origin, proxy, _client, _closed) = busy_proxy();
    let mut command = Command::new(binary());
    command.args([
        "status",
        "targets",
        "--json",
        "--watch",
        "--api",
        &proxy.admin.addr().to_string(),
    ]);
    let watch = ChildProcess::spawn(command).unwrap();
    wait_until("a second page", WAIT_TIMEOUT, || watch.stdout().lines().count() >= 2);
    for line in watch.stdout().lines().take(2) {
        assert_eq!(
            serde_json::from_str::<Value>(line).unwrap().as_array().map(Vec::len),
            Some(3),
            "{line}"
        );
    }
    assert!(watch.exited().is_none());
    // It keeps running while the process is gone, and says so.
    proxy.signal(signal::SIGKILL);
    assert!(
        watch.wait_stderr("cannot reach the admin API", WAIT_TIMEOUT).is_some(),
        "{}",
        watch.stderr()
    );
    assert!(watch.exited().is_none());
}
