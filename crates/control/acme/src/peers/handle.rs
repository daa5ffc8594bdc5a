//! What renewal tasks use to claim a name, and to replicate their steps.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use evenkeel_config::CertificateName;
use evenkeel_net::peers::PeerChannel;
use evenkeel_state::ChallengeResponse;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::sleep;

use super::message::Body;
use crate::storage::records::{Record, Records, StoredAccount, merge_replica};

/// For each peer that ranks higher, so that the first claim is usually the only one.
const RANK_DELAY: Duration = Duration::from_millis(100);
const CLAIM_RETRY_DELAY: Duration = Duration::from_millis(300);

/// What a task has to say.
pub(super) enum Command {
    /// Responds with the number of peers that rank higher.
    Position(String, oneshot::Sender<usize>),
    Claim(String, oneshot::Sender<Option<Claim>>),
    /// Responds once all peers have applied it.
    Replicate(String, Body, oneshot::Sender<()>),
    Release(String),
    /// Peers are about to connect.
    Unsettle,
}

/// The records of a name that may go to other nodes, and those that came from them.
pub(crate) type SharedRecords = watch::Sender<Vec<Record>>;

/// The other nodes, of which there may be none.
pub(crate) struct Peers {
    pub(super) channel: Arc<PeerChannel>,
    /// Holds at most a few commands for each task.
    pub(super) commands: mpsc::UnboundedSender<Command>,
    pub(super) names: Mutex<HashMap<CertificateName, SharedRecords>>,
    /// For the key of each configured CA: the accounts that are known, this node's own last.
    pub(super) accounts: Mutex<HashMap<String, Vec<StoredAccount>>>,
}

/// The right to order, until it is dropped.
pub(crate) struct Claim {
    pub(super) key: String,
    pub(super) commands: mpsc::UnboundedSender<Command>,
}

/// No host name has an underscore.
fn account_key(folder: &str) -> String {
    format!("_account.{folder}")
}

pub(super) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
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
    /// This node's name, if it has peers.
    pub(crate) fn own_name(&self) -> Option<String> {
        (self.channel.counts() != (0, 0)).then(|| self.channel.own().name.clone())
    }

    /// Whether more than half of all nodes are connected, including this one.
    pub(crate) fn has_majority(&self) -> bool {
        let (connected, expected) = self.channel.counts();
        2 * (connected + 1) > expected + 1
    }

    /// Delays claims, because the list of peers has changed.
    pub(crate) fn expect_changes(&self) {
        let _ = self.commands.send(Command::Unsettle);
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

    /// Drops the records of a name whose task has ended.
    pub(crate) fn forget(&self, name: &CertificateName) {
        let mut names = lock(&self.names);
        if names.get(name).is_some_and(watch::Sender::is_closed) {
            names.remove(name);
        }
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
        self.commands.send(Command::Position(key.clone(), reply)).ok()?;
        sleep(RANK_DELAY * position.await.ok()?.min(10) as u32).await;
        let (reply, decided) = oneshot::channel();
        self.commands.send(Command::Claim(key, reply)).ok()?;
        decided.await.ok()?
    }
}

impl Claim {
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
        let _ = self.commands.send(Command::Replicate(self.key.clone(), body, reply));
        let _ = applied.await;
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        let _ = self.commands.send(Command::Release(std::mem::take(&mut self.key)));
    }
}

pub(super) fn records_body(name: &CertificateName, records: &[Record]) -> Body {
    let records = records.iter().map(|record| (record.folder.clone(), record.clone())).collect();
    Body::Records { name: name.to_string(), records }
}
