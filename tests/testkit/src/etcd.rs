//! Runs one member of etcd.

use std::path::PathBuf;

use crate::http::client::Client;
use crate::net::ports::{ReservedPort, reserve_port};
use crate::system::external::{ExternalProcess, ReadyCheck};
use crate::system::programs::command;
use crate::system::temp_dir::TempDir;
use crate::wait::{WAIT_TIMEOUT, wait_until};

/// One member of etcd, which is killed when dropped.
#[derive(Debug)]
pub struct Etcd {
    process: Option<ExternalProcess>,
    /// The port for clients.
    pub port: ReservedPort,
    peer_port: ReservedPort,
    /// The working directory.
    pub dir: TempDir,
    /// It has the files `ca.pem`, `etcd.pem` and `etcd.key`, and wants client certificates.
    pub has_tls: bool,
    listens_everywhere: bool,
}

impl Etcd {
    /// A member that does not run yet.
    pub fn stopped() -> Self {
        let (port, peer_port) = (reserve_port(), reserve_port());
        Self {
            process: None,
            port,
            peer_port,
            dir: TempDir::new(),
            has_tls: false,
            listens_everywhere: false,
        }
    }

    /// Starts a member, and waits until it serves.
    pub fn start() -> Self {
        let mut etcd = Self::stopped();
        etcd.restart(&[]);
        etcd
    }

    /// Like [`Etcd::start`], for a caller in a namespace whose neighbours are the clients.
    pub fn start_on_all_addresses() -> Self {
        let mut etcd = Self { listens_everywhere: true, ..Self::stopped() };
        etcd.restart(&[]);
        etcd
    }

    /// The URL for clients.
    pub fn url(&self) -> String {
        format!("{}://{}", if self.has_tls { "https" } else { "http" }, self.port)
    }

    /// The line of `[fleet]` that names this member.
    pub fn keys(&self) -> String {
        format!("etcd = '{}'", self.url())
    }

    /// The folder of the database.
    pub fn data(&self) -> PathBuf {
        self.dir.path().join("data")
    }

    /// Ends the process, and keeps the database.
    pub fn kill(&mut self) {
        self.process = None;
    }

    /// Starts a new process with these further options.
    pub fn restart(&mut self, options: &[&str]) {
        self.kill();

        let (url, peer_url) = (self.url(), format!("http://{}", self.peer_port));
        let listen_url =
            if self.listens_everywhere { url.replace("127.0.0.1", "0.0.0.0") } else { url.clone() };
        let mut etcd = command("etcd");
        etcd.current_dir(self.dir.path()).args(options);
        etcd.args(["--data-dir=data", "--heartbeat-interval=50", "--election-timeout=250"]);
        etcd.args(["--listen-client-urls", &listen_url, "--advertise-client-urls", &url]);
        etcd.args(["--listen-peer-urls", &peer_url, "--initial-advertise-peer-urls", &peer_url]);
        etcd.arg(format!("--initial-cluster=default={peer_url}"));
        if self.has_tls {
            etcd.args(["--cert-file=etcd.pem", "--key-file=etcd.key"]);
            etcd.args(["--client-cert-auth", "--trusted-ca-file=ca.pem"]);
        }

        let ready = ReadyCheck::Prints("ready to serve client requests".into());
        self.process = Some(ExternalProcess::spawn(etcd, &ready));
        wait_until("etcd", WAIT_TIMEOUT, || std::net::TcpStream::connect(self.port.addr()).is_ok());
    }

    /// Runs `etcdctl`, and returns its output.
    #[track_caller]
    pub fn control(&self, args: &[&str]) -> String {
        let mut etcdctl = command("etcdctl");
        etcdctl.current_dir(self.dir.path()).args(["--endpoints", &self.url()]).args(args);
        if self.has_tls {
            etcdctl.args(["--cacert=ca.pem", "--cert=etcd.pem", "--key=etcd.key"]);
        }

        let output = etcdctl.output().unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).unwrap()
    }

    /// The revision of the database.
    pub fn revision(&self) -> u64 {
        let status: serde_json::Value =
            serde_json::from_str(&self.control(&["get", "none", "-w", "json"])).unwrap();
        status["header"]["revision"].as_u64().unwrap()
    }

    /// How many calls it has begun to handle, besides the renewals of leases.
    pub fn calls(&self) -> u64 {
        let metrics = Client::connect(self.port.addr()).get("/metrics").text();
        let lines = metrics.lines().filter(|line| line.starts_with("grpc_server_started_total"));
        let counted = lines.filter(|line| !line.contains("LeaseKeepAlive"));
        counted.map(|line| line.rsplit(' ').next().unwrap().parse::<u64>().unwrap()).sum()
    }
}
