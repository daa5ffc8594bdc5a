//! Divides requests between pools: by affinity first, then by share among the healthiest pools.

use std::net::IpAddr;
use std::sync::Arc;

use evenkeel_balance::hash_bytes;
use evenkeel_config::ClientKey;
use evenkeel_http1::{FieldKind, Fields};
use evenkeel_types::TargetId;

use crate::clock::uptime;
use crate::pools::pool::{Pool, TIERS};

/// Several pools, each with its share.
#[derive(Debug, Clone)]
pub struct PoolSplit {
    shares: Arc<[Share]>,
    /// Whether any pool has affinity.
    has_affinity: bool,
    /// What keeps a client in the same pool.
    pub by: Option<ClientKey>,
}

#[derive(Debug)]
struct Share {
    pool: Arc<Pool>,
    weight: u32,
}

/// A request's place in a split, which it keeps over its attempts.
#[derive(Debug, Clone, Copy, Default)]
pub struct SplitDraw {
    bits: u64,
    /// `bits` come from the request's value of `split_by`.
    is_keyed: bool,
    /// One bit for each pool that has failed the request.
    excluded: u32,
}

impl SplitDraw {
    /// For a client with this key, or else for these random bits.
    pub fn new(key: Option<&[u8]>, random: u64) -> Self {
        Self { bits: key.map_or(random, hash_bytes), is_keyed: key.is_some(), excluded: 0 }
    }

    /// Keeps the request from this pool. Returns `false` if it is not among the first 32, which are
    /// all that can be excluded.
    pub fn exclude(&mut self, index: usize) -> bool {
        self.excluded |= bit(index);
        bit(index) != 0
    }
}

fn bit(index: usize) -> u32 {
    u32::try_from(index).ok().and_then(|index| 1_u32.checked_shl(index)).unwrap_or(0)
}

impl PoolSplit {
    pub(crate) fn new(
        shares: impl Iterator<Item = (Arc<Pool>, u32)>,
        by: Option<ClientKey>,
    ) -> Self {
        let shares: Arc<[_]> = shares.map(|(pool, weight)| Share { pool, weight }).collect();
        let has_affinity = shares.iter().any(|share| share.pool.config.affinity.is_some());
        Self { shares, has_affinity, by }
    }

    /// The index of the pool for a request; `None` if all pools with a share are excluded.
    ///
    /// A pool with a share of 0 gets nothing, not even the clients that are bound to it, so that a
    /// release can be aborted.
    pub fn choose(
        &self,
        draw: SplitDraw,
        fields: &Fields<'_>,
        client: Option<IpAddr>,
    ) -> Option<usize> {
        if !self.has_affinity {
            return self.by_share(draw);
        }
        // The clients of an affinity table may share an address, so `split_by` knows them better.
        let by_table = || if draw.is_keyed { None } else { self.by_table(draw, fields, client) };
        self.by_cookie(draw, fields).or_else(by_table).or_else(|| self.by_share(draw))
    }

    /// The pools that leave their shares to healthier ones.
    pub fn avoided(&self) -> impl Iterator<Item = &Arc<Pool>> {
        let best = self.best_tier(SplitDraw::default());
        let pools = self.eligible(SplitDraw::default()).map(|(_, share)| &share.pool);
        pools.filter(move |pool| serving_tier(pool) > best)
    }

    pub(crate) fn pool(&self, index: usize) -> Option<&Arc<Pool>> {
        self.shares.get(index).map(|share| &share.pool)
    }

    pub(crate) fn pool_count(&self) -> usize {
        self.shares.len()
    }

    fn eligible(&self, draw: SplitDraw) -> impl Iterator<Item = (usize, &Share)> + Clone {
        let shares = self.shares.iter().enumerate();
        shares.filter(move |(index, share)| share.weight > 0 && draw.excluded & bit(*index) == 0)
    }

    fn best_tier(&self, draw: SplitDraw) -> usize {
        self.eligible(draw).map(|(_, share)| serving_tier(&share.pool)).min().unwrap_or(0)
    }

    /// A client that has changed pools has a cookie of each. Browsers send the newer one last
    /// (RFC 6265 §5.4).
    fn by_cookie(&self, draw: SplitDraw, fields: &Fields<'_>) -> Option<usize> {
        let lines = fields.values(FieldKind::Cookie).rev();
        lines.flat_map(|line| line.rsplit(|byte| *byte == b';')).find_map(|pair| {
            self.eligible(draw).find_map(|(index, Share { pool, .. })| {
                let (target, _) = pool.target_of_cookies(std::iter::once(pair))?;
                self.keeps_client(draw, pool, target).then_some(index)
            })
        })
    }

    /// The pool whose affinity table has seen the client last.
    fn by_table(
        &self,
        draw: SplitDraw,
        fields: &Fields<'_>,
        client: Option<IpAddr>,
    ) -> Option<usize> {
        let known = self.eligible(draw).filter_map(|(index, Share { pool, .. })| {
            let table = pool.clients.as_ref()?;
            let key = pool.table_key(pool.affinity_addr(fields, client)?, uptime());
            let entry = table.peek(key, uptime())?;
            self.keeps_client(draw, pool, entry.target).then_some((entry.last_seen, index))
        });
        known.max().map(|(_, index)| index)
    }

    /// Whether a client stays in the pool of this target: the target still serves its clients, as
    /// it does while it drains, or another one can take over.
    fn keeps_client(&self, draw: SplitDraw, pool: &Pool, target: TargetId) -> bool {
        let slot = pool.slots.get(&target);
        slot.is_some_and(|slot| pool.keeps_clients(&pool.targets[slot.0 as usize]))
            || serving_tier(pool) <= self.best_tier(draw)
    }

    /// A key always falls on the same point. If the shares change, only the clients between the old
    /// and the new ends get another pool; if a pool fails, only its own.
    fn by_share(&self, draw: SplitDraw) -> Option<usize> {
        let own = pick(self.eligible(SplitDraw::default()), draw.bits)?;
        let is_excluded = draw.excluded & bit(own) != 0;
        let tier = serving_tier(&self.shares[own].pool);
        if !is_excluded && (tier == 0 || tier <= self.best_tier(draw)) {
            return Some(own);
        }
        let best = self.best_tier(draw);
        let healthiest = self.eligible(draw).filter(|(_, share)| serving_tier(&share.pool) <= best);
        // Hashed again, because the clients of one pool all have similar bits.
        let other = pick(healthiest, hash_bytes(&draw.bits.to_le_bytes()));
        // Another worker may have taken a pool's last trial meanwhile.
        other.or_else(|| pick(self.eligible(draw), draw.bits))
    }
}

/// The index of the share on which `bits` fall.
fn pick<'s>(
    mut shares: impl Iterator<Item = (usize, &'s Share)> + Clone,
    bits: u64,
) -> Option<usize> {
    let total: u64 = shares.clone().map(|(_, share)| u64::from(share.weight)).sum();
    let point = ((u128::from(bits) * u128::from(total)) >> 64) as u64;
    let mut end = 0;
    shares.find_map(|(index, share)| {
        end += u64::from(share.weight);
        (point < end).then_some(index)
    })
}

/// The tier (see [`TIERS`]) that would serve a new client; lower is healthier. A pool that waits
/// for its agents comes after all tiers, and one without any usable target last.
fn serving_tier(pool: &Pool) -> usize {
    // A sleeping pool keeps its share, since only its clients wake it.
    if pool.awaits_start() {
        return 0;
    }

    // A half-open target needs its trials to recover, but takes nothing beyond them.
    let takes_requests = || {
        pool.targets.iter().zip(&pool.target_slots).any(|(target, slot)| {
            target.tier(pool.fail_open) == Some(0) && (!slot.is_trial() || slot.has_room())
        })
    };
    let serves = |tier: &usize| {
        !pool.tiers[*tier].is_empty()
            && (*tier > 0 || pool.config.breaker.is_none() || takes_requests())
    };
    (0..TIERS).find(serves).unwrap_or(TIERS + usize::from(!pool.awaits_agents()))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use evenkeel_config::{EmptySource, load};
    use evenkeel_types::{PoolName, SplitMix64};

    use super::*;
    use crate::Registry;

    /// A split between the pools `a`, `b` and `c`; those in `empty` have no target.
    fn split(shares: [u32; 3], empty: &str) -> PoolSplit {
        let names = ["a", "b", "c"];
        let pools = names.map(|name| {
            let targets = if empty.contains(name) { "" } else { "'192.0.2.1:80'" };
            format!("[pool.{name}]\ntargets = [{targets}]\n")
        });
        let text =
            format!("[listener.x]\nbind = ':1'\nprotocol = 'tcp'\npool = 'a'\n{}", pools.concat());
        let snapshot = Registry::new(1, load(&text, "x", &EmptySource).unwrap(), 1).snapshot();
        let pools = names.map(|name| Arc::clone(&snapshot.pools[&PoolName::new(name).unwrap()]));
        PoolSplit::new(pools.into_iter().zip(shares), None)
    }

    fn choose(split: &PoolSplit, key: Option<&[u8]>, random: u64) -> usize {
        split.by_share(SplitDraw::new(key, random)).unwrap()
    }

    #[test]
    fn pools_get_their_shares_and_clients_stay() {
        let before = split([90, 10, 0], "");
        let after = split([80, 20, 0], "");
        let mut random = SplitMix64::new(1);
        let mut counts = BTreeMap::<usize, u32>::new();
        for client in 0..10_000_u32 {
            *counts.entry(choose(&before, None, random.next_u64())).or_default() += 1;
            let key = client.to_string();
            let old = choose(&before, Some(key.as_bytes()), 0);
            let new = choose(&after, Some(key.as_bytes()), 0);
            assert!(old <= new, "{client} left the pool that grew");
            let again = choose(&before, Some(key.as_bytes()), random.next_u64());
            assert_eq!(old, again, "{client} did not stay");
        }
        assert!((8_800..9_200).contains(&counts[&0]) && counts.len() == 2, "{counts:?}");
        assert_eq!([0, u64::MAX].map(|bits| choose(&split([0, 1, 0], ""), None, bits)), [1, 1]);
    }

    #[test]
    fn only_the_clients_of_a_failed_pool_move_and_they_follow_the_shares() {
        let healthy = split([30, 60, 10], "");
        let failed = split([30, 60, 10], "b");
        let mut moved = [0_u32; 3];
        for client in 0..10_000_u32 {
            let mut draw = SplitDraw::new(Some(&client.to_le_bytes()), 0);
            let [old, new] = [&healthy, &failed].map(|split| split.by_share(draw).unwrap());
            assert!(old == new || old == 1, "{client} moved without need");
            moved[new] += u32::from(old == 1);
            assert!(draw.exclude(1));
            assert_eq!(healthy.by_share(draw), Some(new));
        }
        assert!((4_200..4_800).contains(&moved[0]) && moved[1] == 0, "{moved:?}");
    }

    #[test]
    fn a_pool_without_a_share_never_takes_over() {
        let split = split([100, 0, 0], "a");
        let mut draw = SplitDraw::new(None, 7);
        assert_eq!(split.by_share(draw), Some(0));
        assert!(draw.exclude(0) && !draw.exclude(32));
        assert_eq!(split.by_share(draw), None);
    }
}
