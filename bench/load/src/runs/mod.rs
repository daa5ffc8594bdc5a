//! How one run of one peer is made: one file per kind of run.

mod add_site;
mod balancing;
mod bandwidth;
mod bulk;
pub(crate) mod closed_loop;
mod dashboards;
mod datagrams;
mod distant;
mod handshakes;
mod idle;
mod latency;
mod neighbours;
mod packets;
pub(crate) mod paired;
mod reload;
mod sites;
mod start;
mod streams;
mod tunnel;

use anyhow::Result;

use crate::rows::RunKind;
use crate::run_setup::RunSetup;
use crate::stats::usage::Sample;

/// One run, from starting the peer to stopping it.
pub(crate) fn measure(run: RunKind, setup: &RunSetup<'_>) -> Result<Sample> {
    match run {
        RunKind::ClosedLoop => closed_loop::measure(setup, false),
        RunKind::PairedLoop => paired::measure_loop(setup),
        RunKind::Workers => closed_loop::measure(setup, true),
        RunKind::Latency => latency::measure(setup),
        RunKind::Streams => streams::measure(setup),
        RunKind::Neighbours => neighbours::measure(setup),
        RunKind::Idle => idle::measure(setup),
        RunKind::Start => start::measure(setup),
        RunKind::Sites => sites::measure(setup),
        RunKind::Packets => packets::measure(setup),
        RunKind::Reload => reload::measure(setup),
        RunKind::AddSite => add_site::measure(setup),
        RunKind::Balancing => balancing::measure(setup),
        RunKind::Bandwidth => bandwidth::measure(setup),
        RunKind::Bulk => bulk::measure(setup),
        RunKind::Datagrams => datagrams::measure(setup),
        RunKind::Paced => datagrams::paced(setup),
        RunKind::Flows => datagrams::flows(setup),
        RunKind::Viewers => dashboards::measure(setup),
        RunKind::Agents => tunnel::idle(setup),
        RunKind::Distant => distant::measure(setup),
        RunKind::Paired => paired::measure(setup),
        RunKind::Mixed => handshakes::measure(setup),
    }
}
