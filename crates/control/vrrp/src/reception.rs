//! Whether this machine receives anything on the interface of a virtual router.
//!
//! Silence proves nothing, so two harmless tests decide: `link` asks the neighbours for a frame, and
//! `firewall` sends a packet to this machine. A test counts as failed only while nothing else arrives.

mod firewall;
mod link;
mod silence;

use std::convert::Infallible;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use evenkeel_state::{Registry, uptime};
use tokio::sync::watch;
use tokio::time::{MissedTickBehavior, interval};

use self::firewall::FirewallTest;
use self::link::LinkTest;
use self::silence::TICK;
use crate::election::Availability;
use crate::network::Station;

/// The results of the tests.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Reception {
    /// What a failed test means for the election.
    pub(crate) fault: Option<Availability>,
    /// Since when no traffic has arrived.
    pub(crate) silent_since: Option<Duration>,
    /// When the firewall has last dropped an advertisement of an active machine.
    pub(crate) dropped_at: Option<Duration>,
    /// The firewall drops the test packets, but that proves nothing.
    pub(crate) is_firewall_untested: bool,
}

/// Keeps `result` up to date. `senders` gets the sender of each advertisement.
pub(crate) async fn monitor(
    registry: Arc<Registry>,
    mut stations: watch::Receiver<Option<Station>>,
    mut senders: watch::Receiver<Option<IpAddr>>,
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
        let Some(index) = index else { return std::future::pending().await };

        let mut link = LinkTest::default();
        let mut firewall = FirewallTest::default();
        let mut dropped_at = None;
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
                link.handle_advertisement(&station, sender);
                firewall.handle_advertisement();
            }

            link.tick(&station);
            firewall.tick(&station, &registry).await;
            if firewall.take_dropped_advertisement(&station) {
                dropped_at = Some(uptime());
            }

            // An advertisement that has arrived during the tests disproves them.
            let fault = if senders.has_changed().unwrap_or(false) {
                None
            } else if link.has_failed() {
                Some(Availability::Deaf)
            } else {
                firewall.has_failed().then_some(Availability::Filtered)
            };
            publish(Reception {
                fault,
                silent_since: link.silent_since(),
                dropped_at,
                is_firewall_untested: firewall.is_switched_off(),
            });
        }
    }
}
