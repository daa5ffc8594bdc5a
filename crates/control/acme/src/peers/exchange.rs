//! The one task that talks to peers about certificates.
//!
//! A key of this node goes through these states:
//!
//! 1. Claiming: a task waits for the decision of `claims`. Each grant brings the peer's records.
//! 2. Owned: the task has its [`Claim`].
//! 3. Replicating: the task waits until the peers have acknowledged a barrier, then it is owned again.
//! 4. Released: the claim was dropped, and its challenge is withdrawn everywhere.
//!
//! Certificates also spread without a claim: `Offer`, then `Fetch`, then `Records`. An offer has no
//! secret, so a private key goes only to a node whose own configuration wants the name.
//!
//! Handlers never wait, because all topics of a connection stall while one is not read.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use evenkeel_config::CertificateName;
use evenkeel_net::task::spawn_in;
use evenkeel_peer_channel::{PeerChannel, PeerStream, Topic};
use evenkeel_state::{ChallengeGuard, Challenges};
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until};
use tracing::warn;

use super::claims::{Claims, LinkId, Output, Signal};
use super::handle::{Claim, Command, MAX_NAMES, Peers, SETTLE_TIME, lock};
use super::link::{Link, LinkEvent, Transfer};
use super::message::{Body, Message};
use crate::clock::unix_time;
use crate::storage::records::{Record, Revision, StoredAccount, merge_replica};

/// How long the challenge of a lost peer is still answered.
const CHALLENGE_TTL: Duration = Duration::from_secs(600);
/// More accounts of one CA are not remembered.
const MAX_ACCOUNTS: usize = 32;
/// For commands, and for events of links. Their senders wait for room.
const QUEUE_CAPACITY: usize = 64;

/// Subscribed to the peer channel, but not running yet.
pub(crate) struct Exchange {
    peers: Arc<Peers>,
    commands: mpsc::Receiver<Command>,
    /// One for each new connection.
    pub(crate) streams: mpsc::Receiver<PeerStream>,
}

/// A key that this node claims or owns.
#[derive(Default)]
struct OwnKey {
    /// `None` once it is owned.
    reply: Option<oneshot::Sender<Option<Claim>>>,
    /// The names that each peer may get secrets for.
    wanted_by: HashMap<LinkId, Vec<String>>,
    /// For peers that connect later.
    challenge: Option<Body>,
    barrier: Option<Barrier>,
}

struct Barrier {
    number: u64,
    awaited: BTreeSet<LinkId>,
    /// Dropping it ends the task's wait.
    _reply: oneshot::Sender<()>,
}

struct Running<'c> {
    peers: Arc<Peers>,
    challenges: &'c Challenges,
    claims: Claims,
    links: BTreeMap<LinkId, Link>,
    own: BTreeMap<String, OwnKey>,
    /// Each ends with its key when the [`Claim`] is dropped.
    releases: JoinSet<String>,
    /// The challenges of other nodes, with when they arrived.
    answered: HashMap<String, (ChallengeGuard<'c>, Instant)>,
    /// The last number of a link or a barrier.
    serial: u64,
}

impl Exchange {
    pub(crate) fn new(channel: Arc<PeerChannel>) -> Self {
        let streams = channel.subscribe(Topic::Certificates);
        let (sender, commands) = mpsc::channel(QUEUE_CAPACITY);
        Self { peers: Arc::new(Peers::new(channel, sender)), commands, streams }
    }

    pub(crate) fn peers(&self) -> Arc<Peers> {
        Arc::clone(&self.peers)
    }

    /// Runs until dropped.
    pub(crate) async fn run(mut self, challenges: &Challenges) {
        let channel = Arc::clone(&self.peers.channel);
        let mut state = Running {
            peers: self.peers(),
            challenges,
            claims: Claims::new(channel.own().id),
            links: BTreeMap::new(),
            own: BTreeMap::new(),
            releases: JoinSet::new(),
            answered: HashMap::new(),
            serial: 0,
        };
        let (inbox, mut events) = mpsc::channel(QUEUE_CAPACITY);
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
                Some(stream) = self.streams.recv() => state.handle_connected(stream, inbox.clone()),
                Some((link, event)) = events.recv() => state.handle_event(link, event),
                Some(Ok(key)) = state.releases.join_next() => state.release(&key),
                transfers = self.peers.outgoing.take() => state.defer_to_all(&transfers),
                () = &mut first_attempts, if !has_tried => has_tried = true,
                Some(command) = self.commands.recv(), if has_tried => state.handle_command(command),
                () = sleep_until(expiry.unwrap_or_else(Instant::now)), if expiry.is_some() => {
                    state.answered.retain(|_, (_, since)| since.elapsed() < CHALLENGE_TTL);
                }
            }
            state.flush_claims(&[]);
            state.flush_transfers();

            if state.links.values().any(|link| link.has_overflowed) {
                warn!("a peer does not read its messages about certificates; connecting again");
                // A topic cannot be reopened alone. Subscribing makes the connections anew.
                self.streams = channel.subscribe(Topic::Certificates);
                state.link_ids().into_iter().for_each(|link| state.handle_disconnected(link));
                state.flush_claims(&[]);
            }
        }
    }
}

impl Running<'_> {
    fn handle_command(&mut self, command: Command) {
        match command {
            Command::Position(key, reply) => drop(reply.send(self.claims.position(&key))),
            Command::Claim(key, reply) => self.claim(key, reply),
            Command::Replicate(key, body, reply) => self.replicate(&key, &body, reply),
        }
    }

    /// Dropping `reply` denies the claim.
    fn claim(&mut self, key: String, reply: oneshot::Sender<Option<Claim>>) {
        if !self.peers.channel.has_tried_all() {
            self.peers.expect_changes();
        }

        let is_settled = *lock(&self.peers.settled_at) <= Instant::now();
        if is_settled && self.claims.claim(&key) {
            self.own.insert(key, OwnKey { reply: Some(reply), ..OwnKey::default() });
        }
    }

    fn replicate(&mut self, key: &str, body: &Body, reply: oneshot::Sender<()>) {
        let mut links = self.link_ids();
        let Some(own) = self.own.get_mut(key) else { return };
        if matches!(body, Body::Challenge(_)) {
            own.challenge = Some(body.clone());
        } else {
            let name = if let Body::Records { name, .. } = body { name } else { key };
            links.retain(|link| {
                own.wanted_by.get(link).into_iter().flatten().any(|one| one == name)
            });
        }
        if links.is_empty() {
            return;
        }

        self.serial += 1;
        own.barrier = Some(Barrier { number: self.serial, awaited: links.clone(), _reply: reply });
        for link in links {
            self.send(link, key, body.clone());
            self.send(link, key, Body::Barrier(self.serial));
        }
    }

    fn release(&mut self, key: &str) {
        // The challenge of an earlier owner stays unless ours has replaced it, because the CA may
        // still be validating.
        if self.own.remove(key).is_some_and(|own| own.challenge.is_some()) {
            self.answered.remove(key);
            for link in self.link_ids() {
                self.send(link, key, Body::Challenge(None));
            }
        }
        self.claims.release(key);
    }

    fn handle_connected(&mut self, stream: PeerStream, inbox: mpsc::Sender<(LinkId, LinkEvent)>) {
        self.serial += 1;
        let id = self.serial;
        self.claims.handle_connected(id, stream.peer.id);
        let mut link = Link::open(id, stream, inbox);

        // A name in back-off or in an attempt makes no new claim.
        for (name, records) in lock(&self.peers.names).iter() {
            if records
                .borrow()
                .iter()
                .any(|record| record.failure.is_some() || record.order.is_some())
            {
                link.defer(Transfer::Fetch(name.to_string()));
            }
        }

        self.links.insert(id, link);
        self.peers.connected.store(self.links.len(), Relaxed);
        self.offer_all(id);
    }

    fn handle_disconnected(&mut self, link: LinkId) {
        self.links.remove(&link);
        self.peers.connected.store(self.links.len(), Relaxed);
        self.peers.expect_changes();

        self.claims.handle_disconnected(link);
        self.own.values_mut().for_each(|own| own.stop_awaiting(link));
    }

    fn handle_event(&mut self, link: LinkId, event: LinkEvent) {
        match event {
            LinkEvent::Received(message) => self.handle_message(link, message),
            LinkEvent::Closed => self.handle_disconnected(link),
            LinkEvent::Drained => {}
        }
    }

    fn handle_message(&mut self, link: LinkId, Message { key, names, body }: Message) {
        match body {
            Body::Signal(signal) => self.handle_signal(link, &key, &signal, &names),
            Body::List => self.offer_all(link),
            Body::Offer { name, obtained_at, is_revoked } => {
                self.handle_offer(link, name, Revision { obtained_at, is_revoked });
            }
            Body::Fetch => {
                for name in names {
                    if self.is_managed(&name) {
                        self.defer(link, Transfer::Content(name));
                    }
                }
            }
            Body::Records { name, records } => self.handle_records(&name, records),
            Body::Account(account) => self.handle_account(&key, account),
            Body::Challenge(Some(challenge)) => {
                let published = self.challenges.publish(challenge.into());
                self.answered.insert(key, (published, Instant::now()));
            }
            Body::Challenge(None) => drop(self.answered.remove(&key)),
            Body::Barrier(number) => self.send(link, &key, Body::Acknowledgement(number)),
            Body::Acknowledgement(number) => {
                if let Some(own) = self.own.get_mut(&key)
                    && own.barrier.as_ref().is_some_and(|barrier| barrier.number == number)
                {
                    own.stop_awaiting(link);
                }
            }
        }
    }

    fn handle_signal(&mut self, link: LinkId, key: &str, signal: &Signal, names: &[String]) {
        if matches!(signal, Signal::Grant { .. })
            && let Some(own) = self.own.get_mut(key)
        {
            own.wanted_by.insert(link, names.to_vec());

            // A peer that connects during an order has missed its first steps.
            if own.reply.is_none() {
                let challenge = own.challenge.clone();
                names.iter().for_each(|name| self.send_content(link, name));
                challenge.into_iter().for_each(|body| self.send(link, key, body));
            }
        }

        self.claims.handle(link, key, signal);
        self.flush_claims(names);
    }

    fn handle_offer(&mut self, link: LinkId, name: String, offered: Revision) {
        if !self.is_managed(&name) {
            self.report_unmanaged(&name, &[]);
        } else if self.newest_valid(&name) < Some(offered) {
            self.defer(link, Transfer::Fetch(name));
        }
    }

    fn handle_records(&self, name: &str, records: Vec<(String, Record)>) {
        let records: Vec<_> =
            records.into_iter().map(|(folder, record)| Record { folder, ..record }).collect();
        let shared = lock(&self.peers.names).get(name).cloned();
        if let Some(shared) = shared {
            shared.send_if_modified(|known| merge_all(known, &records));
        } else if !records.is_empty() {
            self.report_unmanaged(name, &records);
        }
    }

    fn handle_account(&self, key: &str, account: StoredAccount) {
        if let Some(known) = lock(&self.peers.accounts).get_mut(key)
            && known.len() < MAX_ACCOUNTS
            && !known.contains(&account)
        {
            known.insert(0, account);
        }
    }

    /// The manager decides whether this node wants the name.
    fn report_unmanaged(&self, name: &str, records: &[Record]) {
        let Some(name) = CertificateName::new(name) else { return };
        self.peers.unmanaged.update(|all| {
            if all.len() < MAX_NAMES {
                merge_all(all.entry(name).or_default(), records);
            }
        });
    }

    fn offer_all(&mut self, link: LinkId) {
        let Some(link) = self.links.get_mut(&link) else { return };
        for name in lock(&self.peers.names).keys() {
            link.defer(Transfer::Offer(name.to_string()));
        }
    }

    fn defer(&mut self, link: LinkId, transfer: Transfer) {
        if let Some(link) = self.links.get_mut(&link) {
            link.defer(transfer);
        }
    }

    fn defer_to_all(&mut self, transfers: &BTreeSet<Transfer>) {
        for link in self.links.values_mut() {
            transfers.iter().for_each(|transfer| link.defer(transfer.clone()));
        }
    }

    /// `asked`: the names in the claim that has just been handled.
    fn flush_claims(&mut self, asked: &[String]) {
        for output in std::mem::take(&mut self.claims.outputs) {
            match output {
                Output::Send(link, key, signal) => {
                    if matches!(signal, Signal::Grant { .. }) {
                        asked.iter().for_each(|name| self.send_content(link, name));
                    }

                    let mut names = vec![key.clone(), format!("*.{key}")];
                    names.retain(|name| self.is_managed(name));
                    self.send_message(link, &Message { key, names, body: Body::Signal(signal) });
                }
                Output::Decided(key, false) => drop(self.own.remove(&key)),
                Output::Decided(key, true) => self.hand_out_claim(key),
            }
        }
    }

    fn hand_out_claim(&mut self, key: String) {
        let (release, released) = oneshot::channel();
        let claim = Claim::new(&self.peers, key.clone(), release);
        // If the task no longer waits, dropping the claim releases it.
        if let Some(reply) = self.own.get_mut(&key).and_then(|own| own.reply.take()) {
            let _ = reply.send(Some(claim));
        }

        spawn_in(&mut self.releases, async move {
            let _ = released.await;
            key
        });
    }

    fn flush_transfers(&mut self) {
        for link in self.link_ids() {
            while let Some(transfer) = self.links.get_mut(&link).and_then(Link::next_transfer) {
                self.send_transfer(link, transfer);
            }
        }
    }

    fn send_transfer(&mut self, link: LinkId, transfer: Transfer) {
        match transfer {
            Transfer::List => self.send(link, "", Body::List),
            Transfer::Content(name) => self.send_content(link, &name),
            Transfer::Fetch(name) => {
                let key = key_of(&name).to_owned();
                self.send_message(link, &Message { key, names: vec![name], body: Body::Fetch });
            }
            Transfer::Offer(name) => {
                if let Some(Revision { obtained_at, is_revoked }) = self.newest_valid(&name) {
                    self.send(
                        link,
                        key_of(&name),
                        Body::Offer { name: name.clone(), obtained_at, is_revoked },
                    );
                }
            }
        }
    }

    /// Sends the records of a name, or the accounts of a CA.
    fn send_content(&mut self, link: LinkId, name: &str) {
        let records = self.peers.records(name);
        let accounts = lock(&self.peers.accounts).get(name).cloned().unwrap_or_default();

        for body in records.into_iter().chain(accounts.into_iter().map(Body::Account)) {
            self.send(link, key_of(name), body);
        }
    }

    fn send(&mut self, link: LinkId, key: &str, body: Body) {
        self.send_message(link, &Message { key: key.to_owned(), names: Vec::new(), body });
    }

    fn send_message(&mut self, link: LinkId, message: &Message) {
        if let Some(link) = self.links.get_mut(&link) {
            link.send(message);
        }
    }

    fn link_ids(&self) -> BTreeSet<LinkId> {
        self.links.keys().copied().collect()
    }

    /// `name` may also be the key of an account.
    fn is_managed(&self, name: &str) -> bool {
        lock(&self.peers.names).contains_key(name) || lock(&self.peers.accounts).contains_key(name)
    }

    /// The newest certificate of a name that has not expired.
    fn newest_valid(&self, name: &str) -> Option<Revision> {
        let now = unix_time();
        let names = lock(&self.peers.names);
        let records = names.get(name)?.borrow();
        records.iter().filter_map(|record| Some(record.valid(now)?.revision())).max()
    }
}

impl OwnKey {
    fn stop_awaiting(&mut self, link: LinkId) {
        let Some(barrier) = &mut self.barrier else { return };
        barrier.awaited.remove(&link);
        if barrier.awaited.is_empty() {
            self.barrier = None;
        }
    }
}

fn key_of(name: &str) -> &str {
    name.strip_prefix("*.").unwrap_or(name)
}

/// Returns whether any was newer.
fn merge_all(known: &mut Vec<Record>, replicas: &[Record]) -> bool {
    let mut has_changed = false;
    for replica in replicas {
        has_changed |= merge_replica(known, replica);
    }
    has_changed
}
