//! `cargo xtask bench tunnels`: a server beyond a line, as a listed target, behind `ssh -R` and
//! behind an agent.
//!
//! The server is at the near end, so that responses get the line's higher rate. The balancer and
//! its clients are at the far end.

use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::path::PathBuf;
use std::process::Command;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::thread::{self, sleep};
use std::time::{Duration, Instant};

use anyhow::{Error, Result, ensure};
use clap::{Args, value_parser};
use evenkeel_testkit::{Client, EmulatedLine, ExternalProcess, LinePlan, ReadyCheck, TempDir};
use minijinja::context;

use super::line::Line;
use super::origin::{Origin, endless_download};
use super::ssh::{self, SshTunnel};
use crate::environment::installed;
use crate::peers::{self, Peer, named_path};
use crate::report::page::{Page, Section};
use crate::report::table::{self, Table};
use crate::stats::usage::median;
use crate::template::{render, workspace_root};

const DATAGRAM_FIGURES: [&str; 2] =
    ["late or lost datagrams, %", "their round trip beside a download, added ms"];
const FIGURES: [&str; 6] = [
    "quiet POST, ms",
    "page of 30 files, ms",
    "eight downloads, Mbit/s",
    DATAGRAM_FIGURES[0],
    DATAGRAM_FIGURES[1],
    "connection survives 30 s, %",
];
const DEFAULT_LINES: [Line; 3] = [Line::Uplink, Line::Far, Line::Mobile];
/// For HTTP and for UDP.
const BALANCER: SocketAddr = SocketAddr::new(IpAddr::V4(EmulatedLine::FAR), 80);
const TCP_RELAY: SocketAddr = SocketAddr::new(IpAddr::V4(EmulatedLine::FAR), 81);
const SERVER: SocketAddr = SocketAddr::new(IpAddr::V4(EmulatedLine::NEAR), 80);
const TIMEOUT: Duration = Duration::from_secs(60);
const OUTAGE: Duration = Duration::from_secs(30);
const DATAGRAMS: u32 = 300;
const DATAGRAM_INTERVAL: Duration = Duration::from_millis(16);
/// A reply that takes this much longer than the round trip is of no use to a game.
const MAX_DATAGRAM_DELAY: Duration = Duration::from_millis(50);

#[derive(Debug, Args)]
pub(crate) struct Options {
    /// The lines to emulate
    #[arg(long, value_delimiter = ',', value_enum, default_values_t = DEFAULT_LINES)]
    lines: Vec<Line>,
    /// Add or replace a build, such as the last release: evenkeel-previous=PATH; may be repeated
    #[arg(long, value_name = "NAME=PATH", value_parser = named_path)]
    peer: Vec<(String, PathBuf)>,
    /// The runs of each column, each with another seed for the losses
    #[arg(long, value_name = "N", default_value_t = 5, value_parser = value_parser!(u64).range(1..))]
    runs: u64,
    /// End each run with 30 seconds without a line
    #[arg(long)]
    outage: bool,
    /// Replace the results in docs/performance.md with those of this run
    #[arg(long)]
    write: bool,
}

impl Options {
    /// What `cargo xtask bench --write` measures.
    pub(crate) fn published(peer: Vec<(String, PathBuf)>, runs: u64) -> Self {
        Self { lines: DEFAULT_LINES.into(), peer, runs, outage: false, write: true }
    }
}

/// Prints one table for all lines.
///
/// # Errors
/// If a run has failed.
pub(crate) fn run(options: &Options) -> Result<()> {
    let mut peers = peers::find(&[], &options.peer)?;
    peers.retain(|peer| peer.kind == "evenkeel");
    ensure!(!peers.is_empty(), "there is no build of Evenkeel");
    let open = || Page::open(&workspace_root(), &peers, &options.peer);
    let page = options.write.then(open).transpose()?;

    // Timers decide the figures, so the lines are measured at the same time.
    let measured = thread::scope(|threads| {
        let peers = &peers;
        let start = |&line| threads.spawn(move || measure_line(line, peers, options));
        let runs: Vec<_> = options.lines.iter().map(start).collect();
        runs.into_iter().map(thread::ScopedJoinHandle::join).collect::<Vec<_>>()
    });

    let mut results = Table::new();
    for lines in measured {
        let lines = lines.map_err(|_| Error::msg("a run has panicked"))??;
        let heads = usize::from(!results.is_empty());
        results.extend(lines.into_iter().skip(heads));
    }
    println!("Medians of {} runs.\n{}", options.runs, table::text(&results));

    if let Some(page) = page {
        page.write_section(Section::Tunnels, &render("page/tunnels.md", &context! { results })?)?;
    }
    Ok(())
}

fn measure_line(line: Line, peers: &[Peer], options: &Options) -> Result<Table> {
    let mut columns = vec![Column::new(&peers[0], Transport::ListedTarget)];
    if installed("sshd").is_ok() {
        columns.push(Column::new(&peers[0], Transport::Ssh));
    }
    columns.extend(peers.iter().map(|peer| Column::new(peer, Transport::Agent)));
    columns.push(Column::new(&peers[0], Transport::AgentWithoutPing));

    for seed in 0..options.runs {
        for column in &mut columns {
            let figures = column.measure(line, seed, options.outage)?;
            column.runs.push(figures);
        }
    }

    let mut rows = Vec::new();
    for (index, figure) in FIGURES.iter().enumerate().take(columns[0].runs[0].len()) {
        let mut cells = vec![("line", super::name(&line)), ("figure", (*figure).to_owned())];
        cells.extend(columns.iter().map(|column| column.cell(index)));
        rows.push(cells);
    }
    Ok(table::with_heads(rows))
}

/// How the balancer reaches the server.
#[derive(Clone, Copy, PartialEq)]
enum Transport {
    ListedTarget,
    Ssh,
    Agent,
    /// With `retry.ping_sole_agent = false`.
    AgentWithoutPing,
}

/// The results of one build with one transport.
struct Column<'c> {
    peer: &'c Peer,
    transport: Transport,
    /// The [`FIGURES`] of each run.
    runs: Vec<Vec<f64>>,
}

impl<'c> Column<'c> {
    fn new(peer: &'c Peer, transport: Transport) -> Self {
        Self { peer, transport, runs: Vec::new() }
    }

    fn cell(&self, index: usize) -> (&str, String) {
        let head = match self.transport {
            Transport::ListedTarget => "listed target",
            Transport::Ssh => "ssh -R",
            Transport::Agent if self.peer.name == "evenkeel" => "agent",
            Transport::Agent => &self.peer.name,
            Transport::AgentWithoutPing => "without ping",
        };

        // ssh does not forward UDP.
        if self.transport == Transport::Ssh && DATAGRAM_FIGURES.contains(&FIGURES[index]) {
            return (head, "–".to_owned());
        }

        let figures: Vec<_> = self.runs.iter().map(|run| run[index]).collect();
        (head, format!("{:.1}", median(figures)))
    }

    fn measure(&self, kind: Line, seed: u64, has_outage: bool) -> Result<Vec<f64>> {
        let plan = kind.plan(seed);
        let line = EmulatedLine::new(plan).map_err(Error::msg)?;
        line.set_congestion_control("cubic").map_err(Error::msg)?;
        line.raise_priority().map_err(Error::msg)?;

        let dir = TempDir::new();
        let origin = line.near.enter(|| Origin::start(String::new()));
        let game = line.near.enter(|| UdpSocket::bind(SERVER))?;
        let is_ssh = self.transport == Transport::Ssh;
        let _ssh = if is_ssh { Some(SshTunnel::open(&line, &dir, SERVER)?) } else { None };

        let values = context! {
            dir => dir.expand("{dir}"),
            balancer => EmulatedLine::FAR.to_string(),
            server => EmulatedLine::NEAR.to_string(),
            origin => origin.server.to_string(),
            target => if is_ssh { ssh::FORWARDED } else { SERVER }.to_string(),
            agent => matches!(self.transport, Transport::Agent | Transport::AgentWithoutPing),
            skips_ping => self.transport == Transport::AgentWithoutPing,
        };
        let start = |name: &str, address: SocketAddr| {
            let config = render(&format!("lines/tunnel-{name}.conf"), &values)?;
            let mut command = Command::new(&self.peer.program);
            command.args(["run", "--config"]).arg(dir.write(name, &config));
            Ok::<_, Error>(ExternalProcess::spawn(command, &ReadyCheck::Accepts(address.into())))
        };
        let _balancer = line.far.enter(|| start("balancer", BALANCER))?;
        let _server = line.near.enter(|| start("server", SERVER))?;
        // Enough for every tunnel, even if its SYN is lost.
        sleep(Duration::from_secs(2));

        line.far.enter(|| {
            let post = quiet_post()?;
            // The first page opens the connections to a listed target.
            download(30, 20_000);
            let page = download(30, 20_000);
            let bytes = kind.bulk_bytes().max(4_000_000);
            let mbit = bytes as f64 * 8e-6 / download(8, bytes / 8);

            let mut figures = vec![post * 1e3, page * 1e3, mbit];
            if is_ssh {
                figures.extend(DATAGRAM_FIGURES.map(|_| f64::NAN));
            } else {
                figures.push(late_percent(&round_trips(&game)?, &plan));
                let added = round_trip_beside_download(&game)? - plan.round_trip.as_secs_f64();
                figures.push(added * 1e3);
            }
            if has_outage {
                figures.push(if survives_outage(&line)? { 100.0 } else { 0.0 });
            }
            Ok(figures)
        })
    }
}

/// The median seconds of a small POST after a pause.
fn quiet_post() -> Result<f64> {
    let mut client = Client::connect(BALANCER).with_timeout(TIMEOUT);
    let mut times = Vec::new();
    for _ in 0..5 {
        sleep(Duration::from_millis(300));
        let begun = Instant::now();
        client.send("POST /1/form HTTP/1.1\r\nhost: a\r\ncontent-length: 1\r\n\r\nx");
        ensure!(client.response("POST").status == 200, "a POST has failed");
        times.push(begun.elapsed().as_secs_f64());
    }
    Ok(median(times))
}

/// The seconds until all these concurrent downloads are complete.
fn download(count: usize, bytes: usize) -> f64 {
    let begun = Instant::now();
    thread::scope(|threads| {
        for _ in 0..count {
            threads.spawn(|| {
                let mut client = Client::connect(BALANCER).with_timeout(TIMEOUT);
                assert_eq!(client.get(&format!("/{bytes}/file")).body.len(), bytes);
            });
        }
    });
    begun.elapsed().as_secs_f64()
}

/// The percentage of a game's datagrams that got no reply in time.
fn late_percent(round_trips: &[Duration], plan: &LinePlan) -> f64 {
    let limit = plan.round_trip + MAX_DATAGRAM_DELAY;
    let in_time = round_trips.iter().filter(|time| **time <= limit).count();
    100.0 * (1.0 - in_time as f64 / f64::from(DATAGRAMS))
}

/// The median seconds of a game's round trips while one download runs.
fn round_trip_beside_download(server: &UdpSocket) -> Result<f64> {
    let bytes = AtomicU64::new(0);
    let is_done = AtomicBool::new(false);
    let times = thread::scope(|threads| {
        let download = threads.spawn(|| endless_download(BALANCER, &bytes, &is_done));
        sleep(Duration::from_secs(2));
        let times = round_trips(server);

        is_done.store(true, Relaxed);
        download.join().map_err(|_| Error::msg("the download has panicked"))??;
        times
    })?;

    ensure!(!times.is_empty(), "no datagram was answered");
    Ok(median(times.iter().map(Duration::as_secs_f64)))
}

/// The round trips of a game's datagrams that got a reply. Each carries its time of sending.
fn round_trips(server: &UdpSocket) -> Result<Vec<Duration>> {
    let client = UdpSocket::bind((EmulatedLine::FAR, 0))?;
    client.connect(BALANCER)?;
    for socket in [&client, server] {
        socket.set_read_timeout(Some(Duration::from_secs(2)))?;
    }

    let begun = Instant::now();
    let mut times = Vec::new();
    thread::scope(|threads| {
        threads.spawn(|| {
            let mut state = [0; 1000];
            while let Ok((_, from)) = server.recv_from(&mut state) {
                let _ = server.send_to(&state, from);
            }
        });
        threads.spawn(|| {
            for _ in 0..DATAGRAMS {
                let _ = client.send(&begun.elapsed().as_nanos().to_be_bytes());
                sleep(DATAGRAM_INTERVAL);
            }
        });

        let mut sent_ns = [0; 16];
        while client.recv(&mut sent_ns).is_ok() {
            times.push(begun.elapsed() - Duration::from_nanos_u128(u128::from_be_bytes(sent_ns)));
        }
    });
    Ok(times)
}

fn survives_outage(line: &EmulatedLine) -> Result<bool> {
    let mut client = Client::connect(TCP_RELAY).with_timeout(TIMEOUT);
    client.get("/1/before");

    // Without its address, the balancer's machine drops what arrives, and can send nothing.
    let address = format!("{}/24", EmulatedLine::FAR);
    line.far.ip(&["address", "del", &address, "dev", "far"]).map_err(Error::msg)?;
    sleep(OUTAGE);
    line.far.ip(&["address", "add", &address, "dev", "far"]).map_err(Error::msg)?;

    client.send("GET /1/after HTTP/1.1\r\nhost: a\r\n\r\n");
    Ok(client.try_response("GET").is_ok())
}
