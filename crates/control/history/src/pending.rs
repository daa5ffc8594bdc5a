//! What has happened since the last write, in bounded memory.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use evenkeel_admin_api::Totals;
use evenkeel_telemetry::history::{RequestBatch, RequestFigures, RequestTexts};
use evenkeel_types::SplitMix64;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::details::{Details, Visit};
use crate::paths::is_page_request;
use crate::runs::Runs;
use crate::sampling::{Reservoir, limits};
use crate::totals::{self, DAY_S};
use crate::user_agents::BotCache;

/// The most requests that wait for a write, at about 600 bytes each.
const MAX_SAMPLES: usize = 20_000;
/// While the file cannot be written, the totals of this many minutes and sites wait for it.
const MAX_MINUTES: usize = 100_000;
/// The visitors of a day are counted up to this number, which takes 18 MiB of memory.
pub(crate) const MAX_DAILY_VISITORS: usize = 1_000_000;

#[derive(Debug)]
pub(crate) struct Pending {
    pub(crate) sites: HashMap<Vec<u8>, PendingSite>,
    pub(crate) runs: Runs,
    /// The requests for which there was no room.
    pub(crate) dropped: u64,
    samples: usize,
    minutes: usize,
    /// The visitors that this process has seen on the day `today`.
    known_visitors: HashSet<u64>,
    today: u64,
    bots: BotCache,
    random: SplitMix64,
}

#[derive(Debug, Default)]
pub(crate) struct PendingSite {
    /// By the second at which the minute begins.
    pub(crate) minutes: BTreeMap<u64, PendingMinute>,
    /// The requests that have not failed, and those that have.
    pub(crate) samples: [Reservoir<Sample>; 2],
}

#[derive(Debug, Default)]
pub(crate) struct PendingMinute {
    pub(crate) totals: Totals,
    pub(crate) details: Details,
    /// The new people and the new bots. They count unless another process has stored them.
    pub(crate) visitors: [Vec<u64>; 2],
}

/// A request that may be stored.
#[derive(Debug)]
pub(crate) struct Sample {
    pub(crate) figures: RequestFigures,
    /// The method, host, path, referrer, user agent, pool and target.
    pub(crate) texts: [Vec<u8>; 7],
}

impl Pending {
    pub(crate) fn new(seed: u64) -> Self {
        Self {
            sites: HashMap::new(),
            runs: Runs::default(),
            dropped: 0,
            samples: 0,
            minutes: 0,
            known_visitors: HashSet::new(),
            today: 0,
            bots: BotCache::default(),
            random: SplitMix64::new(seed),
        }
    }

    pub(crate) fn add(&mut self, batch: &RequestBatch, short_addresses: bool) {
        for (figures, texts) in batch.iter() {
            if self.minutes >= MAX_MINUTES {
                self.dropped += 1;
                continue;
            }

            let client = figures.client.map(|ip| ip.to_canonical());
            let client = if short_addresses { client.map(network_address) } else { client };
            self.add_request(RequestFigures { client, ..*figures }, texts);
        }
    }

    /// Reduces the samples to about `budget` requests, and returns how many are left.
    pub(crate) fn select(&mut self, budget: usize) -> usize {
        let counts = [0, 1]
            .map(|kind| self.sites.values().map(|site| site.samples[kind].items.len()).collect());
        let limits = limits(counts, budget);

        self.samples = 0;
        for site in self.sites.values_mut() {
            for (reservoir, limit) in site.samples.iter_mut().zip(limits) {
                reservoir.shrink(limit, &mut self.random);
                self.samples += reservoir.items.len();
            }
        }
        self.samples
    }

    /// Forgets what has been written.
    pub(crate) fn clear(&mut self) {
        self.sites.clear();
        self.runs.clear();
        (self.samples, self.minutes) = (0, 0);
    }

    fn add_request(&mut self, figures: RequestFigures, texts: RequestTexts<'_>) {
        self.runs.add(&figures, &texts);

        let second = figures.time_ms / 1_000;
        let day = second / DAY_S;
        let visit = Visit {
            visitor: visitor_hash(day, texts.site, figures.client, texts.user_agent),
            is_bot: self.bots.is_bot(texts.user_agent),
            is_page_request: is_page_request(texts.method, texts.path, figures.status),
            latency_us: figures.latency_us,
        };
        let is_new_visitor = self.is_new_visitor(day, visit.visitor);

        let site = match self.sites.get_mut(texts.site) {
            Some(site) => site,
            None => self.sites.entry(texts.site.to_vec()).or_default(),
        };
        let minute = site.minutes.entry(second - second % 60).or_insert_with(|| {
            self.minutes += 1;
            PendingMinute::default()
        });
        totals::add(&mut minute.totals, totals::of_request(&figures));
        minute.details.add_visit(visit, 1);
        if is_new_visitor {
            minute.visitors[usize::from(visit.is_bot)].push(visit.visitor);
        }

        // No sample takes over half of what is left, so that a flood leaves room for other sites.
        let reservoir = &mut site.samples[usize::from(totals::has_failed(&figures))];
        let before = reservoir.items.len();
        reservoir.offer(self.samples + before < MAX_SAMPLES, &mut self.random, || {
            let RequestTexts { method, host, path, referrer, user_agent, pool, target, .. } = texts;
            let texts =
                [method, host, path, referrer, user_agent, pool, target].map(<[u8]>::to_vec);
            Sample { figures, texts }
        });
        self.samples += reservoir.items.len() - before;
    }

    /// Returns true unless this process has seen the visitor today.
    fn is_new_visitor(&mut self, day: u64, hash: u64) -> bool {
        if day > self.today {
            self.today = day;
            self.known_visitors = HashSet::new();
        }
        self.known_visitors.len() < MAX_DAILY_VISITORS && self.known_visitors.insert(hash)
    }
}

/// Identifies a visitor of a site during one UTC day.
pub(crate) fn visitor_hash(
    day: u64,
    site: &[u8],
    client: Option<IpAddr>,
    user_agent: &[u8],
) -> u64 {
    let address = match client {
        Some(IpAddr::V4(v4)) => v4.to_ipv6_mapped().octets(),
        Some(IpAddr::V6(v6)) => v6.octets(),
        None => [0; 16],
    };
    [site, &address, user_agent].into_iter().fold(day, |seed, part| xxh3_64_with_seed(part, seed))
}

/// The first address of a client's /24 or /48.
pub(crate) fn network_address(client: IpAddr) -> IpAddr {
    match client {
        IpAddr::V4(v4) => Ipv4Addr::from_bits(v4.to_bits() >> 8 << 8).into(),
        IpAddr::V6(v6) => Ipv6Addr::from_bits(v6.to_bits() >> 80 << 80).into(),
    }
}

/// A client's /24 or /48, as it is stored.
pub fn network_text(client: IpAddr) -> String {
    let prefix_length = if client.is_ipv4() { 24 } else { 48 };
    format!("{}/{prefix_length}", network_address(client))
}
