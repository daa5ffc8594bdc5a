//! Debug lines in the process log, and the filter that selects them.

use std::io::Write;
use std::net::TcpStream;

use evenkeel_admin_api::LogStatus;
use evenkeel_testkit::dns::{NameServer, a};
use evenkeel_testkit::{
    AdminClient, Client, Config, Evenkeel, NewProcess, Origin, TempDir, TestCa, WAIT_TIMEOUT,
    reserve_port, signal, wait_until,
};

use crate::process::helpers::run_cli_on;
use crate::support::{launch, run_in, start};

const PATH: &str = "/api/v1/log";

fn with_level(config: Config, filter: &str) -> Config {
    config.append(format!("[log]\nlevel = '{filter}'"))
}

fn start_with_token(config: Config) -> Evenkeel {
    let admin = "[admin]\nbind = 'unix:{dir}/admin.sock'\ntoken = { env = 'TOKEN' }";
    launch(config.append(admin)).env("TOKEN", "s3cret").admin_token("s3cret").start()
}

fn status(proxy: &Evenkeel) -> LogStatus {
    proxy.admin.read(PATH)
}

/// Waits for a line that has all these parts.
#[track_caller]
fn wait_line(proxy: &Evenkeel, parts: &[&str]) {
    wait_until(&format!("a line with {parts:?}"), WAIT_TIMEOUT, || {
        proxy.stderr().lines().any(|line| parts.iter().all(|part| line.contains(part)))
    });
}

/// The whole log, once the process has stopped.
fn final_log(proxy: &Evenkeel) -> String {
    proxy.signal(signal::SIGTERM);
    proxy.wait_exit(WAIT_TIMEOUT);
    wait_line(proxy, &["info: stopped"]);
    proxy.stderr()
}

#[test]
fn debug_level_follows_connections_attempts_probes_and_reloads_without_secrets() {
    let origin = Origin::start("a");
    let refusing = reserve_port();
    let config = Config::http()
        .workers(1)
        .target(&refusing)
        .target(&origin)
        .append(format!("[pool.probed]\ntargets = ['{origin}']\nhealth.check = 'tcp'"));
    let proxy = start_with_token(with_level(config, "debug"));
    for _ in 0..2 {
        let mut client = Client::connect(proxy.web());
        client.send("GET /?s3cret HTTP/1.1\r\nhost: a\r\nauthorization: Bearer s3cret\r\n\r\n");
        assert_eq!(client.response("GET").status, 200);
    }
    proxy.admin.reload();
    wait_line(&proxy, &["debug: evenkeel_state", "connection accepted listener=web client=127."]);
    wait_line(&proxy, &[&format!("target selected pool=app target={origin}")]);
    wait_line(&proxy, &["attempt failed", &format!("target={refusing} reason=connect-refused")]);
    wait_line(&proxy, &["connection closed connection=", " reason="]);
    wait_line(&proxy, &[&format!("probe finished pool=probed target={origin}")]);
    wait_line(&proxy, &["reload: snapshot published changes=0"]);
    let log = final_log(&proxy);
    assert!(!log.contains("s3cret"), "{log}");
}

#[test]
fn failed_tls_handshakes_are_logged_with_their_reason() {
    let dir = TempDir::new();
    let file = dir.path().join("own.pem");
    TestCa::new("ca").issue(&["localhost"]).write(&file);
    let target = reserve_port();
    let config = Config::tcp().target(&target);
    let config = config.listener(format!("tls.certificates = {file:?}"));
    let proxy = start(with_level(config, "evenkeel_server=debug"));
    let mut client = TcpStream::connect(proxy.web()).unwrap();
    client.write_all(b"GET / HTTP/1.1\r\n\r\n").unwrap();
    wait_line(&proxy, &["TLS handshake failed listener=web", "reason=plain-http-on-tls"]);
}

#[test]
fn http2_control_frames_are_logged_on_both_sides() {
    let origin = Origin::start("a");
    let back = Config::http().target(&origin).listener("http.h2c = true");
    let back = start(with_level(back, "evenkeel_http=debug"));
    let front = Config::http().target(back.web()).pool("protocol = 'http2'");
    let front = start(with_level(front, "evenkeel_http=debug"));
    assert_eq!(Client::connect(front.web()).get("/").status, 200);
    let target = format!("side=target peer={}", back.web());
    wait_line(&front, &["sent SETTINGS", &target]);
    wait_line(&front, &["received SETTINGS", "max_concurrent_streams=", &target]);

    let mut client = TcpStream::connect(back.web()).unwrap();
    let peer = format!("side=client peer={}", client.local_addr().unwrap());
    let frames: [&[u8]; 5] = [
        b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n",
        b"\0\0\x06\x04\0\0\0\0\0\0\x04\0\0\x10\0",
        // A request that is cancelled at once.
        b"\0\0\x06\x01\x05\0\0\0\x01\x82\x86\x84\x01\x01a",
        b"\0\0\x04\x03\0\0\0\0\x01\0\0\0\x08",
        // DATA without a stream.
        b"\0\0\0\0\0\0\0\0\0",
    ];
    client.write_all(&frames.concat()).unwrap();
    wait_line(&back, &["received SETTINGS initial_window_size=4096", &peer]);
    wait_line(&back, &["received RST_STREAM stream=1 error=CANCEL", &peer]);
    wait_line(&back, &["protocol error", &peer, "frame_type=0"]);
    wait_line(&back, &["sent GOAWAY", "error=PROTOCOL_ERROR", &peer]);
}

#[test]
fn hickory_logs_only_on_request() {
    let names = NameServer::new(|query| {
        // An EDNS option that ends after its code, which hickory warns of.
        let mut response = query.response(&[a(60, "127.0.0.1")]);
        response[11] = 1;
        response.extend(b"\0\0\x29\x04\xd0\0\0\0\0\0\x02\0\x0a");
        vec![response]
    });
    let target = reserve_port();
    let config = Config::http()
        .target(format!("app.test:{}", target.addr().port()))
        .append(format!("[resolver]\nnameservers = '{}'", names.addr));
    let quiet = start(&config);
    let proxy = start(with_level(config, "info,evenkeel_discovery=debug,hickory=debug"));
    wait_line(&proxy, &["warn: hickory_proto", "EDNS options"]);
    wait_line(&proxy, &[&format!("response received server={}", names.addr), "answers=1"]);
    wait_line(&proxy, &["debug: evenkeel_discovery", "look-up finished name=app.test"]);
    wait_until("the name to resolve", WAIT_TIMEOUT, || {
        !quiet.admin.targets("app")[0].resolved.is_empty()
    });
    let log = final_log(&quiet);
    assert!(!log.contains("hickory") && !log.contains("debug"), "{log}");
}

#[test]
fn the_filter_changes_at_run_time_and_survives_only_a_reload_that_keeps_the_level() {
    let origin = Origin::start("a");
    let config = Config::http().target(&origin);
    let proxy = start(&config);
    let log = |args: &[&str]| run_cli_on(&proxy, &[&["log"], args].concat()).expect_success();
    let request = || assert_eq!(Client::connect(proxy.web()).get("/").status, 200);
    assert_eq!(log(&[]), "info\n");
    request();
    let filter = "info,evenkeel_state::select=debug";
    assert_eq!(log(&[filter]), format!("{filter} (configured: info)\n"));
    request();
    proxy.admin.reload();
    request();
    assert_eq!(log(&["--reset"]), "info\n");
    request();
    assert!(log(&["warn", "--for", "1h"]).starts_with("warn (back to info in "));
    proxy.reload(with_level(config, "evenkeel_vrrp=debug"));
    assert_eq!(log(&[]), "info,evenkeel_vrrp=debug\n");
    let log = final_log(&proxy);
    assert_eq!(log.matches(" debug: ").count(), 2, "{log}");
    assert_eq!(log.matches("target selected").count(), 2, "{log}");
    assert!(log.contains("set-log-filter") && log.contains("log filter reset to info"), "{log}");
}

#[test]
fn a_filter_expires_and_does_not_survive_an_upgrade() {
    let target = reserve_port();
    let proxy = start(Config::http().target(&target));
    proxy.admin.change("PUT", PATH, r#"{"filter": "debug", "expires_in_s": 1}"#);
    wait_line(&proxy, &["log filter reset to info"]);
    assert_eq!((status(&proxy).filter.as_str(), status(&proxy).expires_in_s), ("info", None));
    proxy.admin.change("PUT", PATH, r#"{"filter": "debug"}"#);
    proxy.signal(signal::SIGUSR2);
    let _new = NewProcess::wait(&proxy.admin, proxy.pid());
    proxy.wait_exit(WAIT_TIMEOUT);
    assert_eq!(status(&proxy).filter, "info");
}

#[test]
fn bad_or_unauthorized_filters_change_nothing_and_unknown_modules_get_advice() {
    let target = reserve_port();
    let proxy = start_with_token(Config::http().target(&target));
    let anonymous = AdminClient::new(proxy.admin.addr().clone(), None);
    for method in ["GET", "PUT", "DELETE"] {
        let body = if method == "PUT" { r#"{"filter": "debug"}"# } else { "" };
        assert_eq!(anonymous.request(method, PATH, body).status, 401, "{method}");
    }
    for body in [
        r#"{"filter": "debugg"}"#,
        r#"{"filter": "chitchat:debug"}"#,
        r#"{"filter": "debug", "expires_in_s": 0}"#,
        r#"{"filter": "debug", "expires_in_s": 18446744073709551615}"#,
    ] {
        assert_eq!(proxy.admin.request("PUT", PATH, body).status, 400, "{body}");
    }
    assert_eq!(status(&proxy).filter, "info");
    proxy.admin.change("PUT", PATH, r#"{"filter": "hickory_prot=debug"}"#);
    let advice = "did you mean `hickory_proto`?";
    assert!(status(&proxy).hints[0].ends_with(advice));

    let dir = TempDir::new();
    for (filter, is_valid, text) in
        [("hickory_prot=debug", true, advice), ("info,trace", false, "is not a log level")]
    {
        dir.write("evenkeel.toml", &with_level(Config::http().target(&target), filter).to_string());
        let (succeeded, output) = run_in(dir.path(), &["check"]);
        assert!(succeeded == is_valid && output.contains(text), "{output}");
    }
}

#[test]
fn the_environment_replaces_the_configured_level() {
    let target = reserve_port();
    let config = Config::http().target(&target);
    let proxy = launch(&config).env("EVENKEEL_LOG", "debug").start();
    proxy.reload(with_level(config.clone(), "error"));
    wait_line(&proxy, &["reload: workers updated"]);
    assert_eq!(status(&proxy).configured, "debug");
    let failed = launch(&config).env("EVENKEEL_LOG", "verbose").try_start().unwrap_err();
    assert!(failed.stderr.contains("EVENKEEL_LOG: \"verbose\" is not a log level"), "{failed}");
}

#[test]
fn every_crate_that_logs_is_a_known_module() {
    let crates = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("../crates");
    let entries = |dir| std::fs::read_dir(dir).into_iter().flatten().map(|it| it.unwrap().path());
    let mut found = Vec::new();
    for folder in entries(crates).flat_map(|group| entries(group.clone()).chain([group])) {
        let manifest = std::fs::read_to_string(folder.join("Cargo.toml")).unwrap_or_default();
        let for_product = manifest.split("[dev-dependencies]").next().unwrap();
        if for_product.contains("\ntracing.workspace") {
            let name = folder.file_name().unwrap().to_str().unwrap();
            let module = if name == "worker" { "server" } else { name };
            found.push(format!("evenkeel_{}=info", module.replace('-', "_")));
        }
    }
    found.sort();
    found.dedup();
    assert!(found.contains(&"evenkeel_vrrp=info".to_owned()), "{found:?}");
    let target = reserve_port();
    let proxy = start(with_level(Config::http().target(&target), &found.join(",")));
    assert_eq!(status(&proxy).hints, [""; 0], "add them to `LogFilter::MODULES`");
}
