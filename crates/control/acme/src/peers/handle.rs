//! What renewal tasks use to claim a name, and to replicate their steps.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use evenkeel_config::CertificateName;
use evenkeel_peer_channel::PeerChannel;
use evenkeel_state::ChallengeResponse;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{Notify, mpsc, oneshot, watch};
use tokio::time::{Instant, sleep};

use super::link::Transfer;
use super::message::Body;
use crate::clock::unix_time;
use crate::schedule::HOUR;
use crate::storage::records::{Record, Records, StoredAccount, merge_replica};

/// Beyond this number of names, no more are added on demand.
pub(crate) const MAX_NAMES: usize = 100_000;
/// After the start, and after a peer was lost, nothing is claimed for so long. A peer that is alive
/// has connected by then, and has said what it owns.
pub(super) const SETTLE_TIME: Duration = Duration::from_secs(1);
/// For each peer that ranks higher, so that the first claim is usually the only one.
const RANK_DELAY: Duration = Duration::from_millis(100);
const CLAIM_RETRY_DELAY: Duration = Duration::from_millis(300);
/// The period of the limit on failed validations.
const FAILURE_TTL: i64 = HOUR;
const MAX_FAILED_NAMES: usize = 1_000;

/// What a task has to say.
pub(super) enum Command {
    /// Responds with the number of peers that rank higher.
    Position(String, oneshot::Sender<usize>),
    Claim(String, oneshot::Sender<Option<Claim>>),
    /// Responds once all peers have applied it.
    Replicate(String, Body, oneshot::Sender<()>),
}

/// The records of a name that may go to other nodes, and those that came from them.
pub(crate) type SharedRecords = watch::Sender<Vec<Record>>;

/// The other nodes, of which there may be none.
pub(crate) struct Peers {
    pub(super) channel: Arc<PeerChannel>,
    commands: mpsc::Sender<Command>,
    pub(super) connected: AtomicUsize,
    /// Nothing is claimed before this time.
    pub(super) settled_at: Mutex<Instant>,
    /// For all peers; at most two for each name.
    pub(super) outgoing: Mailbox<BTreeSet<Transfer>>,
    /// For the manager: names that peers have, and that are not managed here.
    pub(super) unmanaged: Mailbox<BTreeMap<CertificateName, Vec<Record>>>,
    pub(super) names: Mutex<HashMap<CertificateName, SharedRecords>>,
    /// On-demand names that were given up. A peer that gets the next handshake continues their
    /// back-off.
    failed: Mutex<HashMap<CertificateName, Vec<Record>>>,
    /// For the key of each configured CA: the accounts that are known, this node's own last.
    pub(super) accounts: Mutex<HashMap<String, Vec<StoredAccount>>>,
}

/// The right to order, until it is dropped.
pub(crate) struct Claim {
    key: String,
    commands: mpsc::Sender<Command>,
    /// Dropping it tells the exchange, without needing room in a queue.
    _release: oneshot::Sender<()>,
}

/// A collection that one task takes as a whole. Writers never wait, and duplicates merge.
#[derive(Default)]
pub(super) struct Mailbox<T> {
    content: Mutex<T>,
    changed: Notify,
}

impl<T: Default> Mailbox<T> {
    pub(super) fn update<R>(&self, change: impl FnOnce(&mut T) -> R) {
        change(&mut lock(&self.content));
        self.changed.notify_one();
    }

    /// Cancel-safe.
    pub(super) async fn take(&self) -> T {
        self.changed.notified().await;
        std::mem::take(&mut lock(&self.content))
    }
}

/// No host name has an underscore.
fn account_key(folder: &str) -> String {
    format!("_account.{folder}")
}

pub(super) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock()
}

/// Offers a task's records to peers. Each node has its own `local` CA.
pub(crate) fn share(shared: &SharedRecords, records: &Records) {
    let local = evenkeel_config::IssuerChoice::Local.name();
    shared.send_if_modified(|known| {
        for record in records.all.iter().filter(|record| record.folder != local) {
            merge_replica(known, record);
        }
        // Only changes from peers concern the task.
        false
    });
}

impl Peers {
    pub(super) fn new(channel: Arc<PeerChannel>, commands: mpsc::Sender<Command>) -> Self {
        Self {
            channel,
            commands,
            connected: AtomicUsize::new(0),
            settled_at: Mutex::new(Instant::now()),
            outgoing: Mailbox::default(),
            unmanaged: Mailbox::default(),
            names: Mutex::default(),
            failed: Mutex::default(),
            accounts: Mutex::default(),
        }
    }

    /// Tells the peers that this node has a new certificate.
    pub(crate) fn offer(&self, name: &CertificateName) {
        self.outgoing.update(|all| all.insert(Transfer::Offer(name.to_string())));
    }

    /// Requests a name's records, which include its private key.
    pub(crate) fn fetch(&self, name: &CertificateName) {
        self.outgoing.update(|all| all.insert(Transfer::Fetch(name.to_string())));
    }

    /// Makes the peers offer all of their certificates again.
    pub(crate) fn request_offers(&self) {
        self.outgoing.update(|all| all.insert(Transfer::List));
    }

    /// Waits for names that only peers manage. They have records once they were fetched. Cancel-safe.
    pub(crate) async fn next_unmanaged(&self) -> BTreeMap<CertificateName, Vec<Record>> {
        self.unmanaged.take().await
    }

    /// Whether any is configured or connected.
    pub(crate) fn has_others(&self) -> bool {
        self.channel.counts() != (0, 0)
    }

    /// This node's name, if it has peers.
    pub(crate) fn own_name(&self) -> Option<String> {
        self.has_others().then(|| self.channel.own().name.clone())
    }

    /// Whether more than half of all nodes are connected, including this one.
    pub(crate) fn has_majority(&self) -> bool {
        let (_, expected) = self.channel.counts();
        2 * (self.connected.load(Relaxed) + 1) > expected + 1
    }

    /// Delays claims, because the list of peers has changed.
    pub(crate) fn expect_changes(&self) {
        *lock(&self.settled_at) = Instant::now() + SETTLE_TIME;
    }

    /// Marks a name as wanted here, for as long as the result lives.
    pub(crate) fn register(
        &self,
        name: &CertificateName,
    ) -> (SharedRecords, watch::Receiver<Vec<Record>>) {
        let (records, changes) = watch::channel(Vec::new());
        lock(&self.names).insert(name.clone(), records.clone());
        (records, changes)
    }

    /// Drops the records of a name whose task has ended, unless it has failed recently.
    pub(crate) fn forget(&self, name: &CertificateName) {
        let mut names = lock(&self.names);
        let Some(shared) = names.get(name).filter(|shared| shared.is_closed()) else { return };
        let records = shared.borrow().clone();
        names.remove(name);

        let since = unix_time() - FAILURE_TTL;
        let is_recent = |records: &[Record]| {
            records
                .iter()
                .filter_map(|record| record.failure.as_ref())
                .any(|one| since < one.failed_at)
        };
        if is_recent(&records) {
            let mut failed = lock(&self.failed);
            failed.retain(|_, records| is_recent(records));
            if failed.len() < MAX_FAILED_NAMES {
                failed.insert(name.clone(), records);
            }
        }
    }

    /// What this node knows of a name.
    pub(super) fn records(&self, name: &str) -> Option<Body> {
        if let Some((name, records)) = lock(&self.names).get_key_value(name) {
            return Some(records_body(name, &records.borrow()));
        }
        lock(&self.failed).get_key_value(name).map(|(name, records)| records_body(name, records))
    }

    /// Marks a CA as used here, and notes this node's account.
    pub(crate) fn set_account(&self, folder: &str, own: Option<StoredAccount>) {
        let mut accounts = lock(&self.accounts);
        let known = accounts.entry(account_key(folder)).or_default();
        known.retain(|other| Some(other) != own.as_ref());
        known.extend(own);
    }

    pub(crate) fn accounts(&self, folder: &str) -> Vec<StoredAccount> {
        lock(&self.accounts).get(&account_key(folder)).cloned().unwrap_or_default()
    }

    /// A wildcard shares the claim of its base, as it shares its TXT record. `None` if another node
    /// has it.
    pub(crate) async fn claim_name(&self, name: &CertificateName) -> Option<Claim> {
        self.claim(name.base().to_owned()).await
    }

    /// Waits for the right to register an account.
    pub(crate) async fn claim_account(&self, folder: &str) -> Claim {
        self.wait_for_claim(account_key(folder)).await
    }

    /// Waits until no other order, on any node, uses this TXT record.
    pub(crate) async fn claim_record(&self, record: &str) -> Claim {
        self.wait_for_claim(format!("_record.{record}")).await
    }

    async fn wait_for_claim(&self, key: String) -> Claim {
        loop {
            if let Some(claim) = self.claim(key.clone()).await {
                return claim;
            }
            sleep(CLAIM_RETRY_DELAY).await;
        }
    }

    async fn claim(&self, key: String) -> Option<Claim> {
        let (reply, position) = oneshot::channel();
        self.commands.send(Command::Position(key.clone(), reply)).await.ok()?;
        sleep(RANK_DELAY * position.await.ok()?.min(10) as u32).await;

        let (reply, decided) = oneshot::channel();
        self.commands.send(Command::Claim(key, reply)).await.ok()?;
        decided.await.ok()?
    }
}

impl Claim {
    pub(super) fn new(peers: &Peers, key: String, release: oneshot::Sender<()>) -> Self {
        Self { key, commands: peers.commands.clone(), _release: release }
    }

    pub(crate) async fn replicate_records(&self, name: &CertificateName, records: Vec<Record>) {
        self.replicate(records_body(name, &records)).await;
    }

    pub(crate) async fn replicate_account(&self, account: StoredAccount) {
        self.replicate(Body::Account(account)).await;
    }

    /// It is withdrawn with the claim.
    pub(crate) async fn replicate_challenge(&self, response: ChallengeResponse) {
        self.replicate(Body::Challenge(Some(response.into()))).await;
    }

    async fn replicate(&self, body: Body) {
        let (reply, applied) = oneshot::channel();
        let _ = self.commands.send(Command::Replicate(self.key.clone(), body, reply)).await;
        let _ = applied.await;
    }
}

fn records_body(name: &CertificateName, records: &[Record]) -> Body {
    let records = records.iter().map(|record| (record.folder.clone(), record.clone())).collect();
    Body::Records { name: name.to_string(), records }
}
