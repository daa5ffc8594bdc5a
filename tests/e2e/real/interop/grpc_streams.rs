//! Long gRPC streams with Python's `grpcio`, as client and as server.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use evenkeel_testkit::{
    Config, Evenkeel, ExternalProcess, ReadyCheck, WAIT_TIMEOUT, python_with, signal, skip,
};

use crate::support::start;

const PEER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/e2e/real/grpc_stream.py");

/// A call that has received its first message.
struct OpenCall {
    client: ExternalProcess,
    server: ExternalProcess,
    _proxy: Evenkeel,
}

impl OpenCall {
    /// The second and last message comes after `quiet`.
    fn start(python: &Path, quiet: Duration) -> Self {
        let spawn = |args: [&str; 2], ready: &str| {
            let mut command = Command::new(python);
            command.arg(PEER).args(args);
            ExternalProcess::spawn(command, &ReadyCheck::Prints(ready.to_owned()))
        };
        let server = spawn(["serve", &quiet.as_secs().to_string()], "is open");
        let address = format!("127.0.0.1:{}", server.stdout().split(' ').nth(1).unwrap());
        let config = Config::http().targets([address]).pool("protocol = 'http2'");
        let proxy = start(config.listener("http.h2c = true\ntimeouts.response = '1h'"));
        let client = spawn(["call", &proxy.web().to_string()], "first");
        Self { client, server, _proxy: proxy }
    }

    /// What the client has printed by its end.
    fn output(&self, timeout: Duration) -> String {
        self.client.wait_exit(timeout);
        self.client.wait_stdout("status", WAIT_TIMEOUT);
        self.client.stdout()
    }
}

#[test]
#[ignore = "needs python3"]
fn a_server_that_dies_in_mid_stream_is_unavailable() {
    let Some(python) = python_with("grpc") else { skip!("no python3 here has the module grpc") };
    let call = OpenCall::start(&python, Duration::from_secs(3600));
    call.server.signal(signal::SIGKILL);
    assert_eq!(call.output(WAIT_TIMEOUT).trim(), "first\nstatus UNAVAILABLE");
}

/// If the server's pings renewed our right to ping, it would end the stream at the third, after 52
/// seconds. The tests of `evenkeel-http` check the same in virtual time.
#[test]
fn a_quiet_stream_survives_the_keep_alive_of_its_server() {
    if std::env::var_os("EVENKEEL_TIMED").is_none() {
        skip!("it takes a minute; set EVENKEEL_TIMED=1");
    }
    let Some(python) = python_with("grpc") else { skip!("no python3 here has the module grpc") };
    let quiet = Duration::from_secs(60);
    let call = OpenCall::start(&python, quiet);
    assert_eq!(call.output(quiet + WAIT_TIMEOUT).trim(), "first\nsecond\nstatus OK");
}
