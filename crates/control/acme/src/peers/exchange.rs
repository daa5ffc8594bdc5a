//! The one task that talks to peers about certificates.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use evenkeel_net::peers::{PeerChannel, PeerStream, Topic};
use evenkeel_state::{ChallengeGuard, Challenges};
use tokio::sync::{mpsc, oneshot};
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{Instant, sleep, sleep_until};

use super::claims::{Claims, LinkId, Output, Signal};
use super::handle::{Claim, Command, Peers, lock, records_body};
use super::message::{Body, Message};
use crate::storage::records::{Record, merge_replica};

/// After the start, and after a peer was lost, nothing is claimed for so long. A peer that is alive
/// has connected by then, and has said what it owns.
const SETTLE_TIME: Duration = Duration::from_secs(1);
/// How long the challenge of a lost peer is still answered.
const CHALLENGE_TTL: Duration = Duration::from_secs(600);
/// More accounts of one CA are not remembered.
const MAX_ACCOUNTS: usize = 32;

/// Subscribed to the peer channel, but not running yet.
pub(crate) struct Exchange {
    peers: Arc<Peers>,
    commands: mpsc::UnboundedReceiver<Command>,
    streams: mpsc::UnboundedReceiver<PeerStream>,
}

/// A key that this node claims or owns.
#[derive(Default)]
struct OwnKey {
    reply: Option<oneshot::Sender<Option<Claim>>>,
    /// The names that each peer may get secrets for.
    wanted_by: HashMap<LinkId, Vec<String>>,
    /// For peers that connect later.
    challenge: Option<Body>,
    /// The number of a barrier, the peers that have yet to acknowledge it, and who waits for that.
    barrier: Option<(u64, BTreeSet<LinkId>, oneshot::Sender<()>)>,
}

struct Running<'c> {
    peers: Arc<Peers>,
    challenges: &'c Challenges,
    claims: Claims,
    /// Each queue holds at most a few messages for each key, and ends with its connection.
    links: HashMap<LinkId, (mpsc::UnboundedSender<Vec<u8>>, AbortHandle)>,
    own: HashMap<String, OwnKey>,
    /// The challenges of other nodes, with when they arrived.
    answered: HashMap<String, (ChallengeGuard<'c>, Instant)>,
    settled_at: Instant,
    serial: u64,
}

impl Exchange {
    pub(crate) fn new(channel: Arc<PeerChannel>) -> Self {
        let streams = channel.subscribe(Topic::Certificates);
        let (sender, commands) = mpsc::unbounded_channel();
        let (names, accounts) = Default::default();
        let peers = Arc::new(Peers { channel, commands: sender, names, accounts });
        Self { peers, commands, streams }
    }

    pub(crate) fn peers(&self) -> Arc<Peers> {
        Arc::clone(&self.peers)
    }

    /// Runs until dropped.
    pub(crate) async fn run(mut self, challenges: &Challenges) {
        let channel = Arc::clone(&self.peers.channel);
        let (links, own, answered) = Default::default();
        let claims = Claims::new(channel.own().id);
        let mut state = Running {
            peers: self.peers,
            challenges,
            claims,
            links,
            own,
            answered,
            settled_at: Instant::now(),
            serial: 0,
        };
        let (inbox, mut received) = mpsc::channel(64);
        let mut tasks = JoinSet::new();
        let mut has_tried = false;
        let mut first_attempts = std::pin::pin!(async {
            if channel.first_attempts().await {
                sleep(SETTLE_TIME).await;
            }
        });
        loop {
            let expiry = state.answered.values().map(|(_, since)| *since + CHALLENGE_TTL).min();
            tokio::select! {
                // A peer is known before any claim is decided without it.
                biased;
                Some(stream) = self.streams.recv() => {
                    while tasks.try_join_next().is_some() {}
                    state.serial += 1;
                    let (queue, outgoing) = mpsc::unbounded_channel();
                    state.claims.handle_connected(state.serial, stream.peer.id);
                    let task = tasks.spawn(relay(state.serial, stream, outgoing, inbox.clone()));
                    state.links.insert(state.serial, (queue, task));
                    state.fetch_missing(state.serial);
                }
                Some((link, message)) = received.recv() => match message {
                    Some(message) => state.handle_message(link, message),
                    None => state.handle_disconnected(link),
                },
                () = &mut first_attempts, if !has_tried => has_tried = true,
                Some(command) = self.commands.recv(), if has_tried => state.handle_command(command),
                () = sleep_until(expiry.unwrap_or_else(Instant::now)), if expiry.is_some() => {
                    state.answered.retain(|_, (_, since)| since.elapsed() < CHALLENGE_TTL);
                }
            }
            state.flush(&[]);
        }
    }
}

/// Moves the messages of one peer, and reports `None` at the end.
async fn relay(
    link: LinkId,
    PeerStream { sender, mut receiver, .. }: PeerStream,
    mut outgoing: mpsc::UnboundedReceiver<Vec<u8>>,
    inbox: mpsc::Sender<(LinkId, Option<Message>)>,
) {
    let sending = async {
        while let Some(bytes) = outgoing.recv().await {
            let _ = sender.send(bytes).await;
        }
    };
    let receiving = async {
        while let Some(bytes) = receiver.recv().await {
            if let Ok(message) = serde_json::from_slice(&bytes) {
                let _ = inbox.send((link, Some(message))).await;
            }
        }
    };
    tokio::select! {
        () = sending => {}
        () = receiving => {}
    }
    let _ = inbox.send((link, None)).await;
}

impl Running<'_> {
    fn handle_command(&mut self, command: Command) {
        match command {
            Command::Position(key, reply) => drop(reply.send(self.claims.position(&key))),
            Command::Unsettle => self.settled_at = Instant::now() + SETTLE_TIME,
            Command::Claim(key, reply) => {
                if !self.peers.channel.has_tried_all() {
                    self.settled_at = Instant::now() + SETTLE_TIME;
                }
                if self.settled_at <= Instant::now() && self.claims.claim(&key) {
                    self.own.insert(key, OwnKey { reply: Some(reply), ..OwnKey::default() });
                }
            }
            Command::Replicate(key, body, reply) => {
                let Some(own) = self.own.get_mut(&key) else { return };
                let is_challenge = matches!(body, Body::Challenge(_));
                let name = if let Body::Records { name, .. } = &body { name } else { &key };
                let may_get = |link: &LinkId| {
                    is_challenge
                        || own.wanted_by.get(link).is_some_and(|names| names.contains(name))
                };
                let links: BTreeSet<_> = self.links.keys().copied().filter(may_get).collect();
                self.serial += 1;
                own.barrier = (!links.is_empty()).then(|| (self.serial, links.clone(), reply));
                if is_challenge {
                    own.challenge = Some(body.clone());
                }
                for link in links {
                    self.send(link, &key, body.clone());
                    self.send(link, &key, Body::Barrier(self.serial));
                }
            }
            Command::Release(key) => {
                // A challenge that an earlier owner has left is over, too.
                let had_challenge =
                    self.own.remove(&key).is_some_and(|own| own.challenge.is_some());
                if self.answered.remove(&key).is_some() || had_challenge {
                    self.links
                        .keys()
                        .for_each(|link| self.send(*link, &key, Body::Challenge(None)));
                }
                self.claims.release(&key);
            }
        }
    }

    fn handle_message(&mut self, link: LinkId, Message { key, names, body }: Message) {
        match body {
            Body::Signal(signal) => {
                if matches!(signal, Signal::Grant { .. })
                    && let Some(own) = self.own.get_mut(&key)
                {
                    own.wanted_by.insert(link, names.clone());
                    // A peer that connects during an order has missed its first steps.
                    if own.reply.is_none() {
                        let challenge = own.challenge.clone();
                        self.known(&names)
                            .into_iter()
                            .chain(challenge)
                            .for_each(|body| self.send(link, &key, body));
                    }
                }
                self.claims.handle(link, &key, &signal);
                self.flush(&names);
            }
            Body::Fetch => {
                self.known(&names).into_iter().for_each(|body| self.send(link, &key, body));
            }
            Body::Records { name, records } => {
                if let Some(shared) = lock(&self.peers.names).get(name.as_str()) {
                    let records =
                        records.into_iter().map(|(folder, record)| Record { folder, ..record });
                    shared.send_if_modified(|known| {
                        records.filter(|record| merge_replica(known, record)).count() > 0
                    });
                }
            }
            Body::Account(account) => {
                if let Some(known) = lock(&self.peers.accounts)
                    .get_mut(&key)
                    .filter(|known| known.len() < MAX_ACCOUNTS && !known.contains(&account))
                {
                    known.insert(0, account);
                }
            }
            Body::Challenge(Some(challenge)) => drop(
                self.answered
                    .insert(key, (self.challenges.publish(challenge.into()), Instant::now())),
            ),
            Body::Challenge(None) => drop(self.answered.remove(&key)),
            Body::Barrier(number) => self.send(link, &key, Body::Acknowledgement(number)),
            Body::Acknowledgement(number) => self
                .own
                .get_mut(&key)
                .into_iter()
                .for_each(|own| own.acknowledge(link, Some(number))),
        }
    }

    fn handle_disconnected(&mut self, link: LinkId) {
        self.links.remove(&link).into_iter().for_each(|(_, task)| task.abort());
        self.settled_at = Instant::now() + SETTLE_TIME;
        self.claims.handle_disconnected(link);
        self.own.values_mut().for_each(|own| own.acknowledge(link, None));
    }

    /// A name in back-off makes no claim, and so would not learn that a peer has its certificate.
    fn fetch_missing(&self, link: LinkId) {
        let has_failed = |records: &[Record]| records.iter().any(|record| record.failure.is_some());
        let keys: BTreeSet<String> = lock(&self.peers.names)
            .iter()
            .filter(|(_, records)| has_failed(&records.borrow()))
            .map(|(name, _)| name.base().to_owned())
            .collect();
        keys.iter().for_each(|key| self.send(link, key, Body::Fetch));
    }

    /// What this node manages under a key: an account, or a name and its wildcard.
    fn managed(&self, key: &str) -> Vec<String> {
        let (names, accounts) = (lock(&self.peers.names), lock(&self.peers.accounts));
        let is_managed =
            |name: &String| names.contains_key(name.as_str()) || accounts.contains_key(name);
        [key.to_owned(), format!("*.{key}")].into_iter().filter(is_managed).collect()
    }

    /// What this node knows of these.
    fn known(&self, wanted: &[String]) -> Vec<Body> {
        let (names, accounts) = (lock(&self.peers.names), lock(&self.peers.accounts));
        let records = wanted.iter().filter_map(|name| names.get_key_value(name.as_str()));
        let accounts = wanted.iter().filter_map(|key| accounts.get(key)).flatten().cloned();
        records
            .map(|(name, records)| records_body(name, &records.borrow()))
            .chain(accounts.map(Body::Account))
            .collect()
    }

    /// `asked`: the names in the claim that has just been handled.
    fn flush(&mut self, asked: &[String]) {
        for output in std::mem::take(&mut self.claims.outputs) {
            match output {
                Output::Send(link, key, signal) => {
                    if matches!(signal, Signal::Grant { .. }) {
                        self.known(asked).into_iter().for_each(|body| self.send(link, &key, body));
                    }
                    self.send(link, &key, Body::Signal(signal));
                }
                Output::Decided(key, false) => drop(self.own.remove(&key)),
                Output::Decided(key, true) => {
                    let reply = self.own.get_mut(&key).and_then(|own| own.reply.take());
                    // If the task no longer waits, dropping the claim releases it.
                    let claim = Claim { key, commands: self.peers.commands.clone() };
                    drop(reply.map(|reply| reply.send(Some(claim))));
                }
            }
        }
    }

    fn send(&self, link: LinkId, key: &str, body: Body) {
        let names = if matches!(body, Body::Signal(_) | Body::Fetch) {
            self.managed(key)
        } else {
            Vec::new()
        };
        if let Some(((queue, _), bytes)) = self
            .links
            .get(&link)
            .zip(serde_json::to_vec(&Message { key: key.to_owned(), names, body }).ok())
        {
            let _ = queue.send(bytes);
        }
    }
}

impl OwnKey {
    /// Without a number, the peer is gone. Dropping the barrier ends the wait.
    fn acknowledge(&mut self, link: LinkId, number: Option<u64>) {
        self.barrier.take_if(|(own, awaited, _)| {
            number.is_none_or(|number| number == *own)
                && awaited.remove(&link)
                && awaited.is_empty()
        });
    }
}
