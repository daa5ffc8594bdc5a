//! Virtual routers (VRRP): addresses that one of several machines has, so that clients find a
//! balancer although any of them may fail.
//!
//! Owns: the messages between the machines (`advertisement`, `report_message`), the election of the
//! active one (`election`, `rivals`) for routers that move together (`group`), holding an address
//! (`addresses`) and announcing where it is (`announce`), what this machine can serve (`fitness`,
//! `reachability`, `score`) and how that compares with the others (`standing`, `peers`), whether it
//! receives anything (`reception`), and following the interface (`network`) and the configuration. It
//! ends the connections to an address that moves (`departure`).
//!
//! Does not know: what the addresses are used for, or the protocols of their connections.

mod addresses;
mod advertisement;
mod announce;
mod checksum;
mod departure;
mod election;
mod error;
mod fitness;
mod group;
mod hooks;
mod network;
mod node;
mod own_address;
mod peers;
mod reachability;
mod reception;
mod report_message;
mod rivals;
mod score;
mod standing;
mod thread;
mod warnings;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use evenkeel_config::VirtualRouter;
use evenkeel_state::{InheritedRole, Registry, RouterRole};
use evenkeel_types::RouterName;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tracing::warn;

pub use crate::announce::announcement;
use crate::group::membership::Groups;
use crate::node::RouterNode;
use crate::thread::ElectionThread;

pub use departure::AcceptGate;
pub use hooks::HookRunner;

/// Exceeds the longest departure that a configuration allows.
const STOP_TIMEOUT: Duration = Duration::from_secs(20);

/// Takes part in the elections of all configured virtual routers until dropped; then the addresses
/// are released to other machines at once. `before` holds their states in the process that this one
/// replaces.
pub async fn run(
    registry: Arc<Registry>,
    programs: HookRunner,
    gate: Arc<AcceptGate>,
    mut before: BTreeMap<RouterName, InheritedRole>,
) {
    let mut changes = registry.subscribe();
    let mut tasks = JoinSet::new();
    let mut thread = None;
    let groups = Arc::new(Groups::default());
    let mut running: BTreeMap<RouterName, watch::Sender<Arc<VirtualRouter>>> = BTreeMap::new();
    loop {
        drop(changes.borrow_and_update());
        let config = Arc::clone(&registry.snapshot().config);
        // A node ends when its sender is gone.
        running.retain(|name, _| config.routers.iter().any(|router| router.name == *name));
        for router in &config.routers {
            let Some(sender) = running.get(&router.name) else {
                let (sender, receiver) = watch::channel(Arc::clone(router));
                let node = RouterNode::new(
                    Arc::clone(&registry),
                    Arc::clone(&gate),
                    Arc::clone(&groups),
                    receiver,
                );
                thread = thread.or_else(start_thread);
                let runtime =
                    thread.as_ref().map_or_else(Handle::current, |own| own.runtime.clone());
                tasks.spawn_on(node.run(programs.clone(), before.remove(&router.name)), &runtime);
                running.insert(router.name.clone(), sender);
                continue;
            };
            sender.send_if_modified(|known| {
                let is_new = **known != **router;
                if is_new {
                    *known = Arc::clone(router);
                }
                is_new
            });
        }
        before.clear();
        tokio::select! {
            _ = changes.changed() => {}
            Some(_) = tasks.join_next() => {}
        }
    }
}

/// Ends the connections to this machine's addresses, and leaves the addresses to other machines.
/// After an upgrade, it returns at once.
pub async fn stop(registry: &Registry) {
    for (_, live) in registry.routers().list() {
        live.request_stop();
    }

    departure::wait_while(STOP_TIMEOUT, || {
        registry.routers().list().iter().any(|(_, live)| {
            live.status().role == RouterRole::Active && !live.is_handed_over.load(Relaxed)
        })
    })
    .await;
}

fn start_thread() -> Option<ElectionThread> {
    let report = |error| warn!("vrrp: no thread, so reloads may delay advertisements: {error}");
    ElectionThread::start().map_err(report).ok()
}
