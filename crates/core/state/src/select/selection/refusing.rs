//! Keeps a target that turns its clients away from attracting more than its share.
//!
//! Such a target always has room and looks idle. Two rules apply while another target works:
//!
//! * The target gets no client that could wait for a working target, apart from tests.
//! * If the algorithm goes by load, a TCP target gets only a part of the clients that it would get.
//!   The others show whether its siblings reply to them.
//!
//! If all refusals went to one address, or were for one page, the rules apply only to that.

use std::sync::atomic::Ordering::Relaxed;

use evenkeel_balance::{Algorithm, HashKey, Loads, PickContext, Table, TargetIndex, pick};
use evenkeel_types::SplitMix64;

use super::PoolLoads;
use crate::clock::uptime;
use crate::pools::pool::Pool;
use crate::pools::target::Target;

/// The most targets that are looked at, which bounds the cost in a large pool.
const MAX_SIBLINGS: usize = 64;
/// A TCP target that does not reply keeps one in this many clients. They are drawn at random, since
/// a fixed pattern could coincide with that of a faulty client.
const KEPT_CLIENT_INTERVAL: u64 = 4;

impl Pool {
    /// The target for a client for which the algorithm has picked the `refusing` one. `None` if the
    /// client should wait.
    #[cold]
    pub(super) fn instead_of_refusing(
        &self,
        refusing: TargetIndex,
        tier: &Table,
        loads: &PoolLoads<'_>,
        context: PickContext,
    ) -> Option<TargetIndex> {
        if loads.tried.is_last_resort || !self.avoids_refusing_targets() {
            return Some(refusing);
        }

        let mut working = self.working_siblings(refusing, loads).peekable();
        if working.peek().is_none() {
            return Some(refusing);
        }

        let live = &self.target_slots[refusing.0 as usize].live;
        let free = working.find(|slot| loads.admits(*slot));
        let keeps_client = if free.is_none() || self.live.waiting() > 0 {
            live.record.refusals.take_test(uptime())
        } else {
            let is_drawn = SplitMix64::new(!context.random).below(KEPT_CLIENT_INTERVAL) == 0;
            is_drawn || live.record.replies.streak() == 0 || !self.chooses_by_load()
        };
        if keeps_client {
            return Some(refusing);
        }
        if free.is_none() {
            self.live.held_back_us.store(uptime().as_micros() as u64, Relaxed);
            return None;
        }

        let mut tried = *loads.tried;
        tried.add(refusing);
        let second = pick(tier, &PoolLoads { tried: &tried, ..*loads }, context);
        second.filter(|slot| !self.is_refusing(*slot)).or(free)
    }

    /// The TCP target without replies that gets this connection in place of the `picked` one. The
    /// algorithm may have sent it only connections that get no reply anywhere, such as PostgreSQL's
    /// cancel requests, so consecutive connections show whether it works.
    #[cold]
    pub(super) fn suspect_to_test(
        &self,
        picked: TargetIndex,
        loads: &PoolLoads<'_>,
    ) -> Option<TargetIndex> {
        let slot = TargetIndex(self.live.unreplied_suspect.load(Relaxed));
        let picked = &self.targets[picked.0 as usize];

        let takes_test = self.targets.get(slot.0 as usize).is_some_and(|suspect| {
            self.avoids_refusing_targets()
                && self.canary.is_none()
                && suspect.priority == picked.priority
                && suspect.tier(self.fail_open) == Some(0)
                && loads.admits(slot)
                && suspect.live.record.replies.take_test()
        });
        if !takes_test {
            self.live.unreplied_suspect.store(u32::MAX, Relaxed);
        }
        takes_test.then_some(slot)
    }

    #[inline]
    pub(super) fn is_refusing(&self, slot: TargetIndex) -> bool {
        self.target_slots[slot.0 as usize].live.record.refusals.is_refusing()
    }

    /// A hash keeps its clients on their target, and `passive = false` asks for no reaction to errors.
    fn avoids_refusing_targets(&self) -> bool {
        let config = &self.config;
        let is_hashed =
            config.algorithm.key() != HashKey::None || config.custom_algorithm.is_some();
        !is_hashed && (config.passive.is_some() || config.chooses_by_latency())
    }

    fn chooses_by_load(&self) -> bool {
        use Algorithm::{Auto, LeastConnections, P2c, PeakEwma};
        matches!(self.config.algorithm, Auto | LeastConnections | P2c | PeakEwma)
    }

    /// The untried targets of the same priority that serve their clients.
    fn working_siblings(
        &self,
        refusing: TargetIndex,
        loads: &PoolLoads<'_>,
    ) -> impl Iterator<Item = TargetIndex> {
        let own = &self.targets[refusing.0 as usize];
        let needs_reply = own.live.record.replies.streak() > 0;
        // A sibling's first replies may be on their way. Nobody waits for it until they have arrived.
        let may_reply = |other: &Target| {
            let replies = &other.live.record.replies;
            replies.is_replying() || (replies.streak() == 0 && other.max_connections.is_none())
        };

        self.available_slots().take(MAX_SIBLINGS).filter(move |slot| {
            let other = &self.targets[slot.0 as usize];
            other.priority == own.priority
                && other.tier(self.fail_open) == Some(0)
                && !loads.tried.contains(*slot)
                && !other.live.record.refusals.is_refusing()
                && (!needs_reply || may_reply(other))
        })
    }
}
