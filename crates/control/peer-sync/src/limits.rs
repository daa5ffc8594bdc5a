//! Rate limits and bans across nodes. Every node decides by itself, and tells the others afterwards.
//!
//! Owns: the messages of the peer channel's topics for limits and bans, the agreement on a seed,
//! and the timers that publish and expire bans.
//!
//! Does not know: how nodes find each other, or how budgets and bans are computed
//! (`evenkeel-rate-limit`, `evenkeel-bans`).

mod bans;
mod message;
mod rates;

use std::sync::Arc;

use evenkeel_peer_channel::{PeerChannel, Topic};
use evenkeel_state::Registry;

/// Subscribes at once, and returns the work, which lasts until it is dropped.
pub fn run(registry: Arc<Registry>, channel: Arc<PeerChannel>) -> impl Future<Output = ()> {
    let [for_limits, for_bans] = [Topic::Limits, Topic::Bans].map(|topic| channel.subscribe(topic));
    async move {
        tokio::join!(rates::run(&registry, &channel, for_limits), bans::run(&registry, for_bans));
    }
}
