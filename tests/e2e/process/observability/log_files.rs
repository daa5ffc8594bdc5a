//! Log files while the process runs: rotated, moved, changed by a reload, or not writable.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use evenkeel_testkit::{
    Client, Config, Evenkeel, Load, LoadPlan, Origin, WAIT_TIMEOUT, command, need, reconcile,
    signal, wait_until,
};
use serde_json::Value;

use crate::process::helpers::{logged_problems, run_cli, run_cli_on};
use crate::support::{launch, start};

const ROTATIONS: usize = 4;

fn with_logs(origin: &Origin) -> Config {
    let config = Config::http().target(origin).access_log();
    config.append("[admin]\nbind = \"unix:{dir}/admin.sock\"\naudit_log = '{dir}/audit.log'")
}

/// The complete lines of all files in the folder with this name prefix.
fn lines(folder: &Path, name: &str) -> Vec<String> {
    let files = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap());
    let ours = files.filter(|file| file.file_name().to_string_lossy().starts_with(name));
    let text: String = ours.map(|file| fs::read_to_string(file.path()).unwrap()).collect();
    text.split_inclusive('\n').filter(|line| line.ends_with('\n')).map(str::to_owned).collect()
}

fn change(proxy: &Evenkeel, n: usize) {
    run_cli_on(
        proxy,
        &["target", "add", "app", &format!("127.0.0.1:{}", 2_000 + n), "--weight", "0"],
    )
    .expect_success();
}

/// Rotates the logs as Debian does for a service.
fn logrotate(proxy: &Evenkeel, signal: &str) {
    let dir = proxy.dir().display();
    let text = format!(
        "{dir}/access.log {dir}/audit.log {{\n  rotate 9\n  create 0640\n  sharedscripts\n  postrotate\n    \
         kill -{signal} {}\n  endscript\n}}\n",
        proxy.pid()
    );
    let config = proxy.dir().join("logrotate.conf");
    let state = proxy.dir().join("logrotate.state");
    fs::write(&config, text).unwrap();
    // It does not read files that others may write.
    fs::set_permissions(&config, fs::Permissions::from_mode(0o600)).unwrap();
    fs::set_permissions(proxy.dir(), fs::Permissions::from_mode(0o700)).unwrap();
    let done =
        command("logrotate").arg("--force").arg("--state").arg(state).arg(config).output().unwrap();
    assert!(done.status.success(), "{}", String::from_utf8_lossy(&done.stderr));
}

#[test]
#[ignore = "needs logrotate"]
fn logrotate_loses_and_splits_no_line() {
    need!("logrotate");
    let origin = Origin::start("a");
    for signal in ["USR1", "HUP"] {
        let proxy = start(with_logs(&origin));
        let plan =
            LoadPlan { connections: 4, pause: Duration::from_millis(1), ..LoadPlan::default() };
        let load = Load::start(proxy.web(), plan);
        for n in 0..ROTATIONS {
            change(&proxy, n);
            let fresh = proxy.dir().join("access.log");
            wait_until("lines in the file", WAIT_TIMEOUT, || {
                fresh.metadata().is_ok_and(|file| file.len() > 0)
            });
            logrotate(&proxy, signal);
            let is_old = |file: &String| file.contains(".log.");
            wait_until("the old files to be closed", WAIT_TIMEOUT, || {
                !proxy.descriptors().iter().any(is_old)
            });
        }
        change(&proxy, ROTATIONS);
        let client = load.stop();
        reconcile(&client, &[origin.journal()]).assert_all_succeeded("logrotate");
        let requests = client.records.len();
        wait_until("a line for each request", WAIT_TIMEOUT, || {
            lines(proxy.dir(), "access.log").len() >= requests
        });
        let access = lines(proxy.dir(), "access.log");
        assert_eq!(access.len(), requests, "{signal}");
        wait_until("a line for each change", WAIT_TIMEOUT, || {
            lines(proxy.dir(), "audit.log").len() > ROTATIONS
        });
        let audit = lines(proxy.dir(), "audit.log");
        assert_eq!(audit.len(), ROTATIONS + 1, "{signal}: {audit:?}");
        for line in access.iter().chain(&audit) {
            assert!(serde_json::from_str::<Value>(line).is_ok(), "{line:?}");
        }
        assert_eq!(proxy.admin.status().access_log_dropped, 0);
        assert_eq!(logged_problems(&proxy), [""; 0]);
    }
}

#[test]
fn a_reload_changes_path_and_format_of_the_access_log_and_loses_no_line() {
    let origin = Origin::start("a");
    let plain = Config::http().target(&origin);
    let with = |path: &str, format: &str| {
        plain.clone().append(format!("[access_log]\npath = '{{dir}}/{path}'\nformat = '{format}'"))
    };
    let proxy = start(with("one.log", "json"));
    let load = Load::start(proxy.web(), LoadPlan { connections: 4, ..LoadPlan::default() });
    let has_lines = |file: &str| proxy.dir().join(file).metadata().is_ok_and(|file| file.len() > 0);
    for (path, format) in
        [("two.log", "text"), ("three.log", "json"), ("three.log", "text"), ("four.log", "json")]
    {
        let plan = proxy.reload(with(path, format));
        assert!(!plan.needs_restart && !plan.changes.is_empty(), "{plan:?}");
        let shown = proxy.admin.config();
        assert!(shown.contains(path), "{shown}");
        wait_until("lines in the new file", WAIT_TIMEOUT, || has_lines(path));
    }
    let client = load.stop();
    reconcile(&client, &[origin.journal()]).assert_all_succeeded("access_log");
    let requests = client.records.len();
    wait_until("a line for each request", WAIT_TIMEOUT, || {
        ["one.log", "two.log", "three.log", "four.log"]
            .map(|file| lines(proxy.dir(), file).len())
            .iter()
            .sum::<usize>()
            >= requests
    });
    let is_json = |line: &String| serde_json::from_str::<Value>(line).is_ok();
    assert!(lines(proxy.dir(), "one.log").iter().all(is_json));
    assert!(
        lines(proxy.dir(), "two.log")
            .iter()
            .all(|line| line.starts_with("time=") && line.contains(" end="))
    );
    assert!(lines(proxy.dir(), "four.log").iter().all(is_json));
    let all: usize = ["one.log", "two.log", "three.log", "four.log"]
        .map(|file| lines(proxy.dir(), file).len())
        .iter()
        .sum();
    assert_eq!(all, requests);
}

#[test]
fn a_reload_turns_the_logs_off_and_on() {
    let origin = Origin::start("a");
    let plain = Config::http().target(&origin);
    let proxy = start(&plain);
    let file = |name: &str| proxy.dir().join(name);
    let mut client = Client::connect(proxy.web());
    assert_eq!(client.get("/before").status, 200);
    change(&proxy, 0);
    proxy.reload(with_logs(&origin));
    assert_eq!(client.get("/on").status, 200);
    change(&proxy, 1);
    wait_until("a line", WAIT_TIMEOUT, || !lines(proxy.dir(), "access.log").is_empty());
    wait_until("an entry", WAIT_TIMEOUT, || !lines(proxy.dir(), "audit.log").is_empty());
    proxy.reload(&plain);
    assert_eq!(client.get("/after").status, 200);
    change(&proxy, 2);
    wait_until("the files to be closed", WAIT_TIMEOUT, || {
        !proxy
            .descriptors()
            .iter()
            .any(|to| to.ends_with("access.log") || to.ends_with("audit.log"))
    });
    let access = fs::read_to_string(file("access.log")).unwrap();
    assert!(access.lines().count() == 1 && access.contains("\"/on\""), "{access}");
    let audit = lines(proxy.dir(), "audit.log");
    let subjects = audit
        .iter()
        .filter_map(|line| Some(line.split_once("\"subject\":\"")?.1.split_once('"')?.0));
    assert_eq!(subjects.collect::<Vec<_>>(), ["app 127.0.0.1:2001"], "{audit:?}");
    // Without a file, changes are logged on standard error.
    let line = proxy.wait_stderr("add-target by unix: app 127.0.0.1:2002: done", WAIT_TIMEOUT);
    assert!(line.is_some(), "{}", proxy.stderr());
}

/// What cannot be a log: the command that creates it, and the message.
const INVALID_LOG_PATHS: [(&str, &str); 4] = [
    ("mkfifo \"$1\"", "it is a pipe"),
    ("mkdir \"$1\"", "it is a directory"),
    ("ln -s \"$1.absent/log\" \"$1\"", "does its folder exist?"),
    (
        "python3 -c 'import socket, sys; socket.socket(socket.AF_UNIX).bind(sys.argv[1])' \"$1\"",
        "it is a socket",
    ),
];

/// The fields of a request that sends a configuration.
const FIELDS: [(&str, &str); 2] = [("host", "localhost"), ("content-type", "application/toml")];

fn make(how: &str, at: &Path) {
    assert!(
        Command::new("sh").args(["-c", how, "sh"]).arg(at).status().unwrap().success(),
        "{how}"
    );
}

/// A configuration for each of the two logs, with that log at this path.
fn each_log(origin: &Origin, path: &Path) -> [(&'static str, Config); 2] {
    let config = Config::http().target(origin);
    let path = path.display();
    let admin = format!("[admin]\nbind = \"unix:{{dir}}/admin.sock\"\naudit_log = '{path}'");
    [
        ("access log", config.clone().append(format!("[access_log]\npath = '{path}'"))),
        ("audit log", config.append(admin)),
    ]
}

#[test]
#[ignore = "needs python3"]
fn unopenable_log_fails_startup_and_reload_with_its_path() {
    need!("python3");
    let origin = Origin::start("a");
    let proxy = start(Config::http().target(&origin));
    let before = proxy.admin.config();
    for (n, (how, why)) in INVALID_LOG_PATHS.into_iter().enumerate() {
        let path: PathBuf = proxy.dir().join(format!("bad-{n}"));
        make(how, &path);
        for (log, config) in each_log(&origin, &path) {
            let failed = launch(&config).try_start().unwrap_err();
            assert_eq!(failed.status.and_then(|status| status.code()), Some(1), "{failed}");
            let output = format!("cannot open the {log} {}: ", path.display());
            assert!(failed.stderr.contains(&output) && failed.stderr.contains(why), "{failed}");
            assert_eq!(failed.stderr.lines().count(), 1, "{failed}");

            proxy.write_config(config);
            let file = proxy.config_path();
            let printed = run_cli(&["check", file.to_str().unwrap()]).expect_failure(78);
            assert!(printed.contains(&output) && printed.contains(why), "{printed}");
            let text = fs::read_to_string(file).unwrap();
            let response = proxy.admin.request_with(
                "PUT",
                "/api/v1/config?dry_run=true",
                &FIELDS,
                text.as_bytes(),
            );
            assert!(
                response.status_and_reason() == (422, "bad-config")
                    && response.text().contains(why),
                "{response:?}"
            );
            let error = run_cli_on(&proxy, &["reload"]).expect_failure(78);
            assert!(error.contains(&output) && error.contains(why), "{error}");
            assert_eq!(proxy.admin.config(), before, "something was changed");
        }
    }
    assert_eq!(Client::connect(proxy.web()).get("/").status, 200);
}

#[test]
#[ignore = "needs python3"]
fn failed_log_reopen_keeps_the_old_file() {
    need!("python3");
    let origin = Origin::start("a");
    let proxy = start(with_logs(&origin));
    let path = proxy.dir().join("access.log");
    let old = proxy.dir().join("old.log");
    fs::rename(&path, &old).unwrap();
    let mut client = Client::connect(proxy.web());
    for (n, (how, why)) in INVALID_LOG_PATHS.into_iter().enumerate() {
        make(how, &path);
        for (signal, done) in [
            (signal::SIGUSR1, "reopened (SIGUSR1)"),
            (signal::SIGHUP, "configuration reloaded: nothing changed"),
        ] {
            let printed = logged_problems(&proxy).len();
            proxy.signal(signal);
            wait_until("a complaint", WAIT_TIMEOUT, || logged_problems(&proxy).len() > printed);
            assert!(proxy.wait_stderr(done, WAIT_TIMEOUT).is_some(), "{}", proxy.stderr());
            let error = logged_problems(&proxy).pop().unwrap();
            let output = format!("cannot open the access log {}: ", path.display());
            assert!(error.contains(&output) && error.contains(why), "{error}");
        }
        assert_eq!(client.get("/").status, 200);
        wait_until("a line in the old file", WAIT_TIMEOUT, || {
            lines(proxy.dir(), "old.log").len() == n + 1
        });
        make("rm -rf \"$1\"", &path);
    }
    proxy.signal(signal::SIGUSR1);
    // The file exists a moment before it is written to.
    wait_until("a new file", WAIT_TIMEOUT, || {
        proxy.stderr().matches("reopened (SIGUSR1)").count() > INVALID_LOG_PATHS.len()
    });
    assert!(path.exists());
    assert_eq!(client.get("/").status, 200);
    wait_until("a line in it", WAIT_TIMEOUT, || lines(proxy.dir(), "access.log").len() == 1);
    assert_eq!(lines(proxy.dir(), "old.log").len(), INVALID_LOG_PATHS.len());
}
