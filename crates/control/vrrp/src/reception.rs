//! Whether this machine receives anything on the interface of a virtual router.
//!
//! Silence proves nothing, so it only starts two harmless tests: `link` asks the neighbours for a
//! frame, and `firewall` sends a packet to this machine. The machine is deaf while one of them fails
//! and nothing else arrives. `admission` notices a firewall that drops only the clients.

mod admission;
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

pub(crate) use self::admission::Admission;
use self::admission::AdmissionTest;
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

/// The results of the tests.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Reception {
    pub(crate) is_deaf: bool,
    pub(crate) admission: Admission,
}

/// Keeps `result` up to date. `senders` gets the sender of each advertisement.
pub(crate) async fn monitor(
    registry: Arc<Registry>,
    mut stations: watch::Receiver<Option<Station>>,
    mut senders: watch::Receiver<Option<Peer>>,
    roles: watch::Receiver<RouterRole>,
    result: watch::Sender<Reception>,
) -> Infallible {
    let publish = |latest| result.send_if_modified(|old| std::mem::replace(old, latest) != latest);
    loop {
        publish(Reception::default());
        let index = stations
            .wait_for(Option::is_some)
            .await
            .ok()
            .and_then(|station| station.as_ref().map(|station| station.interface.index()));
        let Some(index) = index else { std::future::pending().await };

        let mut link = LinkTest::default();
        let mut firewall = FirewallTest::default();
        let mut admission = AdmissionTest::default();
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
                link.handle_advertisement(&station, &registry, sender.address);
                firewall.handle_advertisement(sender);
            }

            link.tick(&station);
            let role = *roles.borrow();
            firewall.tick(&station, &registry, role).await;
            publish(Reception {
                is_deaf: link.has_failed() || firewall.has_failed(),
                admission: admission.tick(&station, &registry, role),
            });
        }
    }
}
