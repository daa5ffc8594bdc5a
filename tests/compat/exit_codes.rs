//! The exit codes and environment variables that the manual names.

use std::time::Duration;

use evenkeel_testkit::{
    Client, Config, Evenkeel, HangPoint, Launcher, Origin, TempDir, WAIT_TIMEOUT, signal,
    wait_until,
};

use crate::{admin_url, binary, command, stdout};

#[test]
fn exit_codes_of_commands() {
    let dir = TempDir::new();
    dir.write("valid.toml", &Config::http().target("192.0.2.1:80").to_string());
    dir.write("invalid.toml", "unknown_key = 1");
    let missing_socket = dir.expand("unix:{dir}/missing.sock");
    for (args, code) in [
        (&["check", "valid.toml"][..], 0),
        (&["status", "--api", &missing_socket], 1),
        (&["status", "--nagios", "--api", &missing_socket], 3),
        (&["no-such-subcommand"], 2),
        (&["check", "invalid.toml"], 78),
        (&["run", "invalid.toml"], 78),
        (&["run", "missing.toml"], 78),
    ] {
        let output = command(args).current_dir(dir.path()).output().unwrap();
        assert_eq!(output.status.code(), Some(code), "{args:?}");
    }
}

#[test]
fn exit_codes_of_reload_and_shutdown() {
    let origin = Origin::start("a");
    origin.set(|origin| origin.hang = Some(HangPoint::Respond));
    let start = |grace: &str| {
        Evenkeel::start(
            binary(),
            Config::http().target(&origin).top_level(format!("grace = '{grace}'")),
        )
    };
    let hold_request = |proxy: &Evenkeel| {
        let mut client = Client::connect(proxy.web());
        let before = origin.journal().len();
        assert!(client.send_request("GET", "held", b""));
        origin.wait_requests(before + 1);
        client
    };

    let idle = start("1m");
    idle.write_config("unknown_key = 1");
    let reload = command(&["reload", "--api", &admin_url(&idle)]).output().unwrap();
    assert_eq!(reload.status.code(), Some(78));
    idle.signal(signal::SIGTERM);
    assert_eq!(idle.wait_exit(WAIT_TIMEOUT).code(), Some(0));

    let timed_out = start("10ms");
    let _client = hold_request(&timed_out);
    timed_out.signal(signal::SIGTERM);
    assert_eq!(timed_out.wait_exit(WAIT_TIMEOUT).code(), Some(3));

    let interrupted = start("1m");
    let _client = hold_request(&interrupted);
    // A second signal is ignored for half a second after the first.
    wait_until("a second signal to stop the process", WAIT_TIMEOUT, || {
        let has_exited = interrupted.exited().is_some();
        if !has_exited {
            interrupted.signal(signal::SIGINT);
            std::thread::sleep(Duration::from_millis(200));
        }
        has_exited
    });
    assert_eq!(interrupted.wait_exit(WAIT_TIMEOUT).code(), Some(130));
}

#[test]
fn exit_codes_for_nagios() {
    let origin = Origin::start("a");
    let config = Config::http().target(&origin).pool("health.interval = '50ms'");
    let proxy = Evenkeel::start(binary(), config);
    let wait_code = |code: i32| {
        wait_until(&format!("exit code {code}"), WAIT_TIMEOUT, || {
            let mut status = command(&["status", "--nagios", "--api", &admin_url(&proxy)]);
            status.output().unwrap().status.code() == Some(code)
        });
    };
    wait_code(0);

    proxy.write_config("unknown_key = 1");
    proxy.reload_by_sighup();
    wait_code(1);

    drop(origin);
    wait_code(2);
}

#[test]
fn environment_variables() {
    let origin = Origin::start("a");
    let admin = "[admin]\nbind = 'unix:{dir}/admin.sock'\ntoken = { env = 'TOKEN' }";
    let config = Config::http().target(&origin).append(admin);
    let proxy =
        Launcher::new(binary(), config).env("TOKEN", "secret").admin_token("secret").start();
    let url = admin_url(&proxy);
    assert_eq!(command(&["status", "--api", &url]).output().unwrap().status.code(), Some(1));
    stdout(command(&["status", "--api", &url]).env("EVENKEEL_ADMIN_TOKEN", "secret"));
    stdout(command(&["status", "--token", "secret"]).env("EVENKEEL_ADMIN", &url));

    for (line, variable) in [
        ("http 127.0.0.1:8080 192.0.2.1:80", "EVENKEEL_ADMIN_TOKEN"),
        ("agent http shop 3000", "EVENKEEL_AGENT_TOKEN"),
        ("agent http shop 3000 --proxy http://192.0.2.1:3128", "EVENKEEL_PROXY_CREDENTIALS"),
    ] {
        let mut print = command(&Vec::from_iter(line.split(' ')));
        let config = stdout(print.arg("--print-config").env(variable, "user:secret"));
        assert!(config.contains(variable), "{variable} is not used in:\n{config}");
    }
}

#[test]
fn log_and_health_variables() {
    let origin = Origin::start("a");
    let dir = TempDir::new();
    let socket = dir.expand("{dir}/health");
    let proxy = Launcher::new(binary(), Config::http().target(&origin))
        .env("EVENKEEL_LOG", "info,evenkeel_discovery=debug")
        .env("EVENKEEL_HEALTH_SOCKET", &socket)
        .start();
    let filter = stdout(&mut command(&["log", "--api", &admin_url(&proxy)]));
    assert!(filter.contains("evenkeel_discovery=debug"), "{filter}");

    let health = || {
        let mut health = command(&["health"]);
        health.env("EVENKEEL_ADMIN", dir.expand("unix:{dir}/missing.sock"));
        health.env("EVENKEEL_HEALTH_SOCKET", &socket).output().unwrap().status.code()
    };
    wait_until("`health` to succeed", WAIT_TIMEOUT, || health() == Some(0));
    drop(proxy);
    assert_eq!(health(), Some(1));
}
