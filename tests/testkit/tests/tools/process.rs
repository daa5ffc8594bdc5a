//! Processes, peers, ports and namespaces leave nothing behind.

use std::net::{TcpListener, TcpStream};
use std::process::Command;
use std::thread;
use std::time::{Duration, Instant};

use evenkeel_admin_api::Listener;
use evenkeel_testkit::{
    Addr, ChildProcess, Evenkeel, ExternalProcess, Launcher, Load, LoadPlan, Netns, Nginx, Origin,
    ReadyCheck, TempDir, assert_timed_out, need, reconcile, reserve_port, signal, skip, wait_until,
};

fn shell(script: &str) -> ChildProcess {
    let mut command = Command::new("sh");
    command.args(["-c", script]);
    ChildProcess::spawn(command).unwrap()
}

#[test]
fn child_process_exposes_output_signals_exit_status_and_stats() {
    // Not SIGHUP: under `nohup`, a shell inherits it as ignored, and cannot trap it.
    let script =
        "trap 'echo got >&2' USR1; trap 'exit 7' TERM; echo up; while :; do sleep 0.01; done";
    let running = shell(script);
    assert_eq!(running.wait_stdout("up", Duration::from_secs(5)).as_deref(), Some("up"));
    assert!(running.rss_bytes() > 100_000 && running.threads() == 1 && running.fd_count() >= 3);
    // Debian's shell loses a signal that arrives just when it starts a program.
    wait_until("the signal", Duration::from_secs(5), || {
        running.signal(signal::SIGUSR1);
        running.stderr().contains("got")
    });
    assert!(running.exited().is_none());
    wait_until("its end", Duration::from_secs(5), || {
        running.signal(signal::SIGTERM);
        running.exited().is_some()
    });
    assert_eq!(running.wait_exit(Duration::from_secs(5)).code(), Some(7));
    assert_eq!(running.rss_bytes(), 0);
    let busy = shell("while :; do :; done");
    wait_until("processor time", Duration::from_secs(10), || busy.cpu_seconds() >= 0.05);
}

#[test]
fn dropping_the_handle_kills_all_descendants() {
    // One child in the group, and one that has left it and whose parent has gone.
    let running = shell("sleep 1000 & setsid sleep 1000 & echo up; wait");
    running.wait_stdout("up", Duration::from_secs(5)).unwrap();
    wait_until("both children", Duration::from_secs(5), || running.process_tree().len() == 3);
    let family = running.process_tree();
    drop(running);
    let alive = |pid: &u32| {
        let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
        !stat.is_empty() && !stat.contains(") Z ") && !stat.contains(") X ")
    };
    assert!(!family.iter().any(alive));
    let left = shell("sleep 1000 & exit 0");
    left.wait_exit(Duration::from_secs(5));
    let family = left.process_tree();
    assert_eq!(family.len(), 1);
    drop(left);
    assert!(!family.iter().any(alive));
}

#[test]
fn reserved_port_rejects_connections_until_a_server_listens() {
    let port = reserve_port();
    assert!(TcpStream::connect(port.addr()).is_err());
    let listener = TcpListener::bind(port.addr()).unwrap();
    assert!(TcpStream::connect(port.addr()).is_ok());
    drop(listener);
    let taken =
        (0..200).map(|_| reserve_port()).filter(|other| other.addr() == port.addr()).count();
    assert_eq!(taken, 0);
}

#[test]
fn temp_dir_is_removed_on_drop() {
    let dir = TempDir::new();
    let file = dir.write("a.conf", "log {dir}/x");
    assert_eq!(std::fs::read_to_string(&file).unwrap(), format!("log {}/x", dir.path().display()));
    drop(dir);
    assert!(!file.exists());
}

#[test]
fn external_process_waits_for_readiness_and_reports_failure() {
    let peer = ExternalProcess::start(
        "sh",
        &["-c", "echo here I am; sleep 1000"],
        &ReadyCheck::Prints("here".into()),
    );
    assert!(peer.exited().is_none());
    let failing = std::panic::catch_unwind(|| {
        ExternalProcess::start(
            "sh",
            &["-c", "echo no luck >&2; exit 3"],
            &ReadyCheck::Prints("never".into()),
        )
    });
    let text = failing.unwrap_err().downcast_ref::<String>().unwrap().clone();
    assert!(text.contains("no luck") && text.contains('3'), "{text}");
}

/// A substitute for the binary: a shell script whose admin API is served by the origin, with one
/// prepared response per connection.
fn fake_binary(dir: &TempDir, script: &str) -> std::path::PathBuf {
    let text = dir.write("stand-in.txt", &format!("#!/bin/sh\n{script}\n"));
    let path = dir.path().join("stand-in");
    // Another process writes it. A child that another test is starting would inherit our
    // descriptor, and a file that is open for writing cannot be run (ETXTBSY).
    assert!(
        Command::new("install")
            .args(["-m", "755"])
            .arg(text)
            .arg(&path)
            .status()
            .unwrap()
            .success()
    );
    path
}

fn listener(name: &str, bound: &[&str]) -> Listener {
    Listener {
        agent: None,
        name: name.to_owned(),
        protocol: "http".to_owned(),
        bound: bound.iter().map(ToString::to_string).collect(),
        pool: None,
        routes: 0,
        open: 0,
        max_connections: 1,
        accepted: 0,
        http2: 0,
        http3: 0,
        streams: 0,
        sockets: 0,
        requests: 0,
        bytes_in: 0,
        bytes_out: 0,
        connections_ended: std::collections::BTreeMap::new(),
        requests_ended: std::collections::BTreeMap::new(),
        server_errors: 0,
        errors: std::collections::BTreeMap::new(),
        recent: evenkeel_admin_api::Traffic::default(),
        tls: None,
        keys: Vec::new(),
    }
}

#[test]
fn launcher_waits_for_admin_api_readiness() {
    let dir = TempDir::new();
    let admin = Origin::start("admin");
    admin.set(|b| b.status = 503);
    let config = format!("[admin]\nbind = \"{}\"\n", admin.addr());
    let bin = fake_binary(&dir, "echo \"$@\" >&2; cat \"$3\" >&2; exec sleep 1000");
    let journal = admin.journal().clone();
    thread::scope(|scope| {
        scope.spawn(|| {
            wait_until("the first question", Duration::from_secs(10), || !journal.is_empty());
            admin.set(|b| b.status = 200);
        });
        let evenkeel = Evenkeel::start(&bin, &config);
        wait_until("what it was started with", Duration::from_secs(10), || {
            evenkeel.stderr().contains("run -c") && evenkeel.stderr().contains("[admin]")
        });
        assert_eq!(evenkeel.admin.request("GET", "/x", "").status, 200);
        let body =
            serde_json::to_string(&[listener("web", &["127.0.0.1:40123", "unix:/x", "[::1]:2"])])
                .unwrap();
        let response = format!("HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n{body}", body.len());
        admin.once(|b| {
            b.response_style = evenkeel_testkit::ResponseStyle::Script(
                response.clone().into(),
                evenkeel_testkit::AfterScript::Close,
            );
        });
        let bound =
            evenkeel.listener_addrs("web").iter().map(ToString::to_string).collect::<Vec<_>>();
        assert_eq!(bound, ["127.0.0.1:40123", "[::1]:2"]);
        assert_eq!(journal.last().unwrap().path, "/api/v1/listeners");
        evenkeel.admin.request("POST", "/api/v1/reload", "{}");
        assert_eq!(
            (journal.last().unwrap().method.as_str(), journal.last().unwrap().body_bytes),
            ("POST", 2)
        );
        evenkeel.write_config("# new\n");
        assert!(std::fs::read_to_string(evenkeel.config_path()).unwrap().contains("# new"));
    });
}

#[test]
fn failed_start_reports_status_and_output() {
    let dir = TempDir::new();
    let bin = fake_binary(&dir, "echo 'line 3: no such key' >&2; exit 78");
    let failed = Launcher::new(&bin, "x").try_start().unwrap_err();
    assert_eq!(failed.status.and_then(|status| status.code()), Some(78));
    assert!(failed.to_string().contains("no such key"));
    let started = Instant::now();
    let timeout = Duration::from_secs(3);
    let bin = fake_binary(&dir, "echo $FLAVOUR >&2; exec sleep 1000");
    let launch = Launcher::new(&bin, "x").wrap(&["env", "FLAVOUR=vanilla"]).timeout(timeout);
    let late = launch.try_start().unwrap_err();
    assert!(late.status.is_none() && late.stderr.contains("vanilla"), "{late}");
    assert_timed_out(started, timeout);
}

#[test]
fn load_through_nginx_is_audited() {
    need!("nginx");
    let a = Origin::start("a");
    let mut b = Origin::start("b");
    let port = reserve_port();
    let conf = format!(
        "access_log off; upstream o {{ server {a}; server {b}; keepalive 8; }} server {{ listen {port}; \
         location / {{ proxy_pass http://o; proxy_http_version 1.1; proxy_set_header Connection ''; }} }}"
    );
    let nginx = Nginx::start(&conf, Addr::from(port.addr()));
    let plan = LoadPlan { connections: 4, response_bytes: 3000, ..LoadPlan::default() };
    let load = Load::start(port.addr(), plan);
    load.wait_responses(300);
    b.kill();
    load.wait_responses(300);
    let journal = load.stop();
    let result = reconcile(&journal, &[a.journal(), b.journal()]);
    println!("nginx, one of two origins killed: {result}");
    assert!(journal.responses_from("a") > 0 && journal.responses_from("b") > 0, "{result}");
    assert_eq!((result.misrouted, result.wrong_body, result.unknown_ids), (0, 0, 0), "{result}");
    let family = nginx.process_tree();
    drop(nginx);
    assert!(!family.is_empty() && TcpStream::connect(port.addr()).is_err());
}

#[test]
fn namespaces_are_connected_by_veth_and_removed_on_drop() {
    need!("ip");
    let near = match Netns::new() {
        Ok(netns) => netns,
        Err(error) => skip!("no network namespace can be made: {error}"),
    };
    let far = Netns::new().unwrap();
    let (device, _) = near.connect("10.91.0.1/24", &far, "10.91.0.2/24").unwrap();
    let addresses = near.ip(&["-o", "address", "show", "dev", &device]).unwrap();
    assert!(addresses.contains("10.91.0.1/24"), "{addresses}");
    let inside = far.command("ip").args(["route", "get", "10.91.0.1"]).output().unwrap();
    assert!(inside.status.success());
    let name = near.name().to_owned();
    drop(near);
    let left = Command::new("ip").args(["netns", "list"]).output().unwrap();
    assert!(!String::from_utf8_lossy(&left.stdout).contains(&name));
}
