//! The old process's side of an upgrade. See [`crate::upgrade::protocol`] for the message sequence.

use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use evenkeel_affinity_sync::SyncTables;
use evenkeel_net::{FdChannel, PausedRelay};
use evenkeel_state::{Registry, RouterRole, uptime};
use evenkeel_telemetry::humanize::plural;
use evenkeel_types::{ListenerName, WorkerId};
use evenkeel_udp::HandoverSocket;
use tokio::sync::{Semaphore, mpsc, oneshot};
use tracing::info;

use crate::upgrade::protocol::{
    CLIENTS, END, FLOWS, GIVEN_UP, IDLE, InheritedState, MAPPING, Message, NOTE, PREPARED, READY,
    RELAYS, ROUTER,
};
use crate::upgrade::relays::RelayOffers;
use crate::worker::listen_addr::ListenAddr;

/// The number of flows that fit into one message.
const FLOWS_PER_MESSAGE: usize = 200;
/// How long workers may take to begin handing over their connections. It is shorter than the new
/// process's wait for a message.
const WORKER_TIMEOUT: Duration = Duration::from_secs(4);
/// How often this process sends its counters to the new one while it drains.
const UPDATE_INTERVAL: Duration = Duration::from_secs(2);
/// How long the last messages may delay the end of this process.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(5);

/// The process that has taken over.
#[derive(Debug)]
pub(crate) struct NewProcess {
    pub(crate) process: u32,
    registry: Arc<Registry>,
    /// When affinity entries were last sent.
    last_update: Mutex<Option<Duration>>,
    /// Unbounded, but holds no more than the connections and flows being handed over. It closes if
    /// the new process stops reading; `None` ends it.
    outbox: mpsc::UnboundedSender<Option<Message>>,
    /// `None` if the new process cannot resume relays.
    relay_offers: Option<Arc<RelayOffers>>,
    /// Gets a permit from each worker that has begun handing over its connections.
    workers_handing_over: Semaphore,
}

impl NewProcess {
    /// Sends the new process all that it needs to start, and blocks until it serves. Also returns a
    /// blocking closure that sends all later messages.
    ///
    /// # Errors
    /// If the new process has exited, or has not started in time.
    pub(crate) fn handshake(
        process: u32,
        to: FdChannel,
        state: InheritedState,
        registry: Arc<Registry>,
    ) -> io::Result<(Self, impl FnOnce())> {
        // Returns whether the message announces support for relays.
        let expect = |label: &str| {
            let (received, _) = to.receive()?.ok_or(io::ErrorKind::UnexpectedEof)?;
            let mut fields = received.split(|byte| *byte == b'\n');
            if fields.next() != Some(label.as_bytes()) {
                return Err(io::Error::from(io::ErrorKind::UnexpectedEof));
            }
            Ok(fields.any(|field| field == RELAYS.as_bytes()))
        };
        let (outbox, mut waiting) = mpsc::unbounded_channel();
        let mut new_process = Self {
            process,
            registry,
            last_update: Mutex::new(None),
            outbox,
            relay_offers: None,
            workers_handing_over: Semaphore::new(0),
        };
        state.send(&to)?;
        let resumes_relays = expect(PREPARED)?;
        new_process.send_records(&[new_process.registry.export_connection_ids()]);
        new_process.send_records(&new_process.registry.export_states());
        new_process.send_records(&new_process.registry.metric_history().records());
        new_process.send_update();
        new_process.send_roles();
        new_process.send(END, None);
        while let Ok(Some((message, _))) = waiting.try_recv() {
            to.send(message, &[])?;
        }
        expect(READY)?;
        let to = Arc::new(to);
        if resumes_relays {
            // Without a thread, the relays stay in this process.
            new_process.relay_offers = RelayOffers::start(Arc::clone(&to)).ok();
        }
        Ok((new_process, move || {
            while let Some(Some((message, socket))) = waiting.blocking_recv()
                && to.send(message, socket.as_ref().map(AsFd::as_fd).as_slice()).is_ok()
            {
            }
        }))
    }

    /// Sends the counters, and the affinity entries used since the last update.
    pub(crate) fn send_update(&self) {
        let snapshot = self.registry.snapshot();
        let mut tables = SyncTables::default();
        let now = uptime();
        let since = self.last_update.lock().unwrap_or_else(PoisonError::into_inner).replace(now);
        tables.refresh(&snapshot);
        for batch in tables.batches(since, now) {
            self.send([CLIENTS, &batch].concat(), None);
        }
        self.send_records(&self.registry.export_counters());
    }

    /// Sends all UDP flows.
    pub(crate) fn send_flows(&self, all: Vec<(usize, ListenAddr, HandoverSocket)>) {
        for (worker, at, HandoverSocket { socket, number, flows }) in all {
            self.send(format!("{MAPPING}\n{worker}\n{at}\n{number}"), socket);
            for some in flows.chunks(FLOWS_PER_MESSAGE) {
                self.send(format!("{FLOWS}\n{}", some.join("\n")), None);
            }
        }
        self.send(END, None);
    }

    /// Records that a worker's connections have noticed the upgrade.
    pub(crate) fn worker_has_begun_handover(&self) {
        self.workers_handing_over.add_permits(1);
    }

    /// Waits until the connections that can move have moved, and then sends periodic updates for as
    /// long as the new process reads them.
    pub(crate) async fn send_updates(self: Arc<Self>, workers: usize) {
        let begun = self.workers_handing_over.acquire_many(workers as u32);
        drop(tokio::time::timeout(WORKER_TIMEOUT, begun).await);
        if let Some(offers) = &self.relay_offers
            && let accepted @ 1.. = offers.settled().await
        {
            let moved = plural(accepted, "relayed connection");
            info!("upgrade: handed over {moved} to process {}", self.process);
        }
        while !self.outbox.is_closed() {
            self.send_update();
            self.send(END, None);
            tokio::time::sleep(UPDATE_INTERVAL).await;
        }
    }

    /// Sends a final update, and waits until all messages are written.
    pub(crate) async fn finish(&self) {
        self.send_update();
        let _ = self.outbox.send(None);
        let _ = tokio::time::timeout(FLUSH_TIMEOUT, self.outbox.closed()).await;
    }

    fn send_roles(&self) {
        for (name, live) in self.registry.routers().list() {
            if live.status().role == RouterRole::Active {
                self.send(format!("{ROUTER}\n{name}"), None);
            } else if live.has_given_up.load(Relaxed) {
                self.send(format!("{GIVEN_UP}\n{name}"), None);
            }
        }
    }

    fn send_records(&self, records: &[String]) {
        for record in records {
            self.send(format!("{NOTE}{record}"), None);
        }
    }

    fn send(&self, message: impl Into<Vec<u8>>, socket: Option<OwnedFd>) -> bool {
        self.outbox.send(Some((message.into(), socket))).is_ok()
    }
}

/// Hands the idle connections and the relays of one listener on one worker to the new process.
#[derive(Debug)]
pub(crate) struct ConnectionHandover(
    pub(crate) Arc<NewProcess>,
    pub(crate) WorkerId,
    pub(crate) ListenerName,
);

impl evenkeel_net::HandoverTarget for ConnectionHandover {
    fn take(&self, connection: OwnedFd) -> bool {
        let Self(new_process, WorkerId(worker), listener) = self;
        new_process.send(format!("{IDLE}\n{worker}\n{listener}"), Some(connection))
    }

    fn relay_permits(&self) -> Option<Arc<Semaphore>> {
        self.0.relay_offers.as_ref().map(|offers| Arc::clone(&offers.permits))
    }

    fn offer_relay(&self, relay: PausedRelay) -> oneshot::Receiver<bool> {
        let Self(new_process, worker, _) = self;
        let Some(offers) = &new_process.relay_offers else { return oneshot::channel().1 };
        offers.offer(*worker, relay, |(message, socket)| _ = new_process.send(message, socket))
    }
}
