//! The new process's side of an upgrade. See [`crate::upgrade::protocol`] for the message sequence.

use std::collections::{BTreeMap, HashSet};
use std::io;
use std::os::fd::OwnedFd;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Weak};
use std::time::Duration;

use evenkeel_net::FdChannel;
use evenkeel_peer_sync::affinity::SyncTables;
use evenkeel_state::InheritedRole;
use evenkeel_state::{Registry, SharingStage, uptime};
use evenkeel_telemetry::log::inherit;
use evenkeel_types::{ListenerName, RouterName};
use evenkeel_udp::HandoverSocket;
use evenkeel_worker::{ListenAddr, WorkerCommand, WorkerHandles};
use tokio::sync::mpsc;
use tokio::time::timeout;
use tracing::warn;

use crate::balancer::Balancer;
use crate::upgrade::control::client::OldProcesses;
use crate::upgrade::protocol::{
    ACCEPTED, CLIENTS, CONFIRM, END, FLOWS, GIVEN_UP, IDLE, MAPPING, Message, NOTE, OLD_PROCESS,
    PREPARED, READY, REJECTED, RELAY, RELAY_PART, ROUTER, SERVING, SUBPROTOCOLS, skipped_warning,
};
use crate::upgrade::relays::IncomingRelay;

/// Timeout for each wait on the old process once this one is serving. It usually takes
/// milliseconds.
const RECEIVE_TIMEOUT: Duration = Duration::from_secs(5);
/// How many of its messages are read ahead.
const MAX_PENDING_MESSAGES: usize = 64;

/// The process that this one replaces.
pub(crate) struct OldProcess {
    from: Arc<FdChannel>,
    messages: mpsc::Receiver<Message>,
    registry: Arc<Registry>,
    balancer: Weak<Balancer>,
    /// This one, and those before it.
    all: Arc<OldProcesses>,
    workers: WorkerHandles,
    /// Warnings that were already logged, since most messages are repeated.
    warnings: HashSet<String>,
    tables: SyncTables,
    records: Vec<String>,
    relay: IncomingRelay,
    /// `None`: a socket whose message could not be read.
    flows: Vec<Option<(usize, ListenAddr, HandoverSocket)>>,
    /// The state of its virtual routers.
    pub(crate) routers: BTreeMap<RouterName, InheritedRole>,
}

/// The outcome of waiting for the old process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Received {
    /// A message of a batch that has not ended.
    Message,
    /// The `END` of a batch. More batches may follow.
    End,
    /// The old process has exited.
    Closed,
}

impl OldProcess {
    /// Requests the old process's state of targets and clients, and applies it.
    pub(crate) async fn request_state(
        from: FdChannel,
        balancer: &Arc<Balancer>,
        workers: WorkerHandles,
    ) -> io::Result<Self> {
        let registry = Arc::clone(&balancer.registry);
        let from = Arc::new(from);
        let (sender, messages) = mpsc::channel(MAX_PENDING_MESSAGES);
        let reading = Arc::clone(&from);
        std::thread::Builder::new().name("take-over".into()).spawn(inherit(move || {
            while let Ok(Some((message, mut sockets))) = reading.receive()
                && sender.blocking_send((message, sockets.pop())).is_ok()
            {}
        }))?;
        from.send(format!("{PREPARED}\n{}", SUBPROTOCOLS.join("\n")), &[])?;
        let (warnings, tables, records, flows, routers) = Default::default();
        let mut old_process = Self {
            from,
            messages,
            registry,
            balancer: Arc::downgrade(balancer),
            all: Arc::clone(&balancer.old_processes),
            relay: IncomingRelay::default(),
            workers,
            warnings,
            tables,
            records,
            flows,
            routers,
        };
        old_process.receive_until_end().await;
        old_process.all.sync().await;
        balancer.tasks.spawn_finite("old processes", Arc::clone(&old_process.all).follow());
        Ok(old_process)
    }

    /// Lets the old process stop, and hands its flows to the workers.
    pub(crate) async fn take_over(&mut self) {
        // If it has ended already, nothing is left to do.
        let _ = self.from.send(READY, &[]);
        if timeout(RECEIVE_TIMEOUT, self.receive_until_end()).await.is_err() {
            warn!(
                "upgrade: the old process did not send all its state in time; missing UDP flows are balanced again"
            );
        }
        // The flows need the permits that they had there.
        self.all.set_stage(Some(SharingStage::Moving)).await;
        for (worker, at, moved) in std::mem::take(&mut self.flows).into_iter().flatten() {
            self.workers.send(worker, WorkerCommand::ResumeFlows(at, moved)).await;
        }
    }

    /// Receives connections until the old process has made the upgrade final.
    pub(crate) async fn complete(&mut self) {
        while let Ok(Received::Message) = timeout(RECEIVE_TIMEOUT, self.receive_next()).await {}
        self.all.set_stage(Some(SharingStage::Serving)).await;
    }

    /// Receives the old process's connections and updates until it exits.
    pub(crate) async fn receive_rest(mut self) {
        while self.receive_until_end().await == Received::End {
            // These flows arrive too late: their clients have started new ones.
            self.flows.clear();
        }
    }

    /// Handles messages up to the next `END`, or until the old process exits.
    async fn receive_until_end(&mut self) -> Received {
        loop {
            match self.receive_next().await {
                Received::Message => {}
                end => return end,
            }
        }
    }

    /// Handles one message.
    async fn receive_next(&mut self) -> Received {
        let received = self.messages.recv().await;
        let end = if received.is_some() { Received::End } else { Received::Closed };
        let Some((message, socket)) = received.filter(|(message, _)| message != END.as_bytes())
        else {
            let records =
                self.records.drain(..).map(|record| self.all.counters().with_gains(&record));
            self.registry.inherit(records.collect::<Vec<_>>().iter().map(String::as_str));
            self.records.shrink_to_fit();
            return end;
        };
        let is_used = if let Some(batch) = message.strip_prefix(CLIENTS) {
            self.tables.refresh(&self.registry.snapshot());
            self.tables.merge(batch, uptime()).is_some()
        } else if let Some(part) = message.strip_prefix(RELAY_PART) {
            self.relay.add(part, socket);
            true
        } else {
            self.handle(&String::from_utf8_lossy(&message), socket).await.is_some()
        };
        if !is_used {
            let warning = skipped_warning(&message);
            if self.warnings.insert(warning.clone()) {
                warn!("{warning}");
            }
        }
        Received::Message
    }

    /// Responds to the offer of a relay that has just ended. The relay stays in the old process if
    /// its listener does not exist here, or if this process is about to exit.
    async fn respond_to_offer(&mut self, worker: Option<usize>, target: Option<OwnedFd>) {
        let paused = self.relay.finish(target);
        // Wait for room first, so that no other command can get between the check and this one.
        let room = match worker {
            Some(worker) => self.workers.reserve(worker).await,
            None => None,
        };
        let is_serving = self.balancer.upgrade().is_some_and(|balancer| {
            !balancer.is_stopping() && !balancer.upgrade.is_handing_over.load(Relaxed)
        });
        let command = paused.filter(|_| is_serving).and_then(|paused| {
            let listener = ListenerName::new(paused.record.text("listener")?).ok()?;
            let exists = self.registry.snapshot().listeners.contains_key(&listener);
            exists.then_some(WorkerCommand::ResumeRelay(listener, paused))
        });
        let accepted = room.zip(command);
        // If the old process has exited, nothing else uses the sockets either.
        let _ = self.from.send(if accepted.is_some() { ACCEPTED } else { REJECTED }, &[]);
        if let Some((room, command)) = accepted {
            room.send(command);
            self.all.has_arrivals.store(true, Relaxed);
        }
    }

    async fn handle(&mut self, message: &str, socket: Option<OwnedFd>) -> Option<()> {
        match message.split('\n').collect::<Vec<_>>().as_slice() {
            [MAPPING, worker, at, number] => {
                let read = || {
                    let moved =
                        HandoverSocket { socket, number: number.parse().ok()?, flows: Vec::new() };
                    Some((worker.parse().ok()?, at.parse().ok()?, moved))
                };
                self.flows.push(read());
            }
            [label @ (ROUTER | GIVEN_UP), name] => {
                let before =
                    if *label == ROUTER { InheritedRole::Active } else { InheritedRole::GivenUp };
                self.routers.insert(RouterName::new(name).ok()?, before);
            }
            [FLOWS, flows @ ..] => {
                self.flows
                    .last_mut()?
                    .as_mut()?
                    .2
                    .flows
                    .extend(flows.iter().copied().map(str::to_owned));
            }
            [OLD_PROCESS, pid, ..] => {
                self.all.add(pid.parse().ok()?, socket?.into(), &self.workers).ok()?;
            }
            [CONFIRM, ..] => {
                self.workers.flush().await;
                let _ = self.from.send(SERVING, &[]);
            }
            [RELAY, worker, ..] => self.respond_to_offer(worker.parse().ok(), socket).await,
            [IDLE, worker, listener] => {
                let worker = worker.parse().ok()?;
                let listener = ListenerName::new(listener).ok()?;
                self.workers.send(worker, WorkerCommand::Resume(listener, socket?)).await;
            }
            _ => self.records.push(message.strip_prefix(NOTE)?.to_owned()),
        }
        Some(())
    }
}
