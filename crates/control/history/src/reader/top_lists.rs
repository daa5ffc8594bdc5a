//! Derives top lists and totals from the stored requests, or from a sample of them if they are many.

use std::cmp::Reverse;
use std::collections::{HashMap, HashSet};

use evenkeel_admin_api::{HistoryFilter, TopEntry, TopLists, TopOrder, Totals};
use evenkeel_telemetry::history::RequestFigures;
use evenkeel_types::Reason;
use rusqlite::{Connection, Row, ToSql, params, params_from_iter};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::Steps;
use super::requests::{MATCHES, Selection};
use crate::database::unsigned;
use crate::totals::{self, COLUMNS, DAY_S};
use crate::writer::MAX_LEVEL;

/// About the most failures that a report reads, and as many other requests.
const MAX_READ: u64 = 25_000;
/// A filter skips most rows cheaply, and a small sample would miss a rare value.
const MAX_READ_WITH_FILTER: u64 = 50_000;
const MAX_ENTRIES: usize = 10;

/// The first six are the values of the lists. A site's links to itself are no referrers.
const READ_COLUMNS: &str =
    "path, iif(referrer = host, '', referrer), country, network, user_agent, error,
    client, weight, time_ms, status, reason, cache_hit, bytes_in, bytes_out, latency_us, target_us";

pub(super) struct Derived {
    pub(super) top: TopLists,
    pub(super) steps: Vec<Totals>,
    pub(super) is_estimate: bool,
}

struct Sums {
    /// The requests and the targets' time of each value.
    lists: [HashMap<String, [f64; 2]>; 6],
    /// In the order of [`COLUMNS`].
    steps: Vec<[f64; COLUMNS.len()]>,
    visitors: HashSet<u64>,
    is_estimate: bool,
}

pub(super) fn read(
    connection: &Connection,
    selection: Selection<'_>,
    steps: Steps,
    order: TopOrder,
) -> rusqlite::Result<Derived> {
    let mut sums = Sums {
        lists: Default::default(),
        steps: vec![[0.0; COLUMNS.len()]; steps.count()],
        visitors: HashSet::new(),
        is_estimate: false,
    };
    let mut statement = connection.prepare(&format!(
        "SELECT {READ_COLUMNS} FROM requests INDEXED BY requests_by_level
         WHERE {MATCHES} AND failed = ?12 AND level = ?13"
    ))?;

    // Failures have a sample of their own, so that a rare one is not missed among many successes.
    for has_failed in [true, false].into_iter().filter(|failed| *failed || !selection.filter.failed)
    {
        let lowest = lowest_level(connection, selection, has_failed)?;
        sums.is_estimate |= lowest > 0;

        for level in lowest..=MAX_LEVEL {
            let stratum: [&dyn ToSql; 2] = [&has_failed, &level];
            let mut rows = statement
                .query(params_from_iter(selection.parameters().into_iter().chain(stratum)))?;
            while let Some(row) = rows.next()? {
                sums.add(row, f64::from(1 << lowest), steps)?;
            }
        }
    }

    let [pages, referrers, countries, networks, user_agents, errors] =
        sums.lists.map(|list| top(list, order));
    Ok(Derived {
        top: TopLists { pages, referrers, countries, networks, user_agents, errors },
        steps: sums.steps.into_iter().map(rounded).collect(),
        is_estimate: sums.is_estimate,
    })
}

/// The lowest level from which on there are few enough requests. Each level has as many as all above it.
fn lowest_level(
    connection: &Connection,
    selection: Selection<'_>,
    has_failed: bool,
) -> rusqlite::Result<u32> {
    let Selection { site, from_ms, until_ms, .. } = selection;
    let mut count = connection.prepare(
        "SELECT count(*) FROM requests INDEXED BY requests_by_level
         WHERE site = ?1 AND failed = ?2 AND level = ?3 AND time_ms >= ?4 AND time_ms < ?5",
    )?;

    let has_filter = *selection.filter != HistoryFilter::default();
    let limit = if has_filter { MAX_READ_WITH_FILTER } else { MAX_READ };

    let mut found = 0;
    for level in (1..=MAX_LEVEL).rev() {
        found += count.query_row(params![site, has_failed, level, from_ms, until_ms], |row| {
            unsigned(row, 0)
        })?;
        if found * 2 > limit {
            return Ok(level);
        }
    }
    Ok(0)
}

impl Sums {
    /// The row stands for `factor` stored requests.
    fn add(&mut self, row: &Row<'_>, factor: f64, steps: Steps) -> rusqlite::Result<()> {
        let text = |index: usize| -> rusqlite::Result<&str> { Ok(row.get_ref(index)?.as_str()?) };

        let weight = row.get::<_, f64>(7)? * factor;
        self.is_estimate |= weight > 1.0;
        let request = RequestFigures {
            time_ms: unsigned(row, 8)?,
            client: None,
            status: row.get(9)?,
            reason: text(10)?.parse().unwrap_or(Reason::Finished),
            is_cache_hit: row.get(11)?,
            bytes_in: unsigned(row, 12)?,
            bytes_out: unsigned(row, 13)?,
            latency_us: unsigned(row, 14)?,
            target_us: unsigned(row, 15)?,
        };

        for (index, list) in self.lists.iter_mut().enumerate() {
            let value = text(index)?;
            if !value.is_empty() {
                let [requests, target_us] = list.entry(value.to_owned()).or_default();
                *requests += weight;
                *target_us += weight * request.target_us as f64;
            }
        }

        // A sample shows only some visitors, and nothing tells how many it has missed.
        let day = request.time_ms / 1_000 / DAY_S;
        let visitor = [text(6)?, text(4)?]
            .iter()
            .fold(day, |seed, part| xxh3_64_with_seed(part.as_bytes(), seed));
        let of_visitor = totals::values(Totals {
            visitors: self.visitors.insert(visitor).into(),
            ..Totals::default()
        });

        let values = totals::values(totals::of_request(&request)).into_iter().zip(of_visitor);
        for (sum, (value, unweighted)) in
            self.steps.get_mut(steps.index_of(request.time_ms)).into_iter().flatten().zip(values)
        {
            *sum += value as f64 * weight + unweighted as f64;
        }
        Ok(())
    }
}

fn top(list: HashMap<String, [f64; 2]>, order: TopOrder) -> Vec<TopEntry> {
    let entry = |(value, sums): (String, [f64; 2])| {
        let [requests, target_us] = sums.map(|sum| sum.round() as u64);
        TopEntry { value, requests, target_us }
    };
    let rank = |entry: &TopEntry| match order {
        TopOrder::Requests => Reverse(entry.requests),
        TopOrder::Time => Reverse(entry.target_us),
    };

    let mut entries: Vec<_> = list.into_iter().map(entry).collect();
    entries.sort_unstable_by(|a, b| (rank(a), &a.value).cmp(&(rank(b), &b.value)));
    entries.truncate(MAX_ENTRIES);
    entries
}

fn rounded(sums: [f64; COLUMNS.len()]) -> Totals {
    let mut step = Totals::default();
    for (field, sum) in totals::fields(&mut step).into_iter().zip(sums) {
        *field = sum.round() as u64;
    }
    step
}
