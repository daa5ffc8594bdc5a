//! Notices that two nodes have the same virtual address, as when a firewall drops VRRP.
//!
//! The last message of a node that has died also lists the address. So a node repeats its message
//! while the lists overlap, and only an overlap that the peer keeps confirming is a conflict.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use evenkeel_config::VirtualRouter;
use evenkeel_state::{Registry, RouterLive, RouterRole};
use parking_lot::Mutex;
use tokio::time::sleep;

/// How often the roles are read, and an overlap is confirmed.
pub(super) const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// During a failover, the lists overlap for a shorter time.
const MIN_OVERLAP_TIME: Duration = Duration::from_secs(3);

/// The virtual addresses that this process has.
pub(super) fn held(registry: &Registry) -> BTreeSet<IpAddr> {
    let routers = active_routers(registry);
    routers.iter().flat_map(|(router, _)| &router.addresses).map(|(address, _)| *address).collect()
}

/// The virtual addresses of one peer.
pub(super) struct Overlap {
    peer: String,
    claim: Mutex<Claim>,
}

#[derive(Default)]
struct Claim {
    addresses: BTreeSet<IpAddr>,
    /// The first of the consecutive messages that have listed an address of this process.
    overlaps_since: Option<Duration>,
}

impl Overlap {
    pub(super) fn new(peer: String) -> Self {
        Self { peer, claim: Mutex::default() }
    }

    /// Completes when the peer should be told again that this process has the addresses `own`.
    pub(super) async fn needs_confirmation(&self, own: &BTreeSet<IpAddr>) {
        if own.is_empty() {
            return std::future::pending().await;
        }

        sleep(CHECK_INTERVAL).await;
        while self.claim.lock().addresses.is_disjoint(own) {
            sleep(CHECK_INTERVAL).await;
        }
    }

    /// The peer has listed its addresses.
    pub(super) fn handle_claim(
        &self,
        registry: &Registry,
        addresses: &BTreeSet<IpAddr>,
        now: Duration,
    ) {
        let mut contested = active_routers(registry);
        contested.retain(|(router, _)| addresses.iter().any(|ip| router.has_address(*ip)));

        let mut claim = self.claim.lock();
        claim.addresses.clone_from(addresses);
        if contested.is_empty() {
            claim.overlaps_since = None;
        } else if now >= *claim.overlaps_since.get_or_insert(now) + MIN_OVERLAP_TIME {
            let conflict = format!("node {} is active too", self.peer);
            for (_, live) in contested {
                live.report_conflict(conflict.clone(), CHECK_INTERVAL);
            }
        }
    }
}

fn active_routers(registry: &Registry) -> Vec<(Arc<VirtualRouter>, Arc<RouterLive>)> {
    let snapshot = registry.snapshot();
    let active = snapshot.config.routers.iter().filter_map(|router| {
        let live = registry.routers().find(router.name.as_str())?;
        let is_active =
            live.status().role == RouterRole::Active && !live.is_handed_over.load(Relaxed);
        is_active.then(|| (Arc::clone(router), live))
    });
    active.collect()
}
