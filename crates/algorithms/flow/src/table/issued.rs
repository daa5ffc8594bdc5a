//! Sessions that a target has issued. They outrank the entries that only record our own choice.

use std::time::Duration;

use evenkeel_types::TargetId;

use super::AffinityTable;
use crate::key::ClientKey;

impl AffinityTable {
    /// Binds a session to the target that has issued it, whatever was known before.
    pub fn issue(&mut self, key: ClientKey, issuer: TargetId, now: Duration) {
        self.has_issued = true;
        self.put(key, issuer, now);
        if let Some(cell) = self.find(key) {
            self.records.at_mut(self.index.record(cell)).mark_issued(issuer);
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

    /// Clients can make up any number of values, which must not displace issued sessions. So once the
    /// table is half full, a guess can only take the place of the oldest entry, if that is dispensable.
    pub(super) fn make_room_for_guess(&mut self, key: ClientKey, now: Duration) -> bool {
        if self.len() < self.capacity as usize / 2 || self.find(key).is_some() {
            return true;
        }

        let now_ns = self.advance(now);
        let Some(oldest) = self.records.oldest() else { return true };
        if self.records.at(oldest).is_issued() && !self.is_expired(oldest, now_ns) {
            return false;
        }

        self.evict_down_to(self.len() - 1);
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn made_up_values_displace_no_session() {
        let key = |number: u32| ClientKey::from(std::net::IpAddr::from(number.to_be_bytes()));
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
