//! What an idle client costs.

use std::thread::sleep;
use std::time::Duration;

use anyhow::{Result, ensure};
use evenkeel_testkit::TlsClient;

use crate::check_client::CheckClient;
use crate::h3_client::{H3Client, block_on, endpoint};
use crate::rows::Workload;
use crate::run_setup::{Proxy, RunSetup};
use crate::stats::usage::{ProcessGroupUsage, Sample};

/// The connection limit of the proxy that serves as the baseline, without clients.
const BASELINE_MAX_CONNECTIONS: usize = 256;
/// From the last request to the reading of the memory, so that buffers with a delayed release are
/// gone.
const SETTLE_TIME: Duration = Duration::from_secs(2);

pub(super) fn measure(setup: &RunSetup<'_>) -> Result<Sample> {
    let few = Workload { max_connections: BASELINE_MAX_CONNECTIONS, ..setup.work.clone() };
    let (bare, _) = resident(&RunSetup { work: &few, ..*setup }, 0)?;
    let clients = setup.work.connections;
    let (full, errors) = resident(setup, clients)?;
    let stats = vec![
        // Without code, of which a process has more or fewer pages by chance.
        ("KiB/connection", 2, (full.own_mib - bare.own_mib).max(0.0) * 1024.0 / f64::from(clients)),
        ("resident MiB", 1, full.rss_mib),
        ("without code, MiB", 1, full.own_mib),
        ("with few, MiB", 1, bare.rss_mib),
        ("peak MiB", 1, full.peak_mib),
    ];
    Ok(Sample { figures: stats, busy: None, errors })
}

/// The memory of a proxy with this many connected clients, each of which has sent one request; and
/// how many of them are not served again.
fn resident(setup: &RunSetup<'_>, clients: u32) -> Result<(ProcessGroupUsage, u64)> {
    let proxy = setup.start()?;
    let tls = setup.bench_env.tls_client(setup.work);
    if let Some(tls) = tls.as_ref().filter(|_| setup.work.uses_http3()) {
        return block_on(resident_with_http3(&proxy, tls, clients));
    }
    let mut held = Vec::new();
    for number in 0..clients {
        let mut client = CheckClient::new(proxy.address, tls.as_ref(), setup.work.http2)?;
        let (status, _) = client.request()?;
        ensure!(status == 200, "connection {number}: {status}");
        held.push(client);
    }
    sleep(SETTLE_TIME);
    let group = ProcessGroupUsage::of(proxy.process.pid())?;
    let lost = held.iter_mut().filter_map(|client| client.request().err());
    Ok((group, lost.count() as u64))
}

async fn resident_with_http3(
    proxy: &Proxy,
    tls: &TlsClient,
    clients: u32,
) -> Result<(ProcessGroupUsage, u64)> {
    let endpoint = endpoint(tls)?;
    let mut held = Vec::new();
    for number in 0..clients {
        let client = H3Client::connect(&endpoint, proxy.address).await?;
        let (status, _) = client.request().await?;
        ensure!(status == 200, "connection {number}: {status}");
        held.push(client);
    }
    tokio::time::sleep(SETTLE_TIME).await;
    let group = ProcessGroupUsage::of(proxy.process.pid())?;
    let mut lost = 0;
    for client in &held {
        lost += u64::from(client.request().await.is_err());
    }
    Ok((group, lost))
}
