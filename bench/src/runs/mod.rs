//! How one run of one peer is made: one file per kind of run.

mod bulk;
pub(crate) mod closed_loop;
mod datagrams;
mod idle;
mod latency;
mod mixed;
mod packets;
mod paired;
mod reload;
mod start;
mod tunnel;
mod viewers;

use anyhow::Result;

use crate::rows::Run;
use crate::stand::Stand;
use crate::usage::Sample;

/// One run, from starting the peer to stopping it.
pub(crate) fn measure(run: Run, stand: &Stand<'_>) -> Result<Sample> {
    match run {
        Run::ClosedLoop => closed_loop::measure(stand, false),
        Run::Workers => closed_loop::measure(stand, true),
        Run::Latency => latency::measure(stand),
        Run::Idle => idle::measure(stand),
        Run::Start => start::measure(stand),
        Run::Packets => packets::measure(stand),
        Run::Reload => reload::measure(stand),
        Run::Bulk => bulk::measure(stand),
        Run::Datagrams => datagrams::measure(stand),
        Run::Paced => datagrams::paced(stand),
        Run::Flows => datagrams::flows(stand),
        Run::Viewers => viewers::measure(stand),
        Run::Agents => tunnel::idle(stand),
        Run::Paired => paired::measure(stand),
        Run::Mixed => mixed::measure(stand),
    }
}
