//! Sessions that a target has issued. They outrank the entries that only record our own choice.

use std::time::Duration;

use evenkeel_types::{SplitMix64, TargetId};

use super::AffinityTable;
use crate::key::ClientKey;
use crate::records::ClientRecord;

/// Guesses may exceed the capacity by an eighth, so that they have room in a table full of sessions.
const RESERVE_DIVISOR: u32 = 8;
/// A ninth of a full table is guesses, so this many draws practically never miss them all.
const MAX_DRAWS: usize = 256;

impl AffinityTable {
    /// Binds a session to the target that has issued it, whatever was known before.
    pub fn issue(&mut self, key: ClientKey, issuer: TargetId, now: Duration) {
        let known = self.find(key).map(|cell| self.records.at(self.index.record(cell)));
        if !known.is_some_and(ClientRecord::is_issued) {
            self.advance(now);
            self.evict_sessions_down_to(self.capacity.saturating_sub(1) as usize);
        }

        self.put(key, issuer, now);
        if let Some(cell) = self.find(key) {
            let record = self.records.at_mut(self.index.record(cell));
            self.issued += usize::from(!record.is_issued());
            record.mark_issued(issuer);
        }
    }

    /// A removed target has returned with another ID. Takes time for each entry of the table.
    pub fn restore_target(&mut self, old: TargetId, new: TargetId) {
        for record in 0..self.len() as u32 {
            let record = self.records.at_mut(record);
            if record.first == old {
                record.first = new;
                record.target = new;
            }
        }
    }

    /// The most entries. Issued sessions can fill the whole capacity.
    pub(super) fn max_len(&self) -> usize {
        let reserve = if self.issued == 0 { 0 } else { self.capacity.div_ceil(RESERVE_DIVISOR) };
        self.capacity.saturating_add(reserve) as usize
    }

    /// Clients can make up any number of values, so guesses get at most half of a table with sessions.
    pub(super) fn make_room_for_guess(&mut self, key: ClientKey, now: Duration) {
        let guesses = self.len() - self.issued;
        if guesses >= self.capacity.div_ceil(2) as usize && self.find(key).is_none() {
            self.advance(now);
            self.evict_guesses_down_to(self.len().saturating_sub(1));
        }
    }

    /// Removes the oldest entries until only `count` issued sessions are left.
    pub(super) fn evict_sessions_down_to(&mut self, count: usize) {
        while self.issued > count
            && let Some(record) = self.records.oldest()
        {
            self.evict(record);
        }
    }

    /// Removes guesses until the table has only `len` entries.
    pub(super) fn evict_guesses_down_to(&mut self, len: usize) {
        while self.len() > len
            && let Some(record) = self.replaceable_guess()
        {
            self.evict(record);
        }
    }

    /// The oldest entry if that is a guess, and otherwise a random guess. A search for the oldest guess
    /// would take time for each issued session.
    fn replaceable_guess(&self) -> Option<u32> {
        let oldest = self.records.oldest()?;
        let mut random = SplitMix64::new(self.seed ^ self.evictions);
        let drawn = (0..MAX_DRAWS).map(|_| random.below(self.len() as u64) as u32);

        let mut candidates = std::iter::once(oldest).chain(drawn);
        Some(candidates.find(|record| !self.records.at(*record).is_issued()).unwrap_or(oldest))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(number: u32) -> ClientKey {
        ClientKey::from(std::net::IpAddr::from(number.to_be_bytes()))
    }

    #[test]
    fn a_guess_is_remembered_however_full_the_table_is() {
        for sessions in [1, 50, 60, 100, 300] {
            let mut table = AffinityTable::new(100, Duration::ZERO, 1);
            for session in 0..sessions {
                table.issue(key(session), TargetId(1), Duration::ZERO);
            }

            for guess in 1_000..2_000 {
                table.remember(key(guess), TargetId(2), Duration::ZERO);
                assert!(table.peek(key(guess), Duration::ZERO).is_some(), "{sessions} {guess}");
            }

            let mut newest = sessions.saturating_sub(100)..sessions;
            assert!(newest.all(|session| table.peek(key(session), Duration::ZERO).is_some()));
        }
    }

    #[test]
    fn expired_cookies_displace_no_session_that_is_issued_or_learned_between_them() {
        let mut table = AffinityTable::new(100, Duration::ZERO, 1);
        let mut peer = table.clone();
        let now = Duration::from_secs(9);

        for session in 0..100 {
            table.issue(key(session), TargetId(1), now);
            for guess in (1_000 * (session + 1)..).take(20) {
                table.remember(key(guess), TargetId(2), now);
                peer.remember(key(guess), TargetId(2), now);
            }
        }
        for update in table.issued_updates(Duration::ZERO, false, now) {
            peer.learn(crate::AffinityUpdate { age: now, ..update }, now);
            peer.remember(key(999), TargetId(2), now);
        }

        for mut own in [table, peer] {
            own.set_limits(100, Duration::ZERO);
            assert!((0..100).all(|session| own.peek(key(session), now).is_some()));
            assert!(own.len() <= 113, "{}", own.len());
        }
    }

    #[test]
    fn made_up_values_displace_no_session() {
        let mut table = AffinityTable::new(100, Duration::ZERO, 1);
        for session in 0..50 {
            table.issue(key(session), TargetId(1), Duration::ZERO);
            (0..200).for_each(|n| {
                table.remember(key(1_000 * (session + 1) + n), TargetId(2), Duration::ZERO);
            });
        }

        assert!((0..50).all(|session| table.peek(key(session), Duration::ZERO).is_some()));
    }
}
