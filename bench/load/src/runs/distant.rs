//! One download over a distant line: through a tunnel, and over a direct TCP connection.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};

use anyhow::{Error, Result, ensure};
use evenkeel_testkit::{
    Addr, EmulatedLine, Launcher, LinePlan, Netns, ScriptedServer, ServerConnection, TempDir,
    WAIT_TIMEOUT, wait_until,
};

use crate::run_setup::RunSetup;
use crate::stats::usage::Sample;

const MBIT_PER_SECOND: u32 = 100;
/// The shortest warm-up, in round trips: TCP's slow start must be over.
const MIN_WARMUP_ROUND_TRIPS: u32 = 20;
/// What every paused download has received at least: the initial window.
const PAUSED_BYTES: u64 = 256 * 1024;

pub(super) fn measure(setup: &RunSetup<'_>) -> Result<Sample> {
    let round_trip = Duration::from_millis(setup.work.round_trip_ms);
    let plan = LinePlan::new(MBIT_PER_SECOND, round_trip);
    let line = EmulatedLine::new(plan).map_err(Error::msg)?;
    let near = EmulatedLine::NEAR;
    let far = EmulatedLine::FAR;
    let direct = SocketAddr::from((far, 8000));
    let tunnelled = SocketAddr::from((near, 8000));
    let dir = TempDir::new();
    let _direct_server = line.far.enter(|| ScriptedServer::start_on(&direct.into(), send));
    // A Unix socket buffers little, so paused downloads take little memory.
    let server = ScriptedServer::start_on(&Addr::Unix(dir.path().join("server.sock")), send);

    let start = |netns: &Netns, config: String| {
        let launcher = Launcher::new(&setup.peer.program, format!("workers.count = 1\n{config}"));
        launcher
            .env("KEY", "the key of a cluster with only one node")
            .wrap(&netns.wrap())
            .try_start()
    };
    let cluster = if setup.work.cluster {
        format!("[cluster]\nbind = '{near}:7001'\nkey.env = 'KEY'\noverload = '100%'")
    } else {
        String::new()
    };
    let balancer = format!(
        "[listener.files]\nbind = '{tunnelled}'\nprotocol = 'tcp'\npool = 'files'\n\
         [listener.agents]\nbind = '{near}:7000'\nprotocol = 'tunnel'\nallow = ['{far}']\n\
         [pool.files]\ndiscover.agents = 'files'\n{cluster}"
    );
    let balancer = start(&line.near, balancer).map_err(Error::msg)?;
    let agent = format!(
        "[listener.files]\nprotocol = 'tcp'\npool = 'files'\n\
         agent = {{ connect = 'http://{near}:7000', connections = 1 }}\n\
         [pool.files]\ntargets = ['{server}']"
    );
    let _agent = start(&line.far, agent).map_err(Error::msg)?;
    wait_until("the agent", WAIT_TIMEOUT, || !balancer.admin.targets("files").is_empty());

    let connect = |address| line.near.enter(|| TcpStream::connect(address));
    let paused = (0..setup.work.paused).map(|_| connect(tunnelled));
    let paused = paused.collect::<Result<Vec<_>, _>>()?;
    line.wait_until_quiet(paused.len() as u64 * PAUSED_BYTES);
    let warmup = Duration::from_secs(setup.warmup.into()).max(MIN_WARMUP_ROUND_TRIPS * round_trip);
    let download = |address: SocketAddr| -> Result<f64> {
        let mut stream = connect(address)?;
        stream.set_read_timeout(Some(WAIT_TIMEOUT))?;
        receive(&mut stream, warmup)?;
        receive(&mut stream, Duration::from_secs(setup.seconds.into()))
    };
    let direct_rate = download(direct)?;
    line.wait_until_quiet(0);
    let tunnel_rate = download(tunnelled)?;
    let figures = vec![
        ("time × direct", 2, direct_rate / tunnel_rate),
        ("rate × direct", 2, tunnel_rate / direct_rate),
        ("Mbit/s", 1, tunnel_rate),
        ("direct Mbit/s", 1, direct_rate),
        ("peak MiB", 1, balancer.peak_rss_bytes() as f64 / 1024.0 / 1024.0),
    ];
    Ok(Sample { figures, busy: None, errors: 0 })
}

fn send(mut call: ServerConnection) {
    call.stream.set_write_timeout(None);
    while call.stream.write_all(&[0; 64 * 1024]).is_ok() {}
}

/// Reads for this long, and returns the rate in Mbit/s.
fn receive(stream: &mut TcpStream, time: Duration) -> Result<f64> {
    let begun = Instant::now();
    let mut space = vec![0; 256 * 1024];
    let mut bytes = 0;
    while begun.elapsed() < time {
        let count = stream.read(&mut space)?;
        ensure!(count > 0, "the download has ended");
        bytes += count;
    }
    Ok(bytes as f64 * 8.0 / 1e6 / begun.elapsed().as_secs_f64())
}
