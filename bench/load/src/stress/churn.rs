//! Replaces targets, sites, agents, scripts and certificates again and again, and checks that
//! nothing grows. Each round has new names, and sends requests through what it has added.

use std::io::{Read, Write};
use std::path::Path;
use std::time::Duration;

use anyhow::{Result, ensure};
use evenkeel_testkit::{
    Client, Evenkeel, Origin, ReservedPort, Stream, TempDir, TestCa, TlsClient, WAIT_TIMEOUT,
    command, reserve_port, wait_until,
};

const MAX_GROWTH_PERCENT: u64 = 10;
const ROUNDS_PER_DEPLOYMENT: u32 = 10;
/// Idle connections to removed targets are closed, and free memory is returned, within this time.
const SETTLE_TIME: Duration = Duration::from_secs(10);

/// Compares the usage after `rounds` rounds with that after ten times as many.
pub(super) fn run(program: &Path, rounds: u32) -> Result<()> {
    let mut churn = Churn::start(program);
    let early = churn.usage_after(rounds)?;
    let late = churn.usage_after(10 * rounds)?;

    println!("{:<16}{rounds:>10}{:>10}", "rounds", 10 * rounds);
    let mut grown = Vec::new();
    for ((name, before), (_, after)) in early.into_iter().zip(late) {
        println!("{name:<16}{before:>10}{after:>10}");
        if after * 100 > before * (100 + MAX_GROWTH_PERCENT) {
            grown.push(name);
        }
    }

    ensure!(grown.is_empty(), "grown by more than {MAX_GROWTH_PERCENT} %: {}", grown.join(", "));
    Ok(())
}

struct Churn<'p> {
    program: &'p Path,
    proxy: Evenkeel,
    files: TempDir,
    authority: TestCa,
    tunnel_port: ReservedPort,
    /// The configured target of the pool that gets deployments.
    first: Origin,
    /// The targets in use, which must keep listening.
    current: Origin,
    deployed: Option<Origin>,
    round: u32,
}

impl<'p> Churn<'p> {
    fn start(program: &'p Path) -> Self {
        let first = Origin::start("first");
        let config = evenkeel_testkit::Config::http().workers(2).target(&first);
        Self {
            program,
            proxy: Evenkeel::start(program, config.top_level("state_dir = 'state'")),
            files: TempDir::new(),
            authority: TestCa::new("churn"),
            tunnel_port: reserve_port(),
            first,
            current: Origin::start("current"),
            deployed: None,
            round: 0,
        }
    }

    fn usage_after(&mut self, rounds: u32) -> Result<[(&'static str, u64); 3]> {
        while self.round < rounds {
            self.round += 1;
            self.reload();
            self.send_requests()?;
            if self.round.is_multiple_of(ROUNDS_PER_DEPLOYMENT) {
                self.deploy()?;
            }
        }

        let metrics = self.proxy.admin.request("GET", "/metrics", "").text();
        let series = metrics.lines().filter(|line| !line.starts_with('#')).count();
        std::thread::sleep(SETTLE_TIME);
        Ok([
            ("memory in KiB", self.proxy.memory_bytes() >> 10),
            ("descriptors", self.proxy.fd_count() as u64),
            ("metric series", series as u64),
        ])
    }

    fn reload(&mut self) {
        let Self { round, files, .. } = &*self;
        let origin = Origin::start("current");
        let certificate = self.authority.issue(&[&format!("site-{round}.test")]);
        certificate.write(&files.path().join("site.pem"));
        files.write("script.lua", &format!("function envoy_on_request() round = {round} end"));
        files.write("targets.toml", &format!("targets = ['{origin}']"));

        let config = include_str!("../../peers/evenkeel-churn.toml")
            .replace("ROUND", &round.to_string())
            .replace("FIRST", &self.first.to_string())
            .replace("CURRENT", &origin.to_string())
            .replace("TUNNELS", &self.tunnel_port.to_string());
        self.proxy.reload(files.expand(&config));
        self.current = origin;
    }

    fn send_requests(&self) -> Result<()> {
        let host = format!("site-{}.test", self.round);
        let stream = Stream::connect(&self.proxy.listener_addr("secure").into(), WAIT_TIMEOUT)?;
        let mut session = TlsClient::trusting(&self.authority).connect(stream, &host)?;
        write!(session, "GET / HTTP/1.1\r\nhost: {host}\r\n\r\n")?;

        let mut status = [0; 12];
        session.read_exact(&mut status)?;
        ensure!(status.ends_with(b"200"), "{host}: {}", status.escape_ascii());

        let web = self.proxy.web();
        for path in ["/", "/agent", "/discovered"] {
            wait_until(path, WAIT_TIMEOUT, || Client::connect(web).get(path).status == 200);
        }
        Ok(())
    }

    fn deploy(&mut self) -> Result<()> {
        let origin = Origin::start("deployed");
        let api = self.proxy.admin.addr().to_string();
        let mut deploy = command(&self.program.to_string_lossy());
        let output = deploy.args(["deploy", "app", &origin.to_string(), "--api", &api]).output()?;
        ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));

        self.deployed = Some(origin);
        Ok(())
    }
}
