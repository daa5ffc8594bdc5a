//! DNS discovery sources: the addresses of a name, or its SRV records.

use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::time::Duration;

use evenkeel_config::{Resolver, TargetList};
use evenkeel_state::PoolLive;
use evenkeel_types::PoolName;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::listing;
use super::remote_service::{ListingResult, NameResolver};
use crate::dns::cache::{CachedAddrs, Timestamp, is_gone};
use crate::dns::lookup::{LateLookup, UNANSWERED, WantedFamilies};
use crate::dns::name_servers::WantedRecords;
use crate::dns::refresh::refresh_age;
use crate::dns::scheduler::retry_delay;
use crate::dns::watcher::refresh_interval;

/// The addresses of a name.
pub(super) struct DnsAddressSource {
    pub(super) queries: Queries,
    host: Arc<str>,
    port: u16,
    cache: CachedAddrs,
    /// The other address family, if it takes longer than the first.
    late: Option<LateLookup>,
}

impl DnsAddressSource {
    pub(super) fn new(queries: Queries, host: Arc<str>, port: u16) -> Self {
        Self { queries, host, port, cache: CachedAddrs::default(), late: None }
    }

    pub(super) async fn next(&mut self) -> ListingResult {
        self.queries.release_clients();
        if let Some(late) = self.late.take() {
            let settings = self.queries.names.settings();
            let response = late.await;
            if let (Some((due, _)), Some(ttl)) = (&mut self.queries.due, response.ttl()) {
                *due = (*due).min(Instant::now() + refresh_interval(&settings, ttl));
            }
            self.update_cache(response, &settings);
            return Ok(self.listed(&settings));
        }

        let settings = self.queries.wait().await;
        let dns = self.queries.names.dns().await;
        let lookup_result =
            dns.lookup(Arc::clone(&self.host), WantedFamilies::Both, WantedRecords::All).await;
        let ttl = lookup_result.result.ttl();
        let problem = lookup_result.result.failure_cause();
        let is_negative = lookup_result.result.is_negative();
        self.update_cache(lookup_result.result, &settings);

        let Some(ttl) = ttl else {
            return self.queries.handle_failure(&self.host, problem, is_negative, settings);
        };
        self.queries.handle_records(ttl, settings.clone());
        self.late = lookup_result.late.map(|(_, late)| late);
        Ok(self.listed(&settings))
    }

    fn update_cache(&mut self, response: crate::dns::response::DnsResult, settings: &Resolver) {
        self.cache.update(response, settings, Timestamp::now());
        self.cache.report_excess(&self.host, settings, self.queries.names.registry());
    }

    fn listed(&self, settings: &Resolver) -> TargetList {
        listing::of_addresses(&self.cache.addresses(settings.max_addresses), self.port)
    }
}

/// The SRV records of a name (RFC 2782).
pub(super) struct DnsSrvSource {
    pub(super) queries: Queries,
    name: Arc<str>,
}

impl DnsSrvSource {
    pub(super) fn new(queries: Queries, name: Arc<str>) -> Self {
        Self { queries, name }
    }

    pub(super) async fn next(&mut self) -> ListingResult {
        self.queries.release_clients();
        let settings = self.queries.wait().await;
        match self.queries.names.dns().await.services(&self.name).await {
            Ok((records, ttl)) => {
                self.queries.handle_records(ttl, settings);
                Ok(listing::of_services(&records))
            }
            Err(why) => self.queries.handle_failure(&self.name, why, why != UNANSWERED, settings),
        }
    }
}

/// Decides when a source queries again: after its TTL or a retry delay, or when its pool's traffic
/// [asks for that](evenkeel_state::AnswerAge).
pub(super) struct Queries {
    names: NameResolver,
    pool: PoolName,
    requested: Arc<Notify>,
    /// When to query again, and the settings used for the last query.
    due: Option<(Instant, Resolver)>,
    /// When the last query has ended, if the pool's clients have yet to be told.
    unreleased: Option<Instant>,
    confirmed: Option<Instant>,
    /// Both count the latest queries in a row.
    failures: u32,
    negative_count: u32,
    /// The name has vanished, and its targets with it.
    pub(super) is_gone: bool,
}

impl Queries {
    pub(super) fn new(names: NameResolver, pool: PoolName) -> Self {
        Self {
            names,
            pool,
            requested: Arc::default(),
            due: None,
            unreleased: None,
            confirmed: None,
            failures: 0,
            negative_count: 0,
            is_gone: false,
        }
    }

    /// Tells the pool's clients of the last result, which the caller has applied by now.
    fn release_clients(&mut self) {
        let Some((ended, live)) = self.unreleased.take().zip(self.live()) else { return };
        self.names.registry().flush();
        live.listing_answer.subscribe(&self.requested);

        let delay = refresh_age(&self.names.settings()).saturating_sub(ended.elapsed());
        if self.failures > 0 && self.negative_count == 0 {
            live.listing_answer.renew_unanswered(delay);
        } else {
            live.listing_answer.renew(delay);
        }
    }

    /// Waits until the next query is due, and returns its settings.
    async fn wait(&mut self) -> Resolver {
        if let Some((due, settings)) = self.due.take() {
            let requested = async {
                while !self.live().is_some_and(|live| live.listing_answer.is_requested()) {
                    self.requested.notified().await;
                }
            };
            tokio::select! {
                () = self.names.wait(due, &settings) => {}
                () = requested => {}
            }
        }
        self.names.settings()
    }

    fn handle_records(&mut self, ttl: Duration, settings: Resolver) {
        let now = Instant::now();
        self.due = Some((now + refresh_interval(&settings, ttl), settings));
        (self.unreleased, self.confirmed) = (Some(now), Some(now));
        (self.failures, self.negative_count, self.is_gone) = (0, 0, false);
    }

    /// The result of a query without records: an empty list once the name has vanished, or else an error.
    fn handle_failure(
        &mut self,
        name: &str,
        cause: &str,
        is_negative: bool,
        settings: Resolver,
    ) -> ListingResult {
        let now = Instant::now();
        self.negative_count = if is_negative { self.negative_count.saturating_add(1) } else { 0 };
        let has_vanished =
            !self.is_gone && is_gone(&settings, self.negative_count, self.confirmed, now);
        self.is_gone |= has_vanished;

        // Retries should differ between processes, and need not be reproducible.
        let delay = retry_delay(self.failures, RandomState::new().hash_one(()));
        self.failures = self.failures.saturating_add(1);
        self.due = Some((now + delay, settings));
        self.unreleased = Some(now);

        if has_vanished && self.has_targets() {
            // The next query reports why the pool is empty.
            return Ok(TargetList { targets: Vec::new(), skipped: Vec::new() });
        }
        Err(format!("{name} does not resolve: {cause}"))
    }

    fn has_targets(&self) -> bool {
        let snapshot = self.names.registry().snapshot();
        snapshot.pools.get(&self.pool).is_some_and(|pool| !pool.targets.is_empty())
    }

    fn live(&self) -> Option<Arc<PoolLive>> {
        Some(Arc::clone(&self.names.registry().snapshot().pools.get(&self.pool)?.live))
    }
}
