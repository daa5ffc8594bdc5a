//! Selects targets for clients that connect to them directly after a DNS response. Nothing is
//! leased, since we never learn when such a client is done.
//!
//! A response has only targets of the best available priority. Most clients use its first address, so
//! affinity or the pool's algorithm decides that one, and further picks fill the rest. With the targets
//! `a` and `b`, a backup `c` and round robin, the responses are `a b`, then `b a`, and never have `c`.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use evenkeel_balance::{Algorithm, HashKey, Loads, PickContext, TargetIndex, hash_ip, pick};
use evenkeel_config::{AffinitySource, ClientKey, DnsService, OnAllDown, RateLimit};
use evenkeel_rate_limit::{Quota, Rate};
use evenkeel_types::{PoolName, SplitMix64, Weight};

use crate::access::limits::RateLimiter;
use crate::pools::affinity_table::AffinityTables;
use crate::pools::pool::{FIRST_DOWN_TIER, Pool};
use crate::pools::target::{Target, TargetStatus};
use crate::select::selection::{PoolLoads, SelectionContext, TriedTargets};

/// How many turns in a row round robin leaves to targets of the other address family.
const MAX_SKIPPED_TURNS: usize = 64;

/// The address family that a client queries.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AddressFamily {
    /// IPv4.
    V4,
    /// IPv6.
    V6,
    /// Both.
    Any,
}

impl AddressFamily {
    fn of(self, target: &Target) -> impl Iterator<Item = SocketAddr> {
        target
            .resolved()
            .iter()
            .copied()
            .filter(move |at| self == Self::Any || at.is_ipv4() == (self == Self::V4))
    }
}

/// What a DNS listener keeps until its configuration changes.
#[derive(Debug)]
pub(crate) struct DnsListenerState {
    limiter: Option<RateLimiter>,
    /// Round-robin counters per name and family. Clients query A and AAAA in pairs, so with one
    /// counter each type would always get the same of two targets.
    turns: Box<[[AtomicU64; 3]]>,
}

impl DnsListenerState {
    pub(crate) fn new(config: &DnsService, old: Option<&Self>, now: Duration) -> Self {
        let limiter = config.responses_per_second.map(|count| {
            let quota = Quota { rate: Rate::per_second(count), burst: count };
            RateLimiter::new(
                &RateLimit { max_delay: None, shared: false, key: ClientKey::Address, quota },
                old.and_then(|old| old.limiter.as_ref()),
                now,
            )
        });
        Self { limiter, turns: config.names.iter().map(|_| Default::default()).collect() }
    }
}

/// The pools behind the names of a DNS listener. Names are known by their index in the
/// configuration.
#[derive(Debug)]
pub struct DnsPools {
    pools: Vec<Arc<Pool>>,
    /// Each of them once.
    distinct: Vec<Arc<Pool>>,
    live: Arc<DnsListenerState>,
}

impl DnsPools {
    /// Builds the view for the snapshot with this generation, and records which targets are
    /// available in it.
    pub(crate) fn new(
        config: &DnsService,
        live: Arc<DnsListenerState>,
        all: &HashMap<PoolName, Arc<Pool>>,
        generation: u64,
    ) -> Option<Self> {
        let pools: Vec<_> =
            config.names.iter().map(|name| all.get(&name.pool).cloned()).collect::<Option<_>>()?;
        let mut distinct = pools.clone();
        distinct.sort_by_key(|pool| pool.number);
        distinct.dedup_by_key(|pool| pool.number);
        for target in distinct.iter().flat_map(|pool| &pool.targets) {
            if target.status() == TargetStatus::Available {
                target.live.last_available.store(generation, Relaxed);
            }
        }
        Some(Self { pools, distinct, live })
    }

    /// The response rate limit, if there is one.
    pub fn limiter(&self) -> Option<&RateLimiter> {
        self.live.limiter.as_ref()
    }

    /// The addresses of all targets, available or not.
    pub fn addresses(&self) -> impl Iterator<Item = &SocketAddr> {
        self.distinct.iter().flat_map(|pool| &pool.targets).flat_map(|target| target.resolved())
    }

    /// Whether the response for a name depends on the client's address.
    pub fn depends_on_client(&self, name: usize) -> bool {
        let pool = &self.pools[name];
        matches!(pool.config.algorithm.key(), HashKey::ClientIp | HashKey::ClientIpPort)
            || clients(pool).is_some()
    }

    /// At most `max` addresses of available targets, the best one first; empty if they all have
    /// the other family, and `None` if no target is available. `is_unverified` means that the
    /// client address is only what the query claims. Such an address is not stored, since an
    /// attacker could displace all real clients; a hash replaces affinity instead.
    pub fn select_addresses(
        &self,
        name: usize,
        family: AddressFamily,
        context: &SelectionContext,
        is_unverified: bool,
        max: usize,
    ) -> Option<Vec<SocketAddr>> {
        let pool = &*self.pools[name];
        // A query cannot wait, but has the addresses refreshed for the next one.
        pool.awaits_fresh_addresses();
        let tried = TriedTargets::default();
        let loads = PoolLoads { pool, tried: &tried, now: context.now, is_upgrade: false };
        let of_any_family = AnswerCandidates::best(&loads)?;
        let mut candidates = of_any_family.of_family(family);

        // A bound client gets the same further addresses each time.
        let hash = context.affinity_addr.map_or(0, hash_ip);
        let bound = of_any_family.bound_target(context, is_unverified);
        let mut random = SplitMix64::new(if bound.is_some() { hash } else { context.random });
        let mut draw =
            || PickContext { sequence: random.next_u64(), hash, random: random.next_u64() };

        let turns = &self.live.turns[name][family as usize];
        let chosen = bound.or_else(|| of_any_family.in_turn(family, turns, draw()));
        if !is_unverified
            && let (Some(clients), Some(ip), Some(slot)) =
                (clients(pool), context.affinity_addr, chosen)
        {
            clients.remember(ip, candidates.target(slot).id, context.now);
        }

        // A client stays bound to a target that has no address of the queried family.
        let mut first = chosen.filter(|slot| candidates.admits(*slot));
        let mut addresses = Vec::new();
        while addresses.len() < max
            && let Some(slot) = first.take().or_else(|| candidates.pick(draw()))
        {
            let target = candidates.target(slot);
            addresses.extend(family.of(target).take(max - addresses.len()));
            candidates.taken.push(slot);

            target.live.count_start(context.worker);
            target.live.counters(context.worker).ended.add(1);
        }
        Some(addresses)
    }

    /// The addresses to respond with although no target is available; `None` if there are none to
    /// give. Targets that an operator has taken out are never included.
    pub fn fallback_addresses(
        &self,
        name: usize,
        family: AddressFamily,
        policy: OnAllDown,
    ) -> Option<impl Iterator<Item = SocketAddr>> {
        let failed = self.pools[name].targets.iter().filter(|target| {
            matches!(target.status(), TargetStatus::Down(_) | TargetStatus::Open(_))
                && !target.is_staged()
                && target.weight != Weight::ZERO
        });
        let seen = |target: &Arc<Target>| target.live.last_available.load(Relaxed);
        let last = failed.clone().map(seen).max()?;
        let since = match policy {
            OnAllDown::All => 0,
            OnAllDown::LastKnown => last,
            OnAllDown::ServFail => return None,
        };
        Some(
            failed
                .filter(move |target| seen(target) >= since)
                .flat_map(move |target| family.of(target)),
        )
    }
}

/// The pool's affinity table, if it is keyed by client address.
fn clients(pool: &Pool) -> Option<&AffinityTables> {
    let affinity = pool.config.affinity.as_ref()?;
    pool.clients.as_deref().filter(|_| matches!(affinity.by, AffinitySource::ClientIp))
}

/// Weighted rendezvous hashing, for a pool whose table is that of another algorithm.
fn by_hash(pool: &Pool, hash: u64, serves: impl Fn(&TargetIndex) -> bool) -> Option<TargetIndex> {
    let score = |target: &Target| {
        let roll =
            SplitMix64::new(hash ^ u64::from(target.id.0)).next_u64() as f64 / u64::MAX as f64;
        roll.ln() / f64::from(target.reported_weight())
    };
    let all = (0..).map(TargetIndex).zip(&pool.targets).filter(|(slot, _)| serves(slot));
    all.map(|(slot, target)| (slot, score(target)))
        .max_by(|a, b| a.1.total_cmp(&b.1))
        .map(|(slot, _)| slot)
}

/// The targets that may still be added to a response.
struct AnswerCandidates<'p> {
    loads: &'p PoolLoads<'p>,
    tier: usize,
    family: AddressFamily,
    priority: Option<u16>,
    taken: Vec<TargetIndex>,
}

impl<'p> AnswerCandidates<'p> {
    fn target(&self, slot: TargetIndex) -> &'p Target {
        &self.loads.pool.targets[slot.0 as usize]
    }

    /// The targets with the best available priority. Backups stay out of a response while a preferred
    /// target is available, whatever its family.
    fn best(loads: &'p PoolLoads<'p>) -> Option<Self> {
        // The last tiers hold the targets that are down, which `on_all_down` handles.
        let tier =
            loads.pool.tiers[..FIRST_DOWN_TIER].iter().position(|table| !table.is_empty())?;
        let all =
            Self { loads, tier, family: AddressFamily::Any, priority: None, taken: Vec::new() };

        let preferred = all.pick(PickContext { sequence: 0, hash: 0, random: 0 })?;
        Some(Self { priority: Some(all.target(preferred).priority), ..all })
    }

    fn of_family(&self, family: AddressFamily) -> Self {
        Self { family, taken: Vec::new(), ..*self }
    }

    fn pick(&self, context: PickContext) -> Option<TargetIndex> {
        pick(&self.loads.pool.tiers[self.tier], self, context)
    }

    /// The target to which affinity binds the client. Unlike a proxied client, it leaves a draining
    /// target, which would otherwise never be idle.
    fn bound_target(&self, context: &SelectionContext, is_unverified: bool) -> Option<TargetIndex> {
        let pool = self.loads.pool;
        let clients = clients(pool)?;
        let ip = context.affinity_addr?;
        let serves = |slot: &TargetIndex| {
            self.admits(*slot) && self.target(*slot).tier(pool.fail_open) == Some(self.tier)
        };

        if !is_unverified {
            let remembered = clients.lookup(ip, context.now)?.target;
            return pool.slots.get(&remembered).copied().filter(serves);
        }
        match pool.config.algorithm.key() {
            // The algorithm itself keeps the client on one target.
            HashKey::ClientIp | HashKey::ClientIpPort => None,
            _ => by_hash(pool, hash_ip(ip), serves),
        }
    }

    /// The algorithm's choice within a family.
    fn in_turn(
        &self,
        family: AddressFamily,
        turns: &AtomicU64,
        context: PickContext,
    ) -> Option<TargetIndex> {
        let next_turn = || PickContext { sequence: turns.fetch_add(1, Relaxed), ..context };

        // Round robin skips the turns of the other family's targets. Giving them to their neighbours
        // would distort the weights.
        if self.loads.pool.config.algorithm == Algorithm::RoundRobin {
            for _ in 0..MAX_SKIPPED_TURNS {
                if let Some(slot) = self.pick(next_turn())
                    && family.of(self.target(slot)).next().is_some()
                {
                    return Some(slot);
                }
            }
        }
        self.of_family(family).pick(next_turn())
    }
}

impl Loads for AnswerCandidates<'_> {
    fn admits(&self, slot: TargetIndex) -> bool {
        let target = self.target(slot);
        self.priority.is_none_or(|priority| priority == target.priority)
            && self.family.of(target).next().is_some()
            && !self.taken.contains(&slot)
    }

    fn in_flight(&self, slot: TargetIndex) -> u32 {
        self.loads.in_flight(slot)
    }

    fn in_flight_in_all(&self) -> u64 {
        self.loads.in_flight_in_all()
    }

    fn latency_us(&self, slot: TargetIndex) -> u32 {
        self.loads.latency_us(slot)
    }
}
