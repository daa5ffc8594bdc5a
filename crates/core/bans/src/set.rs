//! The bans in force, as workers look them up.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use evenkeel_types::untranslated;
use xxhash_rust::xxh3::xxh3_64;

use crate::network::Network;
use crate::table::BanTable;

/// A change copies the list of shards and one shard. In a full table, they are about equally long.
const SHARDS: usize = 512;

/// An immutable view of a [`BanTable`]. Successive views share the shards that have not changed.
#[derive(Debug, Clone)]
pub struct BanSet {
    /// The prefix lengths that may occur.
    prefixes: Vec<u8>,
    shards: Vec<Arc<Shard>>,
    /// The table's counts when this was made.
    changes: u64,
    expired: u64,
}

type Shard = HashMap<Network, Arc<[ActiveBan]>>;

#[derive(Debug)]
struct ActiveBan {
    listener: Option<String>,
    until: Duration,
    /// It is automatic, and covers further addresses than that of the offender.
    is_widened: bool,
}

impl BanSet {
    /// The table's present state.
    pub fn of(table: &BanTable, now: Duration) -> Self {
        Self { expired: table.expired, ..Self::default() }.updated(table, now)
    }

    /// The same, at the cost of the changes since `self` was made from this table.
    #[must_use]
    pub fn updated(&self, table: &BanTable, now: Duration) -> Self {
        // The table no longer knows which entries have expired.
        if self.expired != table.expired {
            return Self::of(table, now);
        }

        let mut set = Self { changes: table.changes(), ..self.clone() };
        for network in table.changed(self.changes).map(|key| key.network) {
            let bans = table.active_of(network, now).map(|(key, ban)| ActiveBan {
                listener: key.listener.clone(),
                until: ban.until,
                is_widened: ban.cause.is_some() && network.prefix < 128,
            });
            set.replace(network, bans.collect());
        }
        set
    }

    /// Whether nobody is banned.
    pub fn is_empty(&self) -> bool {
        self.shards.iter().all(|shard| shard.is_empty())
    }

    /// Whether an address is banned on a listener. One that `is_exempt` is not banned for the
    /// offences of others in its /64. The closures are called only for a listed address.
    pub fn contains(
        &self,
        listener: &str,
        ip: IpAddr,
        now: impl Fn() -> Duration,
        is_exempt: impl Fn() -> bool,
    ) -> bool {
        let applies = |ban: &ActiveBan| {
            ban.listener.as_deref().is_none_or(|name| name == listener)
                && now() < ban.until
                && !(ban.is_widened && is_exempt())
        };
        let inner = untranslated(ip);
        self.bans_of(ip).any(applies)
            || inner != ip.to_canonical() && self.bans_of(inner).any(applies)
    }

    fn bans_of(&self, ip: IpAddr) -> impl Iterator<Item = &ActiveBan> {
        let networks = self.prefixes.iter().map(move |prefix| Network::containing(ip, *prefix));
        let networks = networks.filter(move |network| network.contains(ip));
        networks
            .filter_map(|network| self.shards[shard_of(network)].get(&network))
            .flat_map(|bans| &**bans)
    }

    fn replace(&mut self, network: Network, bans: Arc<[ActiveBan]>) {
        let shard = Arc::make_mut(&mut self.shards[shard_of(network)]);
        if bans.is_empty() {
            shard.remove(&network);
            return;
        }

        shard.insert(network, bans);
        if !self.prefixes.contains(&network.prefix) {
            self.prefixes.push(network.prefix);
        }
    }
}

impl Default for BanSet {
    fn default() -> Self {
        let empty = Arc::default();
        Self { prefixes: Vec::new(), shards: vec![empty; SHARDS], changes: 0, expired: 0 }
    }
}

fn shard_of(network: Network) -> usize {
    xxh3_64(&network.bits.to_ne_bytes()) as usize % SHARDS
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use evenkeel_types::SplitMix64;

    use super::*;
    use crate::{BanKey, MAX_BANS};

    fn key(number: u64) -> BanKey {
        let network = Network::of_client(Ipv4Addr::from_bits(number as u32).into());
        BanKey { network, listener: None, is_shared: true }
    }

    #[test]
    fn a_change_in_a_full_table_copies_a_small_part() {
        let mut table = BanTable::new(1);
        for number in 1..MAX_BANS as u64 {
            assert!(table.set(key(number), Duration::MAX, None));
        }
        let before = BanSet::of(&table, Duration::ZERO);

        assert!(table.set(key(0), Duration::MAX, None));
        let after = before.updated(&table, Duration::ZERO);

        let copied = after.shards.iter().filter(|shard| Arc::strong_count(shard) == 1);
        assert!((1..300).contains(&copied.map(|shard| shard.len()).sum::<usize>()));
    }

    #[test]
    fn an_updated_set_agrees_with_the_table() {
        let mut random = SplitMix64::new(66);
        let mut table = BanTable::new(1);
        let mut set = BanSet::default();
        for now in (0..1_000).map(Duration::from_secs) {
            table.set(key(random.below(16)), now + Duration::from_secs(random.below(30)), None);
            if random.below(10) == 0 {
                table.expire(now);
            }
            set = set.updated(&table, now);

            for key in (0..16).map(key) {
                let is_banned = set.contains("web", key.network.address(), || now, || false);
                assert_eq!(is_banned, table.is_active(&key, now), "{now:?} {key:?}");
            }
        }
    }
}
