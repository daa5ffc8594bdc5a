//! Selects a target for a request: by affinity first, then by the algorithm, tier by tier.

mod refusing;
mod substitute;

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering::{AcqRel, Acquire, Relaxed};
use std::time::Duration;

use evenkeel_balance::{
    Algorithm, HashKey, Loads, PickContext, ResponseHistory, TargetIndex, hash_bytes, hash_ip,
    hash_ip_port, pick,
};
use evenkeel_config::AffinitySource;
use evenkeel_http1::{Fields, cookie};
use evenkeel_types::{ClientAddr, SplitMix64, TargetId, Weight, WorkerId};

use crate::pools::hashes::{RequestedPage, hash_client};
use crate::pools::pool::{Canary, Pool, TargetSlot};
use crate::pools::target::{Target, TargetStatus};

/// The inputs to target selection.
#[derive(Debug, Clone, Copy)]
pub struct SelectionContext {
    /// The worker that selects.
    pub worker: WorkerId,
    /// For hashing and affinity.
    pub client: ClientAddr,
    /// Fresh random bits, for algorithms that use them.
    pub random: u64,
    /// Time since the process started.
    pub now: Duration,
    /// The target that this client's connection is bound to, if any.
    pub bound_target: Option<TargetId>,
    /// The client's key in the affinity table: its address, or a synthetic address derived from
    /// something else.
    pub affinity_addr: Option<IpAddr>,
    /// The request is for an upgraded connection, such as a WebSocket.
    pub is_upgrade: bool,
    /// What an HTTP request asks for, if the pool needs that.
    pub page: Option<RequestedPage>,
}

/// The affinity information in a request, for pools whose affinity depends on the request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AffinityKey {
    /// The client is bound to this target.
    Target(TargetId),
    /// Like `Target`, but by a cookie signed with an older secret. The client needs a new cookie
    /// before that secret is removed.
    Outdated(TargetId),
    /// The client's key in the affinity table or for `hash_by`, a synthetic address.
    Client(IpAddr),
    /// The request has no affinity information.
    Unknown,
}

impl AffinityKey {
    /// Maps a value to a unique local address (RFC 4193).
    pub fn of_value(value: &[u8]) -> Self {
        let number = (0xfd_u128 << 120) | u128::from(hash_bytes(value));
        Self::Client(IpAddr::V6(number.into()))
    }
}

/// The most targets that one request may try; the limit of `retry.attempts` is lower.
pub const MAX_ATTEMPTS: usize = 12;

/// The targets that this request has tried already.
#[derive(Debug, Clone, Copy, Default)]
pub struct TriedTargets {
    slots: [u32; MAX_ATTEMPTS],
    len: u8,
    /// All of them may be tried again.
    again: bool,
    /// The client cannot wait, so a target that turns its clients away is better than none.
    is_last_resort: bool,
    /// The slots of agents that cannot serve the client, as bits.
    pub(crate) excluded: u64,
}

impl TriedTargets {
    /// Records an attempt. Beyond [`MAX_ATTEMPTS`] it does nothing, since the caller's own limit
    /// ends the request long before.
    pub fn add(&mut self, slot: TargetIndex) {
        if let Some(free) = self.slots.get_mut(usize::from(self.len)) {
            *free = slot.0;
            self.len += 1;
        }
    }

    /// Starts a new round after every target has been tried, so that each may be tried again.
    pub(crate) fn begin_again(&mut self) {
        (self.len, self.again) = (0, true);
    }

    /// Records an attempt whose target is tried again.
    pub(crate) fn repeat(&mut self) {
        self.again = true;
    }

    /// The same targets, for a client that cannot wait.
    pub(crate) fn as_last_resort(&self) -> Self {
        Self { is_last_resort: true, ..*self }
    }

    /// The same targets, in another version of their pool.
    pub(crate) fn renumber(&mut self, new: impl Fn(TargetIndex) -> TargetIndex) {
        self.slots[..usize::from(self.len)]
            .iter_mut()
            .for_each(|slot| *slot = new(TargetIndex(*slot)).0);
    }

    /// Whether this slot was tried, or must not be.
    pub fn contains(&self, slot: TargetIndex) -> bool {
        self.excluded.unbounded_shr(slot.0) & 1 == 1
            || self.slots[..usize::from(self.len)].contains(&slot.0)
    }

    /// How many were tried.
    pub fn len(&self) -> usize {
        usize::from(self.len)
    }

    /// Whether this is the first attempt.
    pub fn is_empty(&self) -> bool {
        self.len == 0 && !self.again
    }
}

/// Why there is no lease now.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SelectError {
    /// Waiting does not help.
    NoTarget,
    /// Some target could serve, but is at its limit.
    Saturated,
}

/// The load information that the balancing algorithms can query per slot.
pub(crate) struct PoolLoads<'p> {
    pub(crate) pool: &'p Pool,
    pub(crate) tried: &'p TriedTargets,
    pub(crate) now: Duration,
    /// Upgraded connections are mostly idle, so they count as load only for further ones.
    pub(crate) is_upgrade: bool,
}

impl PoolLoads<'_> {
    fn has_room(&self, slot: TargetIndex) -> bool {
        let Some(target_slot) = self.pool.target_slots.get(slot.0 as usize) else { return false };
        !target_slot.is_limited() || target_slot.has_room()
    }
}

impl Loads for PoolLoads<'_> {
    fn admits(&self, slot: TargetIndex) -> bool {
        !self.tried.contains(slot) && self.has_room(slot)
    }

    fn in_flight(&self, slot: TargetIndex) -> u32 {
        self.pool.target_slots.get(slot.0 as usize).map_or(0, |TargetSlot { live, .. }| {
            if self.is_upgrade { live.in_flight() } else { live.active() }
        })
    }

    fn in_flight_in_all(&self) -> u64 {
        self.pool.live.in_flight()
    }

    fn latency_us(&self, slot: TargetIndex) -> u32 {
        self.pool
            .target_slots
            .get(slot.0 as usize)
            .map_or(0, |target_slot| target_slot.live.latency_estimate_us(self.now))
    }

    fn history(&self, slot: TargetIndex) -> Option<&ResponseHistory> {
        self.pool.target_slots.get(slot.0 as usize).map(|target_slot| &target_slot.live.history)
    }

    fn history_time(&self) -> Duration {
        self.now
    }
}

/// Why a target was selected.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SelectionCause {
    /// The client is bound to it: by a cookie, or because its connection is.
    Binding,
    /// Affinity remembers that the client was sent there.
    AffinityTable,
    /// It was the client's first one, and is available again.
    FailBack,
    /// The value of the header that affinity goes by.
    Header,
    /// The pool's algorithm.
    Algorithm,
}

/// A selected target. Its permit and the pool's permit are held.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Selection {
    pub(crate) slot: TargetIndex,
    pub(crate) by: SelectionCause,
    /// Another target was tried before.
    pub(crate) is_retry: bool,
    /// A client returning to its original target, which goes back into the affinity table if the
    /// attempt succeeds.
    pub(crate) returning: Option<IpAddr>,
    /// The failing target that this one stands in for.
    pub(crate) avoided: Option<TargetIndex>,
}

impl Pool {
    /// The affinity information in a request. `None` if affinity does not depend on the request.
    pub fn affinity_key(&self, fields: &Fields<'_>) -> Option<AffinityKey> {
        match &self.config.affinity.as_ref()?.by {
            AffinitySource::ClientIp => None,
            AffinitySource::Cookie(_) => {
                let wanted = self.target_of_cookies(fields.find_all("cookie"));
                Some(match wanted {
                    Some((target, true)) => AffinityKey::Target(target),
                    Some((target, false)) => AffinityKey::Outdated(target),
                    None => AffinityKey::Unknown,
                })
            }
            AffinitySource::Header(name) => {
                Some(fields.find(name).map_or(AffinityKey::Unknown, AffinityKey::of_value))
            }
            AffinitySource::ApplicationCookie(name) => {
                let value = cookie(fields, name).filter(|value| !value.is_empty());
                Some(value.map_or(AffinityKey::Unknown, AffinityKey::of_value))
            }
        }
    }

    /// The key of a request's client in the affinity table, if it has one.
    pub(crate) fn affinity_addr(
        &self,
        fields: &Fields<'_>,
        client: Option<IpAddr>,
    ) -> Option<IpAddr> {
        match self.affinity_key(fields) {
            None => client,
            Some(AffinityKey::Client(number)) => Some(number),
            Some(_) => None,
        }
    }

    /// Chooses a target now; never waits.
    pub(crate) fn choose(
        &self,
        context: &SelectionContext,
        tried: &TriedTargets,
    ) -> Result<Selection, SelectError> {
        self.decide::<true>(context, tried)
    }

    /// Binds a client to a target, although its request is served without one. Limits and pauses do
    /// not matter, since they only make a request wait for that target.
    pub(crate) fn assign(&self, context: &SelectionContext) -> Option<&Target> {
        let slot = self.own_slot(context).or_else(|| self.first_target(context))?;
        self.remember(context, slot);
        Some(&self.targets[slot.0 as usize])
    }

    /// The target for a new client, without a permit.
    fn first_target(&self, context: &SelectionContext) -> Option<TargetIndex> {
        let tried = &TriedTargets::default();
        if let Some(key) = context.affinity_addr
            && let Some(slot) = self.select_by_header_hash::<false>(key, context, tried)
        {
            return Some(slot);
        }

        let chosen = self.by_algorithm::<false>(context, tried);
        self.sequence.fetch_add(1, Relaxed);
        chosen.ok().or_else(|| self.available_slots().next())
    }

    /// Whether the staged targets of a deployment get a share of its clients.
    pub fn has_canary(&self) -> bool {
        self.canary.is_some()
    }

    /// Whether each client stays with one target, or with either a canary or the old targets.
    #[inline]
    pub fn binds_clients(&self) -> bool {
        self.config.affinity.is_some()
            || (self.canary.is_some() && self.config.algorithm.key() != HashKey::None)
    }

    /// Whether requests wait for the pool, or the next one could not have this target.
    pub fn is_contended(&self, target: Option<TargetId>) -> bool {
        let is_full =
            |slot: &TargetSlot| Some(slot.id) == target && slot.is_limited() && !slot.has_room();
        self.live.waiting() > 0
            || !self.try_reserve_pool::<false>()
            || self.target_slots.iter().any(is_full)
    }

    /// Selects a target. With `TAKES`, this takes its permit and advances the algorithm's sequence;
    /// without, nothing changes.
    pub(crate) fn decide<const TAKES: bool>(
        &self,
        context: &SelectionContext,
        tried: &TriedTargets,
    ) -> Result<Selection, SelectError> {
        if !self.try_reserve_pool::<TAKES>() {
            return Err(SelectError::Saturated);
        }
        let is_retry = !tried.is_empty();
        let plain =
            |by| move |slot| Selection { slot, by, is_retry, returning: None, avoided: None };
        let wanted = context.bound_target.and_then(|id| self.select_bound::<TAKES>(id, tried));
        let remembered = || self.select_by_affinity::<TAKES>(context, tried);
        let chosen = match wanted.map(plain(SelectionCause::Binding)).or_else(remembered) {
            Some(choice) => Ok(choice),
            None if self.waits_for_own_target(context, tried) => Err(SelectError::Saturated),
            None => {
                self.by_algorithm::<TAKES>(context, tried).map(plain(SelectionCause::Algorithm))
            }
        };

        match chosen {
            _ if !TAKES => {}
            Ok(own)
                if self.target_slots[own.slot.0 as usize].live.record.has_long_streak()
                    && self.avoidance().is_some() =>
            {
                // The client stays bound to its own target, which has its session.
                if own.returning.is_none() {
                    self.remember(context, own.slot);
                }
                return Ok(self.substitute(own, context, tried).unwrap_or(own));
            }
            // A returning client stays assigned to its current target until the original one is
            // known to work, so that a retry finds it.
            Ok(Selection { slot, returning: None, .. }) => self.remember(context, slot),
            Ok(_) => {}
            Err(_) => self.release_pool_permit(),
        }
        chosen
    }

    /// The target remembered for this client.
    fn select_by_affinity<const TAKES: bool>(
        &self,
        context: &SelectionContext,
        tried: &TriedTargets,
    ) -> Option<Selection> {
        let clients = self.clients.as_ref()?;
        let ip = context.affinity_addr?;
        let is_retry = !tried.is_empty();
        let plain =
            |by| move |slot| Selection { slot, by, is_retry, returning: None, avoided: None };
        let by_number = || {
            self.select_by_header_hash::<TAKES>(ip, context, tried)
                .map(plain(SelectionCause::Header))
        };
        let entry =
            if TAKES { clients.lookup(ip, context.now) } else { clients.peek(ip, context.now) };
        let Some(entry) = entry else { return by_number() };
        let fail_back = self.config.affinity.as_ref().is_some_and(|affinity| affinity.fail_back);
        if (fail_back || entry.is_issued)
            && entry.first != entry.target
            && let Some(slot) = self.select_previous::<TAKES>(entry.first, tried)
        {
            return Some(Selection {
                slot,
                by: SelectionCause::FailBack,
                is_retry,
                returning: Some(ip),
                avoided: None,
            });
        }

        // The session exists only at its issuer, so an earlier substitute is no way around a limit.
        let has_substitute = entry.is_issued && entry.first != entry.target;
        if has_substitute
            && self.serving_slot(entry.first).is_some()
            && self.waits_for_own_target(context, tried)
        {
            return None;
        }

        self.select_previous::<TAKES>(entry.target, tried)
            .map(plain(SelectionCause::AffinityTable))
            .or_else(|| if self.waits_for_own_target(context, tried) { None } else { by_number() })
    }

    /// Whether a client whose target is at its limit waits for it.
    #[inline]
    pub(crate) fn has_affinity_wait(&self) -> bool {
        let affinity = self.config.affinity.as_ref();
        affinity.is_some_and(|affinity| affinity.wait.unwrap_or(!self.config.limits.fair))
    }

    /// Whether such a client moves to another target once it cannot wait any longer.
    pub(crate) fn moves_after_wait(&self) -> bool {
        self.config.affinity.as_ref().is_some_and(|affinity| affinity.wait.is_none())
    }

    /// Returns true if the client waits for its target, and only a limit can keep it from that.
    #[inline]
    fn waits_for_own_target(&self, context: &SelectionContext, tried: &TriedTargets) -> bool {
        self.has_affinity_wait() && self.is_own_target_eligible(context, tried)
    }

    /// Kept out of line, so that its caller is inlined and pools without affinity make no call.
    #[inline(never)]
    fn is_own_target_eligible(&self, context: &SelectionContext, tried: &TriedTargets) -> bool {
        if tried.is_last_resort && self.moves_after_wait() {
            return false;
        }
        let Some(slot) = self.own_slot(context) else { return false };

        let target = &self.targets[slot.0 as usize];
        let is_on_trial = matches!(target.status(), TargetStatus::HalfOpen(_));
        !tried.contains(slot) && !target.emergency && !is_on_trial
    }

    /// The target that a client is bound to or remembered with, if that keeps its clients.
    pub(crate) fn own_slot(&self, context: &SelectionContext) -> Option<TargetIndex> {
        if let Some(bound) = context.bound_target {
            return self.serving_slot(bound);
        }

        let entry = self.clients.as_ref()?.peek(context.affinity_addr?, context.now)?;
        let issuer = self.serving_slot(entry.first).filter(|_| entry.is_issued);
        issuer.or_else(|| self.serving_slot(entry.target))
    }

    /// The slot of a target that keeps its clients.
    pub(super) fn serving_slot(&self, id: TargetId) -> Option<TargetIndex> {
        let slot = *self.slots.get(&id)?;
        self.keeps_clients(&self.targets[slot.0 as usize]).then_some(slot)
    }

    #[cold]
    fn select_bound<const TAKES: bool>(
        &self,
        id: TargetId,
        tried: &TriedTargets,
    ) -> Option<TargetIndex> {
        // Without affinity, few clients are bound to a target, so a linear search is good enough.
        let search = || self.targets.iter().position(|target| target.id == id);
        let slot = self
            .slots
            .get(&id)
            .copied()
            .or_else(|| search().map(|index| TargetIndex(index as u32)))?;
        let is_serving = self.keeps_clients(&self.targets[slot.0 as usize]);
        (is_serving && !tried.contains(slot) && self.try_reserve::<TAKES>(slot)).then_some(slot)
    }

    /// The initial target of a client identified by a header. It depends only on the header's
    /// value, so that the client gets the same target after a restart.
    fn select_by_header_hash<const TAKES: bool>(
        &self,
        number: IpAddr,
        context: &SelectionContext,
        tried: &TriedTargets,
    ) -> Option<TargetIndex> {
        let table = self.header_hash_table.as_ref()?;
        let pick_context =
            PickContext { sequence: 0, hash: hash_ip(number), random: context.random };
        if let Some(canary) = &self.canary
            && let Some(slot) = self.select_canary::<TAKES>(canary, pick_context, context, tried)
        {
            return Some(slot);
        }

        let slot = pick(
            table,
            &PoolLoads { pool: self, tried, now: context.now, is_upgrade: context.is_upgrade },
            pick_context,
        )?;
        self.try_reserve::<TAKES>(slot).then_some(slot)
    }

    /// A target that the client was sent to before.
    fn select_previous<const TAKES: bool>(
        &self,
        id: TargetId,
        tried: &TriedTargets,
    ) -> Option<TargetIndex> {
        let slot = *self.slots.get(&id)?;
        let target = &self.targets[slot.0 as usize];
        let usable = !target.emergency && self.keeps_clients(target);
        (usable && !tried.contains(slot) && self.try_reserve::<TAKES>(slot)).then_some(slot)
    }

    /// While too few targets are left, those that are down keep their clients, which would
    /// otherwise all end up on the rest.
    pub(crate) fn keeps_clients(&self, target: &Target) -> bool {
        target.serves_remembered() || self.fails_open_to(target)
    }

    fn remember(&self, context: &SelectionContext, slot: TargetIndex) {
        let Some((clients, ip)) = self.clients.as_ref().zip(context.affinity_addr) else { return };
        let target = &self.targets[slot.0 as usize];
        // Clients of the emergency target are not remembered: they go back as soon as a regular
        // target is up.
        if !target.emergency {
            clients.remember(ip, target.id, context.now);
        }
    }

    fn by_algorithm<const TAKES: bool>(
        &self,
        context: &SelectionContext,
        tried: &TriedTargets,
    ) -> Result<TargetIndex, SelectError> {
        let pick_context = self.pick_context::<TAKES>(context, tried);
        if let Some(canary) = &self.canary
            && let Some(slot) = self.select_canary::<TAKES>(canary, pick_context, context, tried)
        {
            return Ok(slot);
        }

        for (index, tier) in self.tiers.iter().enumerate() {
            if tier.is_empty() {
                continue;
            }
            let loads =
                PoolLoads { pool: self, tried, now: context.now, is_upgrade: context.is_upgrade };
            // Another worker may take the last permit between our pick and our reservation, so
            // retry a few times.
            for _ in 0..4 {
                let mut picked = pick(tier, &loads, pick_context);
                if TAKES
                    && self.live.unreplied_suspect.load(Relaxed) != u32::MAX
                    && let Some(suspect) =
                        picked.and_then(|slot| self.suspect_to_test(slot, &loads))
                {
                    picked = Some(suspect);
                } else if TAKES
                    && let Some(slot) = picked
                    && self.is_refusing(slot)
                    && self.target_slots[slot.0 as usize].live.record.refusals.applies_to(
                        context.client.ip().map(hash_client),
                        context.page.map(|own| own.method_and_path),
                    )
                {
                    picked = self.instead_of_refusing(slot, tier, &loads, pick_context);
                }

                match picked {
                    Some(slot) if self.try_reserve::<TAKES>(slot) => return Ok(slot),
                    Some(_) => {}
                    None => break,
                }
            }
            if self.has_untried(index, tried) {
                return Err(SelectError::Saturated);
            }
        }

        // A healthy canary is better than no target, whatever its share.
        if let Some(canary) = &self.canary
            && let Some(slot) = self.pick_canary::<TAKES>(canary, pick_context, context, tried)
        {
            return Ok(slot);
        }
        Err(if self.awaits_agents() { SelectError::Saturated } else { SelectError::NoTarget })
    }

    /// A staged target, if the client falls into the canary's share. Retries go to the old targets.
    #[cold]
    fn select_canary<const TAKES: bool>(
        &self,
        canary: &Canary,
        pick_context: PickContext,
        context: &SelectionContext,
        tried: &TriedTargets,
    ) -> Option<TargetIndex> {
        // Where a hash keeps a client on one target, it also keeps it on one version. The bits are
        // mixed, because the algorithm uses them too.
        let key = if pick_context.hash == 0 { context.random } else { pick_context.hash };
        if !tried.is_empty() || SplitMix64::new(key).below(100) >= u64::from(canary.percent) {
            return None;
        }
        self.pick_canary::<TAKES>(canary, pick_context, context, tried)
    }

    #[cold]
    fn pick_canary<const TAKES: bool>(
        &self,
        canary: &Canary,
        pick_context: PickContext,
        context: &SelectionContext,
        tried: &TriedTargets,
    ) -> Option<TargetIndex> {
        let loads =
            PoolLoads { pool: self, tried, now: context.now, is_upgrade: context.is_upgrade };
        let slot = pick(&canary.table, &loads, pick_context)?;
        self.try_reserve::<TAKES>(slot).then_some(slot)
    }

    /// Whether this tier has an untried target, which must then be at its limit. Half-open targets
    /// are not worth waiting for: their trials end soon, but may fail.
    fn has_untried(&self, tier: usize, tried: &TriedTargets) -> bool {
        let untried = |(index, target): (usize, &Arc<Target>)| {
            target.tier(self.fail_open) == Some(tier)
                && !matches!(target.status(), TargetStatus::HalfOpen(_))
                && target.weight != Weight::ZERO
                && !tried.contains(TargetIndex(index as u32))
        };
        self.targets.iter().enumerate().any(untried)
    }

    /// Whether the key comes from `hash_by`, or from a filter. Without affinity, nothing else replaces
    /// the client's address.
    fn hashes_request(&self, context: &SelectionContext) -> bool {
        !self.config.hash_by.is_empty()
            || (self.config.affinity.is_none()
                && context.affinity_addr.is_some_and(|key| Some(key) != context.client.ip()))
    }

    fn pick_context<const TAKES: bool>(
        &self,
        context: &SelectionContext,
        tried: &TriedTargets,
    ) -> PickContext {
        let hash = match (self.config.algorithm.key(), context.client) {
            (HashKey::ClientIp, _) if self.hashes_request(context) => {
                context.affinity_addr.map_or(0, hash_ip)
            }
            (HashKey::ClientIp, ClientAddr::Ip(addr)) => hash_ip(addr.ip()),
            (HashKey::ClientIpPort, ClientAddr::Ip(addr)) => hash_ip_port(addr),
            (_, ClientAddr::Ip(addr)) if self.config.custom_algorithm.is_some() => {
                hash_ip(addr.ip())
            }
            _ => 0,
        };
        // All workers share this counter; algorithms that do not need it should not contend for its
        // cache line.
        let sequence = match self.config.algorithm {
            // A retry takes no turn in the sequence: with two targets, one of them dead, every
            // request would otherwise meet the dead one first. Nor does it peek at the next turn,
            // or the dead target's neighbour would get all retries. So it draws at random.
            Algorithm::RoundRobin | Algorithm::LeastConnections if !tried.is_empty() => {
                context.random
            }
            Algorithm::RoundRobin | Algorithm::LeastConnections if !TAKES => {
                self.sequence.load(Relaxed)
            }
            Algorithm::RoundRobin | Algorithm::LeastConnections => {
                self.sequence.fetch_add(1, Relaxed)
            }
            _ => 0,
        };
        PickContext { sequence, hash, random: context.random }
    }

    /// Whether the target is below its limit, if it has one. With `TAKES`, this takes a permit.
    fn try_reserve<const TAKES: bool>(&self, slot: TargetIndex) -> bool {
        let target_slot = &self.target_slots[slot.0 as usize];
        !target_slot.is_limited() || if TAKES { target_slot.take() } else { target_slot.has_room() }
    }

    fn try_reserve_pool<const TAKES: bool>(&self) -> bool {
        let limited = &self.live.limited;
        let is_below = |max| {
            if TAKES {
                self.live.shared.take(limited, max)
            } else {
                self.live.shared.has_room(limited.load(Relaxed), max)
            }
        };
        !self.is_limited || (!self.holds_clients() && self.limit().is_none_or(is_below))
    }

    pub(crate) fn release_pool_permit(&self) {
        if self.is_limited {
            release_permit(&self.live.limited);
        }
    }
}

/// Never goes below zero: after a reload that introduces a limit, leases end that were never
/// counted.
pub(crate) fn release_permit(count: &std::sync::atomic::AtomicU32) {
    let _ = count.try_update(AcqRel, Acquire, |held| held.checked_sub(1));
}
