//! The old process's side of an upgrade. See [`crate::upgrade::protocol`] for the message sequence.

use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use evenkeel_affinity_sync::SyncTables;
use evenkeel_net::FdChannel;
use evenkeel_state::{Registry, RouterRole, uptime};
use evenkeel_types::{ListenerName, WorkerId};
use evenkeel_udp::HandoverSocket;
use tokio::sync::mpsc;

use crate::listen_addr::ListenAddr;
use crate::upgrade::protocol::{
    CLIENTS, END, FLOWS, GIVEN_UP, IDLE, InheritedState, MAPPING, Message, NOTE, PREPARED, READY,
    ROUTER,
};

/// The number of flows that fit into one message.
const FLOWS_PER_MESSAGE: usize = 200;
/// By this time, the workers have handed over their idle connections.
const FIRST_UPDATE_DELAY: Duration = Duration::from_millis(250);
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
        let expect = |label: &str| match to.receive()? {
            Some((received, _)) if received == label.as_bytes() => Ok(()),
            _ => Err(io::Error::from(io::ErrorKind::UnexpectedEof)),
        };
        let (outbox, mut waiting) = mpsc::unbounded_channel();
        let new_process = Self { process, registry, last_update: Mutex::new(None), outbox };
        state.send(&to)?;
        expect(PREPARED)?;
        new_process.send_records(&new_process.registry.export_states());
        new_process.send_records(&new_process.registry.metric_history().records());
        new_process.send_update();
        new_process.send_roles();
        new_process.send(END, None);
        while let Ok(Some((message, _))) = waiting.try_recv() {
            to.send(message, &[])?;
        }
        expect(READY)?;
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

    /// Sends periodic updates for as long as the new process reads them.
    pub(crate) async fn send_updates(self: Arc<Self>) {
        tokio::time::sleep(FIRST_UPDATE_DELAY).await;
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

/// Hands the idle connections of one listener on one worker to the new process.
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
}
