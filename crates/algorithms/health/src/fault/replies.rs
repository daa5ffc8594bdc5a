//! On which of its latest TCP connections a target has replied.
//!
//! Workers race without a lock, which can lose the result of one connection.

use std::num::NonZeroU32;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU32, AtomicU64};
use std::time::Duration;

use super::unreplied::UnrepliedStreak;

/// How many connections a target gets out of turn during one streak.
const TESTS_PER_STREAK: u32 = 3;

/// The results of a target's last 64 connections.
#[derive(Debug, Default)]
pub struct ReplyHistory {
    /// One bit for each connection, set if it had no reply. The lowest bit is the latest.
    unreplied: AtomicU64,
    /// How many of those bits are in use.
    connections: AtomicU32,
    /// One bit for each client of the current streak, chosen by its hash.
    streak_clients: AtomicU64,
    streak_begun_us: AtomicU64,
    tests_left: AtomicU32,
    replied_us: AtomicU64,
    replied_client: AtomicU32,
}

impl ReplyHistory {
    /// How many of the latest connections had no reply, up to 64.
    pub fn streak(&self) -> u32 {
        self.unreplied.load(Relaxed).trailing_ones()
    }

    /// Returns true if the target has replied on its last connection.
    pub fn is_replying(&self) -> bool {
        self.connections.load(Relaxed) > 0 && self.streak() == 0
    }

    /// Returns true for the first few callers during a streak.
    pub fn take_test(&self) -> bool {
        self.streak() > 0
            && self.tests_left.try_update(Relaxed, Relaxed, |left| left.checked_sub(1)).is_ok()
    }

    /// Records the first reply on a connection.
    pub fn record_reply(&self, client: Option<NonZeroU32>, now: Duration) {
        self.push(false);
        self.replied_us.store(now.as_micros() as u64, Relaxed);
        self.replied_client.store(client.map_or(0, NonZeroU32::get), Relaxed);
    }

    /// Records a connection without a reply, and compares the streak with the other targets.
    pub fn record_no_reply(
        &self,
        client: Option<NonZeroU32>,
        siblings: &mut dyn Iterator<Item = &Self>,
        now: Duration,
    ) -> UnrepliedStreak {
        if self.streak() == 0 {
            self.streak_clients.store(0, Relaxed);
            self.tests_left.store(TESTS_PER_STREAK, Relaxed);
            self.streak_begun_us.store(now.as_micros() as u64, Relaxed);
        }
        self.push(true);

        let client = client.map_or(0, NonZeroU32::get);
        let own_bit = 1u64 << (client % 64);
        let clients = (self.streak_clients.fetch_or(own_bit, Relaxed) | own_bit).count_ones();
        let mut streak = UnrepliedStreak { length: self.streak(), clients, ..Default::default() };

        let begun_us = self.streak_begun_us.load(Relaxed);
        for sibling in siblings {
            streak.usual.bad += u64::from(sibling.unreplied.load(Relaxed).count_ones());
            streak.usual.total += u64::from(sibling.connections.load(Relaxed));

            if sibling.is_replying() && sibling.replied_us.load(Relaxed) > begun_us {
                streak.has_working_sibling = true;
                streak.is_client_served_elsewhere |= sibling.replied_client.load(Relaxed) == client;
            }
        }
        streak
    }

    pub(super) fn clear(&self) {
        self.unreplied.store(0, Relaxed);
        self.connections.store(0, Relaxed);
    }

    fn push(&self, is_unreplied: bool) {
        self.unreplied.store(self.unreplied.load(Relaxed) << 1 | u64::from(is_unreplied), Relaxed);
        self.connections.store(u64::BITS.min(self.connections.load(Relaxed) + 1), Relaxed);
    }
}
