//! Addresses as people type them: short forms work, and mistakes get advice that fits.

use std::process::Command;

use evenkeel_testkit::{
    ChildProcess, Client, Config, Origin, TempDir, WAIT_TIMEOUT, reserve_port, wait_until,
};

use crate::process::helpers::{run_cli, run_cli_on};
use crate::support::{binary, start};

#[track_caller]
fn assert_has(text: &str, expected: &str) {
    assert!(text.contains(expected), "{expected:?} is missing in\n{text}");
}

#[test]
fn advice_fits_in_files_flags_target_lists_and_the_api() {
    let dir = TempDir::new();
    for (address, in_list, alone, in_arguments) in [
        ("[::1]", "write \"[::1]:PORT\"", "write \"[::1]:PORT\"", "write \"[::1]:PORT\""),
        ("a:80,b:80", "[\"a:80\", \"b:80\"]", "is 2 addresses", "with spaces: a:80 b:80"),
        (
            "/run/app.sock",
            "\"unix:/run/app.sock\"",
            "\"unix:/run/app.sock\"",
            "\"unix:/run/app.sock\"",
        ),
    ] {
        for config in [Config::http().target(address), Config::http().bind([address])] {
            let file = dir.write("wrong.toml", &config.to_string());
            assert_has(&run_cli(&["check", file.to_str().unwrap()]).expect_failure(78), in_list);
        }
        let line = run_cli(&["http", ":8080", address, "--print-config"]);
        assert_has(&line.expect_failure(2), in_arguments);

        let list = dir.write("targets.toml", &format!("targets = [{address:?}]"));
        let proxy = start(Config::http().pool(format!("discover.file = {list:?}")));
        let fault = || proxy.admin.pool("app").discovery.unwrap().fault;
        wait_until("the list to be read", WAIT_TIMEOUT, || fault().is_some());
        assert_has(&fault().unwrap(), in_list);
        assert_has(
            &run_cli_on(&proxy, &["target", "add", "app", address]).expect_failure(2),
            alone,
        );
        let body = format!("{{\"address\": {address:?}}}");
        let response = proxy.admin.request("POST", "/api/v1/pools/app/targets", &body);
        let error: serde_json::Value = serde_json::from_slice(&response.body).unwrap();
        assert_has(error["error"]["message"].as_str().unwrap(), alone);
    }
}

#[test]
fn other_lists_in_one_string_are_recognised() {
    let dir = TempDir::new();
    let config = Config::http()
        .listener("allow = ['10.0.0.0/8, 192.168.0.0/16', '[::1]']")
        .route("host = 'a.test,b.test', method = 'GET,POST'", "pool = 'app'")
        .add_pool("other", [""; 0], "emergency = 'c:80,d:80'");
    let file = dir.write("wrong.toml", &config.to_string());
    let errors = run_cli(&["check", file.to_str().unwrap()]).expect_failure(78);
    for advice in [
        r#"["10.0.0.0/8", "192.168.0.0/16"]"#,
        r#"write "::1", without brackets"#,
        r#"["a.test", "b.test"]"#,
        r#"["GET", "POST"]"#,
        "write only one of them here",
    ] {
        assert_has(&errors, advice);
    }
}

#[test]
fn ports_without_a_host_are_completed() {
    let printed = |line: &str| {
        run_cli(&line.split(' ').chain(["--print-config"]).collect::<Vec<_>>()).expect_success()
    };
    for protocol in ["http", "tcp", "udp"] {
        let long = printed(&format!("{protocol} :8080 127.0.0.1:8081 --admin 127.0.0.1:9901"));
        for short in [":8080 :8081", "8080 8081"] {
            assert_eq!(printed(&format!("{protocol} {short} --admin 9901")), long);
        }
    }
    assert_eq!(
        printed("agent http shop :3000 --connect 8002"),
        printed("agent http shop loopback.localhost:3000 --connect http://127.0.0.1:8002")
    );
}

#[test]
fn commands_reach_servers_by_their_ports() {
    let [web, api, server] = [(); 3].map(|()| reserve_port());
    let [api_port, server_port] = [&api, &server].map(|port| port.addr().port().to_string());
    let spawn = |args: &[&str]| {
        let mut command = Command::new(binary());
        command.args(args).env_remove("EVENKEEL_ADMIN_TOKEN");
        ChildProcess::spawn(command).unwrap()
    };
    let _server = spawn(&["origin", &server_port]);
    wait_until("the server", WAIT_TIMEOUT, || std::net::TcpStream::connect(server.addr()).is_ok());
    let proxy =
        spawn(&["http", &web.to_string(), &format!(":{server_port}"), "--admin", &api_port]);
    assert!(proxy.wait_stderr("admin API", WAIT_TIMEOUT).is_some(), "{}", proxy.stderr());
    assert_eq!(Client::connect(web.addr()).get("/").status, 200);

    let call = |args: &[&str]| run_cli(&[args, &["--api", &api_port]].concat()).expect_success();
    let other = Origin::start("b");
    let other = other.to_string();
    let other_port = other.rsplit(':').next().unwrap();
    call(&["target", "add", "main", other_port]);
    assert_has(&call(&["status", "targets"]), &other);
    call(&["target", "remove", "main", &format!(":{other_port}")]);
    assert!(!call(&["status", "targets"]).contains(&other));
}
