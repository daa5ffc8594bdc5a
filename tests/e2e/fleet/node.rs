//! A node that can start without being ready, and can be restarted with its state.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::Command;

use evenkeel_admin_api::Fleet;
use evenkeel_testkit::{
    Addr, AdminClient, ChildProcess, Client, Netns, NewProcess, TempDir, WAIT_TIMEOUT, signal,
    wait_until,
};

use crate::process::helpers::{CommandOutput, run_cli};
use crate::support::binary;

/// Each node has this in the variable `SECRET`.
pub(super) const SECRET: &str = "0123456789abcdef0123456789abcdef";

pub(super) struct Node {
    pub(super) process: Option<ChildProcess>,
    pub(super) admin: AdminClient,
    pub(super) dir: TempDir,
    pub(super) program: PathBuf,
    name: String,
    /// The namespace, and the address of its listener there.
    place: Option<(String, String)>,
}

impl Node {
    /// `keys` are those of `[fleet]`, and may be followed by tables.
    pub(super) fn start(name: &str, keys: &str) -> Self {
        Self::start_at(name, keys, None)
    }

    pub(super) fn start_at(name: &str, keys: &str, place: Option<(&Netns, &str)>) -> Self {
        let mut node = Self::stopped(name, place);
        node.write(keys);
        node.restart();
        node
    }

    /// Starts a balancer with these tables, and without `[fleet]`.
    pub(super) fn start_alone(name: &str, tables: &str) -> Self {
        let mut node = Self::stopped(name, None);
        node.write_tables(tables);
        node.restart();
        node
    }

    pub(super) fn stopped(name: &str, place: Option<(&Netns, &str)>) -> Self {
        let dir = TempDir::new();
        let admin = AdminClient::new(Addr::Unix(dir.path().join("admin.sock")), None);
        let place = place.map(|(netns, bind)| (netns.name().to_owned(), bind.to_owned()));

        Self { process: None, admin, dir, program: binary().into(), name: name.to_owned(), place }
    }

    pub(super) fn write(&self, keys: &str) {
        let trial = if keys.contains("trial") { "" } else { "trial = '300ms'" };
        self.write_tables(&format!("[fleet]\nnode = '{}'\n{trial}\n{keys}\n", self.name));
    }

    fn write_tables(&self, tables: &str) {
        let bind = self.place.as_ref().map_or("127.0.0.1:0", |(_, bind)| bind);
        let text = format!(
            "state_dir = '{{dir}}/state'\nworkers.count = 1\nadmin.bind = 'unix:{{dir}}/admin.sock'\n\
             [listener.web]\nbind = '{bind}'\nprotocol = 'http'\n{tables}"
        );
        self.dir.write("evenkeel.toml", &text);
    }

    pub(super) fn file(&self) -> String {
        self.dir.expand("{dir}/evenkeel.toml")
    }

    pub(super) fn kill(&mut self) {
        if let Some(process) = self.process.take() {
            process.signal(signal::SIGKILL);
            process.wait_exit(WAIT_TIMEOUT);
        }
    }

    pub(super) fn stop(&mut self) {
        let process = self.process.take().unwrap();
        process.signal(signal::SIGTERM);
        process.wait_exit(6 * WAIT_TIMEOUT);
    }

    pub(super) fn restart(&mut self) {
        self.kill();

        let mut command = match &self.place {
            Some((netns, _)) => {
                let mut ip = evenkeel_testkit::command("ip");
                ip.args(["netns", "exec", netns]).arg(&self.program);
                ip
            }
            None => Command::new(&self.program),
        };
        command.arg("run").current_dir(self.dir.path()).env("GREETING", "hello");
        command.env("SECRET", SECRET);

        let process = self.process.insert(ChildProcess::spawn(command).unwrap());
        let is_up = process.wait_stderr("admin API: ", WAIT_TIMEOUT * 2).is_some();
        assert!(is_up, "{}", process.stderr());
    }

    /// Runs a command that upgrades the process. Dropping the result ends the new process.
    #[track_caller]
    pub(super) fn upgrade_with(&self, args: &[&str]) -> NewProcess {
        let old = self.admin.status().pid;
        self.run(args).expect_success();
        NewProcess::wait(&self.admin, old)
    }

    pub(super) fn log(&self) -> String {
        self.process.as_ref().unwrap().stderr()
    }

    pub(super) fn web(&self) -> SocketAddr {
        self.admin.listener("web").bound[0].parse().unwrap()
    }

    pub(super) fn status_of(&self, path: &str) -> u16 {
        Client::connect(self.web()).get(path).status
    }

    /// The name of the origin that responds.
    pub(super) fn origin(&self) -> String {
        Client::connect(self.web()).get("/").header("x-origin").unwrap_or_default().to_owned()
    }

    #[track_caller]
    pub(super) fn wait_origin(&self, name: &str) {
        wait_until(&format!("{name} at {}", self.name), WAIT_TIMEOUT * 2, || self.origin() == name);
    }

    /// Waits until the node expects exactly this number of peers, and is connected to them.
    #[track_caller]
    pub(super) fn wait_peers(&self, count: u8) {
        wait_until(&format!("{count} peers of {}", self.name), WAIT_TIMEOUT * 4, || {
            let names = ["evenkeel_peers_connected", "evenkeel_peers_expected"];
            names.map(|name| self.admin.metric(name, &[]) as u8) == [count; 2]
        });
    }

    pub(super) fn is_ready(&self) -> bool {
        self.admin.request("GET", "/ready", "").status == 200
    }

    pub(super) fn fleet(&self) -> Fleet {
        self.admin.read("/api/v1/fleet")
    }

    pub(super) fn problems(&self) -> String {
        self.admin.status().problems.into_iter().map(|problem| problem.message + "\n").collect()
    }

    pub(super) fn run(&self, args: &[&str]) -> CommandOutput {
        run_cli(&[args, &["--api", &self.admin.addr().to_string()]].concat())
    }

    /// Starts a command, and does not wait for it.
    pub(super) fn spawn(&self, args: &[&str]) -> ChildProcess {
        let mut command = Command::new(binary());
        command.args(args).args(["--api", &self.admin.addr().to_string()]);
        ChildProcess::spawn(command).unwrap()
    }

    pub(super) fn shared_file(&self, config: &str) -> String {
        self.dir.write("shared.toml", config).display().to_string()
    }

    pub(super) fn apply(&self, config: &str, options: &[&str]) -> CommandOutput {
        self.run(&[&["fleet", "apply", &self.shared_file(config)], options].concat())
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        if let Some(process) = self.process.as_ref().filter(|_| std::thread::panicking()) {
            println!("--- {}\n{}", self.name, process.stderr());
        }
    }
}
