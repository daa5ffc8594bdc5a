//! HTTP/3 load, from one thread.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow};
use tokio::task::JoinSet;

use super::LoadReport;
use crate::h3_client::{H3Client, block_on, endpoint};
use crate::machine::pin;
use crate::run_setup::{Proxy, RunSetup};
use crate::stats::histogram::LatencyHistogram;

pub(super) fn load(setup: &RunSetup<'_>, proxy: &Proxy, seconds: u32) -> Result<LoadReport> {
    let (address, length) = (proxy.address, Duration::from_secs(seconds.into()));
    let run = || {
        pin(&setup.bench_env.cores.load)?;
        block_on(run_clients(setup, address, length))
    };
    let joined = std::thread::scope(|threads| threads.spawn(run).join());
    joined.map_err(|_| anyhow!("the load has panicked"))?
}

async fn run_clients(setup: &RunSetup<'_>, to: SocketAddr, length: Duration) -> Result<LoadReport> {
    let work = setup.work;
    let tls = setup.bench_env.tls_client(work).context("HTTP/3 needs `tls`")?;
    let mut clients = Vec::new();
    for _ in 0..work.connections {
        clients.push(Arc::new(H3Client::connect(&endpoint(&tls)?, to).await?));
    }
    let start = Instant::now();
    let mut streams: JoinSet<_> = clients
        .iter()
        .flat_map(|client| std::iter::repeat_n(client, work.streams as usize))
        .map(|client| repeat(Arc::clone(client), work.body, start + length))
        .collect();
    let (mut times, mut errors) = (LatencyHistogram::default(), 0);
    while let Some(stream) = streams.join_next().await {
        let (own_times, has_failed) = stream?;
        times.merge(&own_times);
        errors += u64::from(has_failed);
    }
    Ok(LoadReport::new(&times, start.elapsed(), work.body, errors))
}

/// Sends one request after the other. Returns their latencies, and whether the last one failed.
async fn repeat(client: Arc<H3Client>, body: usize, end: Instant) -> (LatencyHistogram, bool) {
    let mut times = LatencyHistogram::default();
    while Instant::now() < end {
        let sent = Instant::now();
        if client.request().await.ok() != Some((200, body)) {
            return (times, true);
        }
        times.record(sent.elapsed());
    }
    (times, false)
}
