//! Removes the TXT records that no order has removed: after a crash, after a failed clean-up, or
//! because their name was removed in the middle of its order.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use evenkeel_config::{CertificateName, DnsChallenge};
use evenkeel_state::Registry;
use hickory_proto::rr::Name;
use tokio::sync::Notify;
use tokio::time::timeout;
use tracing::{info, warn};

use crate::challenge::{MAX_GROWN_DELAY, claim_record};
use crate::clock::unix_time;
use crate::network::{Action, Network, TxtRecord};
use crate::peers::Peers;
use crate::schedule::{DAY, MINUTE};
use crate::storage::files::{StateDirs, blocking};
use crate::storage::published::PublishedRecord;

const INTERVAL: Duration = Duration::from_secs(600);
/// How long an order may use its record after the propagation. That order may belong to another
/// process, or may be about to be resumed while the CA is validating it.
const MAX_TIME_IN_USE: i64 = 15 * MINUTE;
/// After this time, a record that cannot be removed is left to the user.
const MAX_AGE: i64 = DAY;

pub(crate) struct LeftoverRecords {
    pub(crate) registry: Arc<Registry>,
    pub(crate) dirs: StateDirs,
    pub(crate) network: Arc<dyn Network>,
    pub(crate) peers: Arc<Peers>,
    /// Notified when the managed names have changed.
    pub(crate) names_changed: Arc<Notify>,
}

impl LeftoverRecords {
    pub(crate) async fn run(self) {
        loop {
            self.names_changed.notified().await;
            while self.remove_all().await {
                let _ = timeout(INTERVAL, self.names_changed.notified()).await;
            }
        }
    }

    /// Returns whether there may be more to remove later.
    async fn remove_all(&self) -> bool {
        let config = Arc::clone(&self.registry.snapshot().config);
        if config.listeners.iter().all(|listener| listener.automatic_tls().is_none())
            && config.issuers.is_empty()
        {
            return false;
        }

        let root: Arc<Path> = self.dirs.certificates(&config).into();
        let folder = Arc::clone(&root);
        for record in blocking(move || PublishedRecord::all(&folder)).await {
            let issuer = config.issuers.iter().find(|one| one.name.as_str() == record.issuer);
            let dns = issuer.and_then(|one| one.dns.as_ref()).filter(|dns| dns.listener.is_none());

            let is_settled = match dns {
                Some(dns) => self.remove(&root, dns, &record).await,
                None => give_up(&record, "its issuer can no longer change records"),
            };
            if is_settled {
                let root = Arc::clone(&root);
                blocking(move || record.forget(&root)).await;
            }
        }
        config.issuers.iter().any(|issuer| issuer.dns.is_some())
    }

    /// Returns whether the record needs no further attempt.
    async fn remove(&self, root: &Arc<Path>, dns: &DnsChallenge, known: &PublishedRecord) -> bool {
        let Ok(name) = Name::from_ascii(&known.name) else { return true };
        if self.may_be_in_use(dns, known) {
            return false;
        }

        // An order may have removed it, or added it again, while this waited for the claim.
        let _claim = claim_record(&self.peers, dns, &name).await;
        let (root, known) = (Arc::clone(root), known.clone());
        let Some(known) = blocking(move || known.stored(&root)).await else { return false };
        if self.may_be_in_use(dns, &known) {
            return false;
        }

        let record = TxtRecord { name, value: known.value.clone() };
        match self.network.update_record(dns, Action::Cleanup, &record).await {
            Ok(()) => {
                info!("removed the TXT record {}, which an order had left", known.name);
                true
            }
            Err(error) if unix_time() - known.added_at > MAX_AGE => give_up(&known, &error.message),
            Err(error) => {
                warn!("the TXT record {} was not removed: {error}", known.name);
                false
            }
        }
    }

    fn may_be_in_use(&self, dns: &DnsChallenge, record: &PublishedRecord) -> bool {
        let certificates = self.registry.automatic_certificates();
        let is_managed = CertificateName::new(&record.certificate)
            .is_some_and(|name| certificates.status(&name).is_some());
        let delay = dns.propagation_delay.max(dns.first_delay_on_demand());
        let waits = dns.propagation_timeout + delay.max(MAX_GROWN_DELAY);
        let longest = waits.as_secs().cast_signed() + MAX_TIME_IN_USE;

        is_managed && unix_time() - record.added_at < longest
    }
}

/// Returns `true`, for the record is settled.
fn give_up(record: &PublishedRecord, cause: &str) -> bool {
    let PublishedRecord { name, value, .. } = record;
    warn!("remove the TXT record {name} with the value {value} yourself: {cause}");
    true
}
