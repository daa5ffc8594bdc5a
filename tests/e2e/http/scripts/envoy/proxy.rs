//! Runs `steps.lua` in Evenkeel or in Envoy.

use std::any::Any;
use std::net::SocketAddr;
use std::process::Command;

use evenkeel_testkit::{Config, ExternalProcess, ReadyCheck, reserve_port};

use super::messages::{Clients, SECRET, Targets};
use crate::support::launch;

pub(super) const FOLDER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/e2e/http/scripts/envoy");

pub(super) struct Proxy {
    pub(super) is_envoy: bool,
    pub(super) clients: Clients,
    _process: Box<dyn Any>,
}

impl Proxy {
    pub(super) fn start() -> Self {
        let targets = Targets::start();
        let envoy = std::env::var("EVENKEEL_ENVOY").ok();
        let (address, process) = match &envoy {
            Some(program) => start_envoy(program, &targets),
            None => start_evenkeel(&targets),
        };
        Self {
            is_envoy: envoy.is_some(),
            clients: Clients::new(address, targets),
            _process: process,
        }
    }

    /// A page that the script serves itself.
    pub(super) fn lines(&mut self, path: &str) -> Vec<String> {
        let response = self.clients.control.get(path);
        assert_eq!(response.status, 200, "{}", response.text());
        response.text().lines().map(str::to_owned).collect()
    }
}

fn start_evenkeel(targets: &Targets) -> (SocketAddr, Box<dyn Any>) {
    let config = Config::http()
        .workers(1)
        .target(&targets.http)
        .listener("http.h2c = true")
        .listener("scripts = 'own'\njwt = { secret.env = 'SECRET', optional = true }")
        .route("path = '/grpc'", "name = 'grpc'\npool = 'grpc'")
        .append(format!("[pool.grpc]\nprotocol = 'http2'\ntargets = ['{}']", targets.grpc))
        .append(format!(
            "[script.own]\nfile = '{FOLDER}/steps.lua'\npools = 'app'\ncpu_time = '1s'"
        ))
        .append(r#"metadata = '{"limit": 10}'"#);

    let process = launch(config).env("SECRET", SECRET).start();
    (process.web(), Box::new(process))
}

fn start_envoy(program: &str, targets: &Targets) -> (SocketAddr, Box<dyn Any>) {
    let address: SocketAddr = reserve_port().to_string().parse().unwrap();
    let http: SocketAddr = targets.http.to_string().parse().unwrap();
    let config = std::fs::read_to_string(format!("{FOLDER}/envoy.yaml"))
        .unwrap()
        .replace("OWN_PORT", &address.port().to_string())
        .replace("HTTP_PORT", &http.port().to_string())
        .replace("GRPC_PORT", &targets.grpc.port().to_string())
        .replace("SECRET", &data_encoding::BASE64URL_NOPAD.encode(SECRET.as_bytes()));

    let mut command = Command::new(program);
    command.current_dir(FOLDER).args(["--concurrency", "1", "--disable-hot-restart"]);
    command.args(["--log-level", "critical", "--config-yaml", &config]);
    (address, Box::new(ExternalProcess::spawn(command, &ReadyCheck::Accepts(address.into()))))
}
