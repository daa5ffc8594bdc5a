//! Whether this machine receives anything on the interface of a virtual router.
//!
//! Silence proves nothing, so it only starts two harmless tests: `link` asks the neighbours for a
//! frame, and `firewall` sends a packet to this machine. The machine is deaf while one of them fails
//! and nothing else arrives.

mod firewall;
mod link;
pub(crate) mod silence;

use std::convert::Infallible;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use evenkeel_state::{Registry, RouterRole};
use tokio::sync::watch;
use tokio::time::{MissedTickBehavior, interval};

use self::firewall::FirewallTest;
use self::link::LinkTest;
use self::silence::TICK;
use crate::network::Station;

/// The machine that has sent an advertisement.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Peer {
    pub(crate) address: IpAddr,
    pub(crate) priority: u8,
    pub(crate) interval: Duration,
}

/// Keeps `is_deaf` up to date. `senders` gets the sender of each advertisement.
pub(crate) async fn monitor(
    registry: Arc<Registry>,
    mut stations: watch::Receiver<Option<Station>>,
    mut senders: watch::Receiver<Option<Peer>>,
    roles: watch::Receiver<RouterRole>,
    is_deaf: watch::Sender<bool>,
) -> Infallible {
    let publish = |latest| is_deaf.send_if_modified(|old| std::mem::replace(old, latest) != latest);
    loop {
        publish(false);
        let index = stations
            .wait_for(Option::is_some)
            .await
            .ok()
            .and_then(|station| station.as_ref().map(|station| station.interface.index()));
        let Some(index) = index else { std::future::pending().await };

        let mut link = LinkTest::default();
        let mut firewall = FirewallTest::default();
        let mut ticks = interval(TICK);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            let station = stations.borrow().clone();
            let Some(station) = station.filter(|station| station.interface.index() == index) else {
                break;
            };

            if senders.has_changed().unwrap_or(false)
                && let Some(sender) = *senders.borrow_and_update()
            {
                link.handle_advertisement(&station, sender.address);
                firewall.handle_advertisement(sender);
            }

            link.tick(&station);
            let role = *roles.borrow();
            firewall.tick(&station, &registry, role).await;
            publish(link.has_failed() || firewall.has_failed());
        }
    }
}
