//! Decides which names the traffic of a pool needs looked up again; see
//! [`AnswerAge`](evenkeel_state::AnswerAge).

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use evenkeel_config::Resolver;
use evenkeel_state::{ANSWER_REFRESH_AGE, Pool, Registry, Snapshot};
use evenkeel_types::PoolName;
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::dns::target_names::names_of;

/// An answer that has this much time left serves a request too, so pools that share a name share its
/// queries.
const MIN_TIME_LEFT: Duration = Duration::from_secs(1);

/// The age from which traffic has an answer refreshed.
pub(crate) fn refresh_age(settings: &Resolver) -> Duration {
    ANSWER_REFRESH_AGE.max(settings.min_ttl)
}

/// The refreshes that pools have asked for.
#[derive(Debug, Default)]
pub(crate) struct Refreshes {
    /// Notified when a pool asks.
    pub(crate) requested: Arc<Notify>,
    last_lookups: HashMap<Arc<str>, LastLookup>,
    /// The names that each pool still waits for.
    pending: HashMap<PoolName, BTreeSet<Arc<str>>>,
}

#[derive(Debug, Clone, Copy)]
struct LastLookup {
    ended: Instant,
    is_answered: bool,
}

impl Refreshes {
    /// Follows the pools of a snapshot, which has these names.
    pub(crate) fn apply(&mut self, snapshot: &Snapshot, names: &BTreeSet<Arc<str>>) {
        for pool in snapshot.pools.values().filter(|pool| pool.uses_dns) {
            pool.live.name_answers.subscribe(&self.requested);
        }
        self.last_lookups.retain(|name, _| names.contains(name));
        self.pending.values_mut().for_each(|awaited| awaited.retain(|name| names.contains(name)));
    }

    /// Takes up the new requests. Returns the names to look up for them.
    pub(crate) fn handle_requests(&mut self, snapshot: &Snapshot, now: Instant) -> Vec<Arc<str>> {
        let max_age = refresh_age(&snapshot.config.resolver) - MIN_TIME_LEFT;
        let is_old = |name: &Arc<str>| {
            self.last_lookups.get(name).is_none_or(|last| now >= last.ended + max_age)
        };

        let mut names = Vec::new();
        for pool in snapshot.pools.values().filter(|pool| pool.live.name_answers.is_requested()) {
            self.pending.entry(pool.name().clone()).or_insert_with(|| {
                let old: BTreeSet<_> = names_of(pool).filter(is_old).collect();
                names.extend(old.iter().cloned());
                old
            });
        }
        names
    }

    /// Records a lookup whose result the registry has.
    pub(crate) fn handle_result(&mut self, name: &Arc<str>, is_answered: bool, now: Instant) {
        self.last_lookups.insert(Arc::clone(name), LastLookup { ended: now, is_answered });
        self.pending.values_mut().for_each(|awaited| _ = awaited.remove(name));
    }

    /// Lets the clients of the pools go on whose names all have a result.
    pub(crate) fn complete(&mut self, registry: &Registry, now: Instant) {
        let done: Vec<_> = self.pending.extract_if(|_, awaited| awaited.is_empty()).collect();
        if done.is_empty() {
            return;
        }

        registry.flush();
        let snapshot = registry.snapshot();
        for pool in done.iter().filter_map(|(name, _)| snapshot.pools.get(name)) {
            self.renew(pool, &snapshot.config.resolver, now);
        }
    }

    fn renew(&self, pool: &Pool, settings: &Resolver, now: Instant) {
        let lookups: Vec<_> =
            names_of(pool).filter_map(|name| self.last_lookups.get(&name).copied()).collect();
        let answered = lookups.iter().filter(|lookup| lookup.is_answered);
        let oldest = answered.map(|lookup| lookup.ended).min();
        let delay = refresh_age(settings).saturating_sub(now - oldest.unwrap_or(now));

        if lookups.iter().all(|lookup| lookup.is_answered) {
            pool.live.name_answers.renew(delay);
        } else {
            pool.live.name_answers.renew_unanswered(delay);
        }
    }
}
