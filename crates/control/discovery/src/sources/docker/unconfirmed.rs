//! Removes the containers that stop while their daemon cannot be reached.
//!
//! A daemon that restarts stops its containers, and starts them in any order before its API responds. An
//! address that has failed meanwhile may therefore return as that of another container. With `live-restore`
//! none fails, and all stay in use.
//!
//! A container without requests or probes cannot fail, so its address is tested too. The test connects to
//! a port that no application uses, which the container's kernel refuses for as long as it has the address.

use std::collections::HashMap;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use evenkeel_net::task::spawn_in;
use evenkeel_state::{Registry, Snapshot, Target, has_containers};
use evenkeel_types::{Destination, DialAddr, Reason, TargetAddr};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The port of the discard protocol (RFC 863).
const UNUSED_PORT: u16 = 9;
/// Less than the time that a container takes to start.
const TEST_TIMEOUT: Duration = Duration::from_millis(250);
/// A service manager restarts a daemon long before this.
const MAX_TEST_TIME: Duration = Duration::from_mins(5);

/// The containers of the last listing, while no events confirm them.
pub(super) struct UnconfirmedContainers {
    /// The ID of each container by its name.
    ids: HashMap<String, String>,
    /// Each returns the IDs of the containers at its address if that has vanished.
    tests: JoinSet<Vec<String>>,
}

impl UnconfirmedContainers {
    /// Tests their addresses until the result is dropped.
    pub(super) fn new(ids: HashMap<String, String>, registry: &Registry) -> Self {
        let snapshot = registry.snapshot();
        let mut by_address = HashMap::<IpAddr, Vec<String>>::new();
        for (target, id) in targets(&snapshot, &ids) {
            if let TargetAddr::Ip(address) = target.address {
                by_address.entry(address.ip()).or_default().push(id.clone());
            }
        }

        let mut tests = JoinSet::new();
        for (ip, ids) in by_address.into_iter().filter(|(ip, _)| !ip.is_loopback()) {
            spawn_in(&mut tests, async move { if vanishes(ip).await { ids } else { Vec::new() } });
        }
        Self { ids, tests }
    }

    /// Passes the IDs of the containers that cannot be reached to `remove`, until that returns true.
    pub(super) async fn remove_unreachable(
        &mut self,
        registry: &Registry,
        mut remove: impl FnMut(&[String]) -> bool,
    ) {
        loop {
            let snapshot = registry.snapshot();
            let failed = targets(&snapshot, &self.ids).filter(|(target, _)| is_unreachable(target));
            let mut failed: Vec<String> = failed.map(|(_, id)| id.clone()).collect();
            while let Some(vanished) = self.tests.try_join_next() {
                failed.extend(vanished.unwrap_or_default());
            }
            if !failed.is_empty() && remove(&failed) {
                return;
            }

            drop(snapshot);
            sleep(POLL_INTERVAL).await;
        }
    }
}

/// The targets that are one of these containers, each with its ID.
fn targets<'s>(
    snapshot: &'s Snapshot,
    ids: &'s HashMap<String, String>,
) -> impl Iterator<Item = (&'s Target, &'s String)> {
    let pools = snapshot.pools.values().filter(|pool| has_containers(&pool.config));
    pools
        .flat_map(|pool| &pool.targets)
        .filter_map(|target| Some((&**target, ids.get(target.name.as_ref()?.as_str())?)))
}

/// Returns true once an address stops responding. One that does not respond at first is behind a firewall.
async fn vanishes(ip: IpAddr) -> bool {
    let address = DialAddr::Addresses([SocketAddr::new(ip, UNUSED_PORT)].into());
    let destination = Destination::new(address, None, TEST_TIMEOUT);
    let begun = Instant::now();
    let mut has_responded = false;

    while begun.elapsed() < MAX_TEST_TIME {
        match evenkeel_net::connect(&destination).await.map(drop).map_err(|error| error.reason) {
            Ok(()) | Err(Reason::ConnectRefused) => has_responded = true,
            Err(Reason::ConnectTimeout | Reason::Unreachable) => return has_responded,
            Err(_) => {}
        }
        sleep(POLL_INTERVAL).await;
    }
    false
}

fn is_unreachable(target: &Target) -> bool {
    use Reason::{ConnectRefused, ConnectTimeout, ProbeRefused, ProbeTimeout, Unreachable};

    let live = &target.live;
    let has_failed_dial = live.failures_in_a_row() > 0
        && matches!(live.last_failure(), Some(ConnectRefused | ConnectTimeout | Unreachable));
    has_failed_dial
        || matches!(target.status().reason(), Some(ProbeRefused | ProbeTimeout | Unreachable))
}
