//! Collects what a server reports about itself during a probe: `agent_check` and `drain_status`.

use std::io::ErrorKind;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use evenkeel_health::ServerReport;
use evenkeel_net::connect;
use evenkeel_net::task::spawn_in;
use evenkeel_types::{Destination, Reason};
use tokio::io::{AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::time::timeout;
use tracing::warn;

use crate::error::ProbeError;
use crate::spec::TargetProbeSpec;

const MAX_LINE_BYTES: u64 = 1024;
/// An agent has at least as long as with HAProxy's defaults. Many measure their load for a second.
const MIN_AGENT_TIMEOUT: Duration = Duration::from_secs(2);

/// Asks the server's agent, if there is one. As in HAProxy, a failure changes nothing, because the
/// server itself may well work.
///
/// A probe on demand gets the line. For a scheduled probe, a task records the line whenever it
/// arrives, so that a slow agent does not delay the probes.
pub(crate) async fn ask_agent(spec: &TargetProbeSpec) -> Option<String> {
    spec.health.agent_check.as_ref()?;
    let max_time = spec.health.connect_timeout().max(MIN_AGENT_TIMEOUT);
    if spec.transcript.is_some() {
        return valid_line(spec, max_time).await;
    }

    let mut running = spec.agent_task.lock().await;
    running.try_join_next();
    if running.is_empty() {
        // The task must not own itself, since it ends when the target's checks are dropped.
        let detached = TargetProbeSpec { agent_task: Arc::default(), ..spec.clone() };
        spawn_in(&mut running, record_line(detached, max_time.max(spec.health.interval)));

        // A silent agent must not look like a probe that has timed out.
        let _ = timeout(spec.health.connect_timeout() / 2, running.join_next()).await;
    }
    None
}

async fn record_line(spec: TargetProbeSpec, max_time: Duration) {
    let Some(line) = valid_line(&spec, max_time).await else { return };

    for live in spec.lives() {
        let mut report = live.report();
        report.update(&line);
        live.set_report(report);
    }
}

async fn valid_line(spec: &TargetProbeSpec, max_time: Duration) -> Option<String> {
    let check = spec.health.agent_check.as_ref()?;
    let destination = spec.destinations.first()?.destination.for_probe(Some(check.port), max_time);

    let reading = read_line(&destination, check.send.as_deref().unwrap_or_default());
    let line = timeout(max_time, reading).await.ok().flatten();
    let line = line.filter(|line| ServerReport::default().update(line));

    let had_failed = spec.report_flags.has_agent_failed.swap(line.is_none(), Relaxed);
    if line.is_none() && !had_failed {
        let address = destination.addresses().first().map(ToString::to_string);
        warn!(pool = %spec.pool, address, "the agent check gets no valid response; the last report stays in effect");
    }
    line
}

async fn read_line(destination: &Destination, request: &str) -> Option<String> {
    // Unix sockets and tunnels have no other ports.
    if destination.addresses().is_empty() {
        return None;
    }

    let mut socket = connect(destination).await.ok()?;
    socket.write_all(request.as_bytes()).await.ok()?;

    let mut reader = BufReader::new(socket.take(MAX_LINE_BYTES));
    let mut line = Vec::new();
    loop {
        match reader.read_u8().await {
            Ok(b'\r' | b'\n') => break,
            Ok(byte) => line.push(byte),
            Err(error) if error.kind() == ErrorKind::UnexpectedEof => break,
            Err(_) => return None,
        }
    }
    Some(String::from_utf8_lossy(&line).trim().to_owned())
}

/// Records the server's report, and returns the result of the whole probe.
pub(crate) fn apply(
    spec: &TargetProbeSpec,
    agent_line: Option<&str>,
    checks: Result<(), ProbeError>,
) -> Result<(), ProbeError> {
    let previous = spec.live.report();
    let mut report =
        if spec.health.agent_check.is_some() { previous } else { ServerReport::default() };
    report.update(agent_line.unwrap_or_default());

    // A draining server that stops must not get new clients until it is found down.
    let stays_draining = previous.has_drain_status && checks.is_err();
    report.has_drain_status =
        spec.report_flags.has_drain_status.swap(false, Relaxed) || stays_draining;

    // A deployment must not switch to a server that takes no clients. Its checks may be others than
    // the pool's, so their report is not recorded.
    let is_on_demand = spec.transcript.is_some();
    if !is_on_demand {
        spec.lives().for_each(|live| live.set_report(report));
    }

    checks?;
    if report.is_out_of_service() || is_on_demand && !report.takes_new_clients() {
        return Err(ProbeError::Target {
            reason: Reason::ProbeNotReady,
            detail: report.describe(),
        });
    }
    Ok(())
}
