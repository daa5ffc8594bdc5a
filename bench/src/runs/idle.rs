//! What an idle client costs.

use std::thread::sleep;
use std::time::Duration;

use anyhow::{Result, ensure};

use crate::rows::Work;
use crate::stand::Stand;
use crate::usage::{Group, Sample};
use crate::visitor::Visitor;

/// The connection limit of the proxy that serves as the baseline, without clients.
const FEW: usize = 256;
/// From the last request to the reading of the memory, so that buffers with a delayed release are gone.
const SETTLE: Duration = Duration::from_secs(2);

pub(super) fn measure(stand: &Stand<'_>) -> Result<Sample> {
    let few = Work { most_connections: FEW, ..stand.work.clone() };
    let (bare, _) = resident(&Stand { work: &few, ..*stand }, 0)?;
    let clients = stand.work.connections;
    let (full, errors) = resident(stand, clients)?;
    let figures = vec![
        // Without code, of which a process has more or fewer pages by chance.
        ("KiB/connection", 2, (full.own_mib - bare.own_mib).max(0.0) * 1024.0 / f64::from(clients)),
        ("resident MiB", 1, full.rss_mib),
        ("without code, MiB", 1, full.own_mib),
        ("with few, MiB", 1, bare.rss_mib),
        ("peak MiB", 1, full.peak_mib),
    ];
    Ok(Sample { figures, busy: None, errors })
}

/// What a proxy takes that so many clients are connected to, each of which has asked once; and how many of them are not
/// served again.
fn resident(stand: &Stand<'_>, clients: u32) -> Result<(Group, u64)> {
    let proxy = stand.start()?;
    let tls = stand.ground.tls_client(stand.work);
    let mut held = Vec::new();
    for number in 0..clients {
        let mut client = Visitor::new(proxy.address, tls.as_ref(), stand.work.http2)?;
        let (status, _) = client.ask()?;
        ensure!(status == 200, "connection {number}: {status}");
        held.push(client);
    }
    sleep(SETTLE);
    let group = Group::of(proxy.process.pid())?;
    let lost = held.iter_mut().filter_map(|client| client.ask().err());
    Ok((group, lost.count() as u64))
}
