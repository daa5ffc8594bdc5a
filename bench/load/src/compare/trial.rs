//! One program in one situation. Every trial has the same phases: a load, single clients and, if
//! there are probes, an outage. With a fault of the network, that is the only phase.

mod faults;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use evenkeel_testkit::{ReservedPort, reserve_port};
use minijinja::context;
use minijinja::value::Serde;
use tokio::sync::OwnedSemaphorePermit;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::certificates::{Certificates, site_name};
use super::client::{Client, Exchange, Then};
use super::judge::{Measure, Observation};
use super::network::{Fault, Network};
use super::situation::{Feature, Situation};
use super::target::{BAD_TARGET, Counters, Target};
use super::wire::HEALTH_PATH;
use crate::environment::{BenchEnv, Process};
use crate::peers::Peer;
use crate::template::render;

const CLIENTS: u64 = 16;
const REQUESTS_PER_CLIENT: u64 = 8;
const REQUESTS: u64 = CLIENTS * REQUESTS_PER_CLIENT;
/// The limit of each target. Three targets admit fewer requests than there are clients.
const MAX_CONNECTIONS: u64 = 4;
const MAX_LATENCY_SAMPLES: usize = 8;
/// A response within this time had no pause, so further samples would show nothing.
const PROMPT_RESPONSE: Duration = Duration::from_millis(8);

const PROBE_INTERVAL: Duration = Duration::from_secs(1);
/// After this time, each target should have passed a probe. The first probe has special rules.
const SETTLE_TIME: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(150);
/// A target is out of rotation if this many new clients in a row do not reach it.
const MISSES_UNTIL_DOWN: u32 = 7;
/// The longest time for each phase. A change that is never noticed is recorded with this time.
const PHASE_TIMEOUT: Duration = Duration::from_secs(10);

/// Numbers the files of the trials. Ports cannot do that, because they repeat in each namespace.
static LAUNCHES: AtomicU32 = AtomicU32::new(0);

/// Starts the targets and the program, and measures. Holds `cpu_permit` until only waiting remains.
///
/// # Errors
/// If the program does not serve, or exits.
pub(super) async fn observe(
    bench_env: &BenchEnv,
    certificates: &Arc<Certificates>,
    peer: &Peer,
    situation: &Situation,
    network: Option<&Network>,
    cpu_permit: Arc<OwnedSemaphorePermit>,
) -> Result<Observation> {
    let mut trial = Trial {
        situation,
        certificates,
        listeners: (0..situation.pools()).map(|_| reserve_port()).collect(),
        targets: Vec::new(),
        clients: 0,
        observation: Observation::new(),
    };
    for index in 0..situation.targets() {
        let target = Target::start(index, situation.clone(), Arc::clone(certificates)).await?;
        trial.targets.push(target);
    }

    let fault = Fault::of(situation).zip(network);
    if let Some((Fault::ForgetfulNat, network)) = fault {
        network.add_nat(&trial.faulty_ports())?;
    }

    let process = trial.launch(bench_env, peer)?;
    trial.wait_until_serving(&process).await?;

    if let Some((fault, network)) = fault {
        drop(cpu_permit);
        trial.measure_fault(fault, network).await?;
    } else {
        trial.measure_phases(cpu_permit).await?;
    }

    ensure!(process.exited().is_none(), "it has exited: {}", process.printed());
    Ok(trial.observation)
}

struct Trial<'t> {
    situation: &'t Situation,
    certificates: &'t Certificates,
    /// One for each pool.
    listeners: Vec<ReservedPort>,
    targets: Vec<Target>,
    clients: u32,
    observation: Observation,
}

impl Trial<'_> {
    fn launch(&self, bench_env: &BenchEnv, peer: &Peer) -> Result<Process> {
        let targets = self.targets.iter().map(|Target { port, health_port, .. }| {
            context! { port => port.addr().port(), health_port => health_port.addr().port() }
        });
        let pools = self.listeners.iter().enumerate().map(|(pool, listener)| {
            context! { listen => listener.to_string(), site => site_name(pool) }
        });
        let name = format!("{}-{}", peer.kind, LAUNCHES.fetch_add(1, Relaxed));
        let values = context! {
            dir => bench_env.dir(),
            name => name.clone(),
            features => minijinja::Value::from(Serde(self.situation)),
            targets => targets.collect::<Vec<_>>(),
            pools => pools.collect::<Vec<_>>(),
            has_probes => self.situation.has_probes(),
            has_health_port => self.situation.has_health_port(),
            health_path => HEALTH_PATH,
            interval => format!("{}ms", PROBE_INTERVAL.as_millis()),
            max_connections => MAX_CONNECTIONS,
        };

        let is_haproxy = peer.kind == "haproxy";
        let extension = if is_haproxy { "conf" } else { "toml" };
        let text = render(&format!("compare/{}.{extension}", peer.kind), &values)?;
        let path = bench_env.write(&format!("{name}.{extension}"), &text)?;

        let arguments = if is_haproxy { ["-db", "-f", &path] } else { ["run", "-c", &path] };
        bench_env.start(&peer.name, &bench_env.cores.proxy, &peer.program, arguments)
    }

    /// A client that the proxy has not seen, so that no affinity binds it.
    fn new_client(&mut self, pool: usize) -> Client {
        self.clients += 1;
        let tls = self.certificates.client.clone();
        Client::new(self.situation.clone(), tls, self.clients, self.listeners[pool].addr())
    }

    /// The target that serves a new client of this pool, if any does.
    async fn next_target(&mut self, pool: usize) -> Option<usize> {
        self.new_client(pool).request(Then::KeepAlive).await.ok()?.target
    }

    fn record(&mut self, measure: Measure, value: u64) {
        self.observation.insert(measure, value);
    }

    fn record_time(&mut self, measure: Measure, time: Duration) {
        self.record(measure, time.as_millis() as u64);
    }

    fn sum(&self, count: impl Fn(&Counters) -> u64) -> u64 {
        self.targets.iter().map(|target| count(&target.counters())).sum()
    }

    async fn wait_until_serving(&mut self, process: &Process) -> Result<()> {
        let begun = Instant::now();
        while let Err(error) = self.new_client(0).request(Then::KeepAlive).await {
            let may_start = process.exited().is_none() && begun.elapsed() < PHASE_TIMEOUT;
            ensure!(may_start, "it does not serve ({error}): {}", process.printed());
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    async fn measure_phases(&mut self, cpu_permit: Arc<OwnedSemaphorePermit>) -> Result<()> {
        let started = Instant::now();
        self.measure_load().await;
        self.measure_latency().await;
        drop(cpu_permit);

        if self.situation.has_probes() {
            sleep(SETTLE_TIME.saturating_sub(started.elapsed())).await;
            self.measure_outage().await?;
        }
        Ok(())
    }

    /// Records minima: a built-in pause shows in every sample, but a busy machine does not.
    async fn measure_latency(&mut self) {
        let begun = Instant::now();
        let mut first_byte = PHASE_TIMEOUT;
        let mut first_response = PHASE_TIMEOUT;
        let mut next_response = PHASE_TIMEOUT;

        for _ in 0..MAX_LATENCY_SAMPLES {
            if first_response.max(next_response) < PROMPT_RESPONSE
                || begun.elapsed() > PHASE_TIMEOUT
            {
                break;
            }

            let mut client = self.new_client(0);
            let Ok(first) = client.request(Then::KeepAlive).await else { continue };
            first_byte = first_byte.min(first.first_byte);
            first_response = first_response.min(first.total);

            if let Ok(next) = client.request(Then::Close).await {
                next_response = next_response.min(next.total);
            }
        }

        self.record_time(Measure::FirstByteMs, first_byte);
        self.record_time(Measure::FirstResponseMs, first_response);
        self.record_time(Measure::NextResponseMs, next_response);
    }

    async fn measure_load(&mut self) {
        for target in &self.targets {
            *target.counters() = Counters::default();
        }

        // On TCP and UDP listeners, affinity shows only when a client connects again.
        let connections = if self.situation.has_affinity() { 2 } else { 1 };
        let clients: JoinSet<_> =
            (0..CLIENTS).map(|_| send_load(self.new_client(0), connections)).collect();
        let by_client = clients.join_all().await;

        if self.situation.has_affinity() {
            let moved = by_client.iter().filter(|exchanges| has_moved(exchanges)).count();
            self.record(Measure::MovedClients, moved as u64);
        }

        let exchanges: Vec<Exchange> = by_client.into_iter().flatten().collect();
        self.record_responses(&exchanges);
        self.record_lost_messages(&exchanges).await;
        self.record_targets();
    }

    fn record_responses(&mut self, exchanges: &[Exchange]) {
        let [wrong, first, second] = [None, Some(0), Some(1)]
            .map(|target| exchanges.iter().filter(|one| one.target == target).count() as u64);

        self.record(Measure::FailedRequests, REQUESTS - exchanges.len() as u64);
        self.record(Measure::WrongResponses, wrong);
        self.record(Measure::ImbalancePercent, percent(first.abs_diff(second), first + second));
    }

    async fn record_lost_messages(&mut self, exchanges: &[Exchange]) {
        let sent = exchanges.iter().filter(|exchange| exchange.sent_last_message).count() as u64;
        let begun = Instant::now();
        while self.sum(|seen| seen.last_messages) < sent && begun.elapsed() < SETTLE_TIME {
            sleep(POLL_INTERVAL).await;
        }

        let arrived = self.sum(|seen| seen.last_messages);
        self.record(Measure::LostMessages, sent.saturating_sub(arrived));
    }

    fn record_targets(&mut self) {
        self.record(Measure::TargetConnections, self.sum(|seen| seen.connections.len() as u64));

        if self.situation.has(Feature::Limit) {
            let excess = self.sum(|seen| seen.peak_requests.saturating_sub(MAX_CONNECTIONS));
            self.record(Measure::RequestsOverLimit, excess);
        }
        if let Some(target) = self.targets.get(BAD_TARGET) {
            let requests = target.counters().requests;
            self.record(Measure::BadTargetPercent, percent(requests, REQUESTS));
        }
    }

    /// Breaks the first pool's site on the first target, and repairs it.
    async fn measure_outage(&mut self) -> Result<()> {
        let begun = Instant::now();
        *self.targets[0].counters() = Counters::default();

        self.targets[0].set_broken(true).await?;
        let until_down = timeout(PHASE_TIMEOUT, self.wait_until_down()).await;
        self.record_time(Measure::NoticeFailureMs, *until_down.as_ref().unwrap_or(&PHASE_TIMEOUT));

        if self.situation.has(Feature::TcpProbe) {
            // The whole server is down. Retries hide that at once, but the probes must see it too.
            sleep(SETTLE_TIME).await;
        }

        if until_down.is_ok() {
            self.targets[0].set_broken(false).await?;
            let until_up = timeout(PHASE_TIMEOUT, self.wait_until_up()).await;
            self.record_time(Measure::NoticeRecoveryMs, until_up.unwrap_or(PHASE_TIMEOUT));
        }

        self.record_probes(begun.elapsed());
        Ok(())
    }

    fn record_probes(&mut self, elapsed: Duration) {
        let seen = std::mem::take(&mut *self.targets[0].counters());
        let pools = self.listeners.len() as u64;
        let intervals = elapsed.div_duration_f64(PROBE_INTERVAL).ceil() as u64;
        self.record(Measure::ProbesPercent, percent(seen.probes, intervals * pools));

        // TCP probes name no site.
        if !self.situation.has(Feature::TcpProbe) {
            let unprobed = pools.saturating_sub(seen.probed_sites.len() as u64);
            self.record(Measure::UnprobedSitesPercent, percent(unprobed, pools));
        }
    }

    /// Returns how long the first target still affected clients.
    async fn wait_until_down(&mut self) -> Duration {
        let begun = Instant::now();
        let mut affected_for = Duration::ZERO;
        let mut misses = 0;

        while misses < MISSES_UNTIL_DOWN {
            let is_affected = match self.next_target(0).await {
                Some(target) => target == 0,
                // A failing third target causes errors with or without the outage.
                None => !self.situation.has_failing_target(),
            };
            misses += 1;
            if is_affected {
                affected_for = begun.elapsed();
                misses = 0;
            }

            self.try_other_pool().await;
            sleep(POLL_INTERVAL).await;
        }
        affected_for
    }

    async fn wait_until_up(&mut self) -> Duration {
        let begun = Instant::now();
        while self.next_target(0).await != Some(0) {
            sleep(POLL_INTERVAL).await;
        }
        begun.elapsed()
    }

    /// Sends a request to one of the pools that the outage must not affect, if there are any.
    async fn try_other_pool(&mut self) {
        let others = self.listeners.len() - 1;
        if others == 0 || self.situation.has(Feature::TcpProbe) {
            return;
        }

        let pool = 1 + self.clients as usize % others;
        let has_failed = self.next_target(pool).await.is_none();
        *self.observation.entry(Measure::OtherPoolFailures).or_default() += u64::from(has_failed);
    }
}

/// Sends one client's share of the load, and returns the exchanges that succeeded in time.
async fn send_load(mut client: Client, connections: u64) -> Vec<Exchange> {
    let begun = Instant::now();
    let mut exchanges = Vec::new();
    for number in 1..=REQUESTS_PER_CLIENT {
        let is_last = number.is_multiple_of(REQUESTS_PER_CLIENT / connections);
        exchanges.extend(client.request(if is_last { Then::Close } else { Then::KeepAlive }).await);
        if begun.elapsed() > PHASE_TIMEOUT {
            break;
        }
    }
    exchanges
}

fn has_moved(exchanges: &[Exchange]) -> bool {
    let targets: BTreeSet<usize> = exchanges.iter().filter_map(|one| one.target).collect();
    targets.len() > 1
}

fn percent(part: u64, whole: u64) -> u64 {
    part * 100 / whole.max(1)
}
