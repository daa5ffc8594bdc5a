//! The old process's side of an upgrade. See [`crate::upgrade::protocol`] for the message sequence.

use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::{Duration, Instant};

use evenkeel_net::{FdChannel, PausedRelay};
use evenkeel_peer_sync::affinity::SyncTables;
use evenkeel_state::{Registry, RouterRole, uptime};
use evenkeel_telemetry::humanize::plural;
use evenkeel_types::{ListenerName, WorkerId};
use evenkeel_udp::HandoverSocket;
use evenkeel_worker::ListenAddr;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{Notify, Semaphore, oneshot};
use tokio::time::timeout;
use tracing::info;

use crate::upgrade::control::counters::gains;
use crate::upgrade::outbox::Outbox;
use crate::upgrade::protocol::{
    CLIENTS, CONFIRM, END, FAILED, FLOWS, GIVEN_UP, IDLE, InheritedState, MAPPING, Message, NOTE,
    OLD_PROCESS, PREPARED, READY, ROUTER, has_subprotocols,
};
use crate::upgrade::relays::{PeerStatus, RelayOffers};

/// The number of flows that fit into one message.
const FLOWS_PER_MESSAGE: usize = 200;
/// Each idle connection is one message, and all may be queued at once. This is four times the
/// descriptors that Linux allows a process by default (`fs.nr_open`).
const MAX_QUEUED_MESSAGES: usize = 1 << 22;
/// How long workers may take to begin handing over their connections. It is shorter than the new
/// process's wait for a message.
const WORKER_TIMEOUT: Duration = Duration::from_secs(4);
/// How often this process sends its counters to the new one while it drains.
const UPDATE_INTERVAL: Duration = Duration::from_secs(2);
/// How long the new process may read nothing during the handover, in which only it accepts clients.
const STALL_TIMEOUT: Duration = Duration::from_secs(10);
/// How long the last messages may delay the end of this process.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(5);

/// The process that has taken over.
#[derive(Debug)]
pub(crate) struct NewProcess {
    pub(crate) process: u32,
    registry: Arc<Registry>,
    /// When affinity entries were last sent.
    last_update: Mutex<Option<Duration>>,
    /// It closes if the new process stops reading.
    outbox: Outbox,
    /// How many of its messages have been written.
    written: Arc<AtomicUsize>,
    /// Set once the new process accepts connections.
    relay_offers: Option<Arc<RelayOffers>>,
    counters: Mutex<ReportedCounters>,
    gains_taken: Notify,
    /// Gets a permit from each worker that has begun handing over its connections.
    workers_handing_over: Semaphore,
}

#[derive(Debug, Default)]
struct ReportedCounters {
    totals: Vec<String>,
    /// Once the new process has been replaced in turn: when to report gains next.
    gains_due: Option<Instant>,
}

impl NewProcess {
    /// Sends the new process all that it needs to start, and blocks until it serves. Also returns a
    /// blocking closure that sends all later messages. `on_prepared` runs before the changing state
    /// is exported, and returns the control channels.
    ///
    /// # Errors
    /// If the new process has exited, or has not started in time.
    pub(crate) fn handshake(
        process: u32,
        to: FdChannel,
        state: &InheritedState,
        registry: Arc<Registry>,
        on_prepared: &dyn Fn() -> io::Result<Vec<(u32, OwnedFd)>>,
    ) -> io::Result<(Self, impl FnOnce() + use<>)> {
        expect(&to, state.send(&to), PREPARED)?;
        let channels = on_prepared()?;
        let written = Arc::<AtomicUsize>::default();
        let (outbox, mut waiting) = Outbox::new(MAX_QUEUED_MESSAGES);
        let mut new_process = Self {
            process,
            registry,
            last_update: Mutex::new(None),
            outbox,
            relay_offers: None,
            written: Arc::clone(&written),
            counters: Mutex::default(),
            gains_taken: Notify::new(),
            workers_handing_over: Semaphore::new(0),
        };
        new_process.send_records(&[new_process.registry.export_connection_ids()]);
        new_process.send_records(&new_process.registry.export_states());
        new_process.send_records(&new_process.registry.metric_history().records());
        new_process.send_update();
        new_process.send_roles();
        for (pid, channel) in channels {
            new_process.send(format!("{OLD_PROCESS}\n{pid}"), Some(channel));
        }
        new_process.send(END, None);
        let sent =
            std::iter::from_fn(|| waiting.try_recv().ok()?).try_for_each(|next| write(&to, next));
        expect(&to, sent, READY)?;
        let to = Arc::new(to);
        new_process.relay_offers = Some(RelayOffers::start(Arc::clone(&to))?);
        Ok((new_process, move || {
            while let Some(Some(message)) = waiting.blocking_recv()
                && write(&to, message).is_ok()
            {
                written.fetch_add(1, Relaxed);
            }
        }))
    }

    /// Sends the counters, and the affinity entries used since the last update.
    pub(crate) fn send_update(&self) {
        let snapshot = self.registry.snapshot();
        let mut tables = SyncTables::default();
        let now = uptime();
        let since = self.last_update.lock().replace(now);
        tables.refresh(&snapshot);
        for batch in tables.batches(since, now) {
            self.send([CLIENTS, &batch].concat(), None);
        }
        let mut counters = self.counters();
        if counters.gains_due.is_none() {
            counters.totals = self.registry.export_counters();
            self.send_records(&counters.totals);
        }
    }

    /// The new process has been replaced, so counters go to its successor.
    pub(crate) fn switch_to_gains(&self) {
        self.counters().gains_due = Some(Instant::now());
    }

    /// What the counters have gained, if a report of that is due.
    pub(crate) fn take_gains(&self) -> Vec<String> {
        let mut counters = self.counters();
        if counters.gains_due.is_none_or(|due| Instant::now() < due) {
            return Vec::new();
        }
        counters.gains_due = Some(Instant::now() + UPDATE_INTERVAL);
        let before = std::mem::replace(&mut counters.totals, self.registry.export_counters());
        self.gains_taken.notify_waiters();
        gains(&before, &counters.totals)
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

    /// Waits until the connections that can move have moved, and the new process serves them.
    ///
    /// # Errors
    /// If it has exited or stalled.
    pub(crate) async fn confirm(&self, workers: usize) -> io::Result<()> {
        let offers = self.relay_offers.as_ref().ok_or(io::ErrorKind::NotConnected)?;
        drop(timeout(WORKER_TIMEOUT, self.workers_handing_over.acquire_many(workers as u32)).await);
        let mut confirmed = std::pin::pin!(async {
            if let accepted @ 1.. = offers.settled().await {
                let moved = plural(accepted, "relayed connection");
                info!("upgrade: handed over {moved} to process {}", self.process);
            }
            self.send(CONFIRM, None);
            let mut status = offers.status.subscribe();
            let _ = status.wait_for(|status| *status != PeerStatus::Starting).await;
        });
        let mut last_written = 0;
        let mut last_progress = Instant::now();
        while timeout(STALL_TIMEOUT / 10, &mut confirmed).await.is_err() {
            let written = self.written.load(Relaxed);
            if std::mem::replace(&mut last_written, written) != written {
                last_progress = Instant::now();
            } else if last_progress.elapsed() >= STALL_TIMEOUT {
                return Err(io::ErrorKind::TimedOut.into());
            }
        }
        if self.has_exited() { Err(io::ErrorKind::UnexpectedEof.into()) } else { Ok(()) }
    }

    pub(crate) fn has_exited(&self) -> bool {
        self.relay_offers
            .as_ref()
            .is_none_or(|offers| *offers.status.borrow() == PeerStatus::Exited)
    }

    /// Sends periodic updates for as long as the new process reads them.
    pub(crate) async fn send_updates(self: Arc<Self>) {
        while !self.outbox.is_closed() {
            self.send_update();
            self.send(END, None);
            tokio::time::sleep(UPDATE_INTERVAL).await;

            // An update covers all the time since the last, so they need not pile up.
            while !self.outbox.is_empty() && !self.outbox.is_closed() {
                tokio::time::sleep(UPDATE_INTERVAL).await;
            }
        }
    }

    /// Sends a final update, and waits until all messages are written.
    pub(crate) async fn finish(&self) {
        self.send_update();
        self.close();
        let _ = timeout(FLUSH_TIMEOUT, self.outbox.flushed()).await;
    }

    /// Waits until the serving process has fetched the last gains, if it gets any.
    pub(crate) async fn finish_gains(&self) {
        // The second request shows that the first response has arrived.
        for _ in 0..2 {
            if self.counters().gains_due.is_none() {
                return;
            }
            self.switch_to_gains();
            let _ = timeout(FLUSH_TIMEOUT, self.gains_taken.notified()).await;
        }
    }

    /// Sends no further messages.
    pub(crate) fn close(&self) {
        self.outbox.close();
    }

    fn counters(&self) -> MutexGuard<'_, ReportedCounters> {
        self.counters.lock()
    }

    fn send_roles(&self) {
        for (name, live) in self.registry.routers().list() {
            // A machine that has given up is still active while it drains.
            if live.status().role == RouterRole::Active && !live.has_given_up.load(Relaxed) {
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
        self.outbox.send((message.into(), socket))
    }
}

impl evenkeel_worker::Successor for NewProcess {
    fn take_connections(
        self: Arc<Self>,
        connections: &evenkeel_net::Drain,
        worker: WorkerId,
        listener: &ListenerName,
    ) {
        connections.start_with_handover(ConnectionHandover(self, worker, listener.clone()));
    }

    fn worker_has_begun_handover(&self) {
        self.workers_handing_over.add_permits(1);
    }
}

/// Hands the idle connections and the relays of one listener on one worker to the new process.
#[derive(Debug)]
struct ConnectionHandover(Arc<NewProcess>, WorkerId, ListenerName);

impl evenkeel_net::HandoverTarget for ConnectionHandover {
    fn take(&self, connection: OwnedFd) -> bool {
        let Self(new_process, WorkerId(worker), listener) = self;
        !new_process.has_exited()
            && new_process.send(format!("{IDLE}\n{worker}\n{listener}"), Some(connection))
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

fn write(to: &FdChannel, (message, socket): Message) -> io::Result<()> {
    to.send(message, socket.as_ref().map(AsFd::as_fd).as_slice())
}

/// Receives the response to what was `sent`. An error that the new process reports instead becomes
/// the inner error.
fn expect(from: &FdChannel, sent: io::Result<()>, label: &str) -> io::Result<()> {
    use io::ErrorKind::{BrokenPipe, ConnectionReset, UnexpectedEof};
    let has_closed = |error: &io::Error| matches!(error.kind(), BrokenPipe | ConnectionReset);
    sent.or_else(|error| if has_closed(&error) { Ok(()) } else { Err(error) })?;
    // A reset is reported before the messages that were sent ahead of it.
    let received = from
        .receive()
        .or_else(|error| if has_closed(&error) { from.receive() } else { Err(error) });
    let (message, _) = received?.ok_or(UnexpectedEof)?;
    let message = String::from_utf8_lossy(&message);
    if let Some(error) = message.strip_prefix(FAILED) {
        return Err(io::Error::other(error));
    }
    let fields: Vec<_> = message.split('\n').collect();
    if fields[0] != label {
        return Err(UnexpectedEof.into());
    }
    if label == PREPARED && !has_subprotocols(&fields) {
        return Err(io::Error::other(
            "the program is older than 0.9.0, so changing to it needs a restart",
        ));
    }
    Ok(())
}
