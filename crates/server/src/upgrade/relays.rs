//! Offers of relays in an upgrade, from both sides. The new process responds to an offer before it
//! uses the sockets. So if it exits without responding, the old one can safely continue.

use std::collections::VecDeque;
use std::io::ErrorKind;
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use evenkeel_net::{FdChannel, PausedRelay};
use evenkeel_telemetry::log::inherit;
use evenkeel_types::{HandoverRecord, WorkerId};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{Semaphore, oneshot, watch};

use crate::upgrade::protocol::{ACCEPTED, Message, RELAY, RELAY_PART, SERVING};

/// How many relays may be paused at once. The responses to that many fit into the channel, so the
/// new process never blocks when it sends one.
const MAX_OFFERS: u32 = 64;
/// The part of a record that fits into one message.
const PART_BYTES: usize = 60 << 10;

type PendingOffers = Option<VecDeque<oneshot::Sender<bool>>>;

/// What the responses show about the new process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum PeerStatus {
    Starting,
    Serving,
    Exited,
}

/// The old process's offers.
#[derive(Debug)]
pub(crate) struct RelayOffers {
    pub(crate) permits: Arc<Semaphore>,
    /// Those without a response, oldest first. `None` once the new process has exited.
    pending: Mutex<PendingOffers>,
    accepted: AtomicUsize,
    pub(crate) status: watch::Sender<PeerStatus>,
}

impl RelayOffers {
    /// Starts a thread that reads the responses.
    pub(crate) fn start(channel: Arc<FdChannel>) -> std::io::Result<Arc<Self>> {
        let offers = Arc::new(Self {
            permits: Arc::new(Semaphore::new(MAX_OFFERS as usize)),
            pending: Mutex::new(Some(VecDeque::new())),
            accepted: AtomicUsize::new(0),
            status: watch::Sender::new(PeerStatus::Starting),
        });
        let reading = Arc::clone(&offers);
        let thread = std::thread::Builder::new().name("relay-offers".into());
        thread.spawn(inherit(move || reading.read_responses(&channel)))?;
        Ok(offers)
    }

    /// Passes the messages of an offer to `send`, and returns the response.
    pub(crate) fn offer(
        &self,
        worker: WorkerId,
        relay: PausedRelay,
        send: impl Fn(Message),
    ) -> oneshot::Receiver<bool> {
        let record = relay.record.encode();
        let mut client = Some(relay.client);
        let parts = record.chunks(PART_BYTES);
        let mut messages: Vec<Message> =
            parts.map(|part| ([RELAY_PART, part].concat(), client.take())).collect();
        messages.push((format!("{RELAY}\n{}", worker.0).into(), Some(relay.target)));
        let (response, responded) = oneshot::channel();
        // The lock also keeps the messages of different workers apart.
        if let Some(pending) = self.pending().as_mut() {
            pending.push_back(response);
            messages.into_iter().for_each(send);
        }
        responded
    }

    /// Waits until every relay that has asked for a permit has a response. Returns how many have
    /// been accepted.
    pub(crate) async fn settled(&self) -> usize {
        drop(self.permits.acquire_many(MAX_OFFERS).await);
        self.accepted.load(Relaxed)
    }

    fn read_responses(&self, channel: &FdChannel) {
        loop {
            match channel.receive() {
                Ok(Some((message, _))) if message == SERVING.as_bytes() => {
                    self.status.send_replace(PeerStatus::Serving);
                }
                Ok(Some((message, _))) => {
                    let is_accepted = message == ACCEPTED.as_bytes();
                    self.accepted.fetch_add(is_accepted.into(), Relaxed);
                    if let Some(response) = self.pending().as_mut().and_then(VecDeque::pop_front) {
                        let _ = response.send(is_accepted);
                    }
                }
                // A reset is reported before the responses that were sent ahead of it.
                Err(error)
                    if matches!(
                        error.kind(),
                        ErrorKind::WouldBlock | ErrorKind::ConnectionReset
                    ) => {}
                Ok(None) | Err(_) => break,
            }
        }
        self.status.send_replace(PeerStatus::Exited);
        *self.pending() = None;
    }

    fn pending(&self) -> MutexGuard<'_, PendingOffers> {
        self.pending.lock()
    }
}

/// The parts of an offer that the new process has received so far.
#[derive(Debug, Default)]
pub(crate) struct IncomingRelay {
    client: Option<OwnedFd>,
    record: Vec<u8>,
}

impl IncomingRelay {
    pub(crate) fn add(&mut self, part: &[u8], socket: Option<OwnedFd>) {
        self.record.extend_from_slice(part);
        self.client = self.client.take().or(socket);
    }

    /// Ends the offer. `None` if it is incomplete, as it is when descriptors have run out.
    pub(crate) fn finish(&mut self, target: Option<OwnedFd>) -> Option<PausedRelay> {
        let Self { client, record } = std::mem::take(self);
        let record = HandoverRecord::decode(&record)?;
        Some(PausedRelay { client: client?, target: target?, record })
    }
}

#[cfg(test)]
mod tests {
    use std::os::fd::AsFd;

    use super::*;
    use crate::upgrade::protocol::REJECTED;

    #[test]
    fn a_relay_moves_only_if_it_was_accepted_before_the_new_process_exited() {
        let (ours, theirs) = FdChannel::pair().unwrap();
        let ours = Arc::new(ours);
        let offers = RelayOffers::start(Arc::clone(&ours)).unwrap();
        let mut record = HandoverRecord::default();
        let offer = |record: &HandoverRecord| {
            let (client, target) = FdChannel::pair().unwrap();
            let relay = PausedRelay {
                client: client.into(),
                target: target.into(),
                record: record.clone(),
            };
            offers.offer(WorkerId(0), relay, |(message, socket)| {
                let _ = ours.send(message, socket.as_ref().map(AsFd::as_fd).as_slice());
            })
        };
        record.set_bytes("large", Some(vec![7; PART_BYTES]));
        let accepted = offer(&record);
        let mut incoming = IncomingRelay::default();
        let relay = loop {
            let (message, mut sockets) = theirs.receive().unwrap().unwrap();
            match message.strip_prefix(RELAY_PART) {
                Some(part) => incoming.add(part, sockets.pop()),
                None => break incoming.finish(sockets.pop()),
            }
        };
        assert_eq!(relay.unwrap().record, record);

        record.set("large", "no");
        let [rejected, unread] = [offer(&record), offer(&record)];
        theirs.send(ACCEPTED, &[]).unwrap();
        theirs.send(REJECTED, &[]).unwrap();
        drop(theirs);
        let responses = [accepted, rejected, unread].map(|response| response.blocking_recv().ok());
        assert_eq!(responses, [Some(true), Some(false), None]);
        assert!(offer(&record).blocking_recv().is_err());
    }
}
