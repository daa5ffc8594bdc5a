//! Derives top lists and totals from the stored requests, or from a sample of them if they are many.

use std::cmp::Reverse;
use std::collections::{HashMap, HashSet};

use evenkeel_admin_api::{HistoryFilter, TopEntry, TopLists, TopOrder, Totals};
use evenkeel_telemetry::history::RequestFigures;
use evenkeel_types::Reason;
use percent_encoding::percent_decode_str;
use rusqlite::{Connection, Row, ToSql, params, params_from_iter};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::agents::{self, Agents};
use super::requests::{MATCHES, Selection};
use super::steps::Steps;
use crate::database::unsigned;
use crate::details::{Details, Visit};
use crate::paths::{is_asset, is_page_request};
use crate::sampling::WholeWeights;
use crate::totals::{self, COLUMNS, DAY_S};
use crate::user_agents::Agent;
use crate::writer::MAX_LEVEL;

/// About the most failures that a report reads, and as many other requests.
const MAX_READ: u64 = 25_000;
/// A filter skips most rows cheaply, and a small sample would miss a rare value.
const MAX_READ_WITH_FILTER: u64 = 50_000;

/// The first seven are the values of [`Sums::lists`].
const READ_COLUMNS: &str = "path, referrer, country, network, user_agent, error, client, weight,
    time_ms, status, reason, cache_hit, bytes_in, bytes_out, latency_us, target_us, method, host";
const PATH: usize = 0;
const USER_AGENT: usize = 4;
const CLIENT: usize = 6;
const METHOD: usize = 16;
const HOST: usize = 17;

/// Which entries the top lists have.
#[derive(Debug, Clone)]
pub struct ListOptions {
    /// What they are sorted by.
    pub order: TopOrder,
    /// Only the values that contain this text, in any case. Percent-encoded values are also searched decoded.
    pub search: String,
    /// The most entries of each list.
    pub limit: usize,
}

pub(super) struct Derived {
    pub(super) top: TopLists,
    pub(super) steps: Vec<Totals>,
    pub(super) details: Details,
    pub(super) is_estimate: bool,
}

/// The requests and the targets' time of each value.
#[derive(Default)]
struct List(HashMap<String, [f64; 2]>);

#[derive(Default)]
struct Sums {
    lists: [List; 7],
    viewed_pages: List,
    /// In the order of [`COLUMNS`].
    steps: Vec<[f64; COLUMNS.len()]>,
    details: Details,
    weights: WholeWeights,
    visitors: HashSet<u64>,
    /// The hosts under which the site was requested. Links from them are no referrers.
    hosts: HashSet<String>,
    is_estimate: bool,
}

impl Default for ListOptions {
    fn default() -> Self {
        Self { order: TopOrder::Requests, search: String::new(), limit: 10 }
    }
}

pub(super) fn read(
    connection: &Connection,
    selection: Selection<'_>,
    steps: Steps,
    options: &ListOptions,
    known_agents: &mut Agents,
) -> rusqlite::Result<Derived> {
    let mut sums = Sums { steps: vec![[0.0; COLUMNS.len()]; steps.count()], ..Sums::default() };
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
                let method = row.get_ref(METHOD)?.as_str()?;
                let agent = known_agents.of_request(method, row.get_ref(USER_AGENT)?.as_str()?);
                if agents::matches(selection.filter, &agent) {
                    sums.add(row, &agent, f64::from(1 << lowest), steps)?;
                }
            }
        }
    }

    let top = sums.top_lists(options, known_agents);
    Ok(Derived {
        top,
        steps: sums.steps.into_iter().map(rounded).collect(),
        details: sums.details,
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
    fn add(
        &mut self,
        row: &Row<'_>,
        agent: &Agent,
        factor: f64,
        steps: Steps,
    ) -> rusqlite::Result<()> {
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

        let day = request.time_ms / 1_000 / DAY_S;
        let identity = [text(CLIENT)?, text(USER_AGENT)?].map(str::as_bytes);
        let [method, path] = [text(METHOD)?, text(PATH)?].map(str::as_bytes);
        let visit = Visit {
            visitor: identity.iter().fold(day, |seed, part| xxh3_64_with_seed(part, seed)),
            is_bot: !matches!(agent, Agent::Person { .. }),
            is_page_request: is_page_request(method, path, request.status),
            latency_us: request.latency_us,
        };

        let amounts = [weight, weight * request.target_us as f64];
        for (index, list) in self.lists.iter_mut().enumerate() {
            // Requests without a user agent have an entry among the bots.
            let value = text(index)?;
            if !value.is_empty() || (index == USER_AGENT && *agent != Agent::Unread) {
                list.add(value, amounts);
            }
        }
        if !self.hosts.contains(text(HOST)?) {
            self.hosts.insert(text(HOST)?.to_owned());
        }
        if visit.is_page_view() {
            self.viewed_pages.add(text(PATH)?, amounts);
        }

        // A sample shows only some visitors, and nothing tells how many it has missed.
        let is_new = self.visitors.insert(visit.visitor);
        self.details.add_visit(visit, self.weights.round(weight));
        self.details.people += u64::from(is_new && !visit.is_bot);

        let of_visitor = totals::values(Totals { visitors: is_new.into(), ..Totals::default() });
        let values = totals::values(totals::of_request(&request)).into_iter().zip(of_visitor);
        for (sum, (value, unweighted)) in
            self.steps.get_mut(steps.index_of(request.time_ms)).into_iter().flatten().zip(values)
        {
            *sum += value as f64 * weight + unweighted as f64;
        }
        Ok(())
    }

    fn top_lists(&self, options: &ListOptions, known_agents: &mut Agents) -> TopLists {
        let [paths, referrers, countries, networks, user_agents, errors, clients] = &self.lists;

        let mut named: [List; 3] = Default::default();
        for (user_agent, amounts) in &user_agents.0 {
            let agent = known_agents.get(user_agent);
            for (list, name) in named.iter_mut().zip([agent.browser(), agent.system(), agent.bot()])
            {
                name.into_iter().for_each(|name| list.add(name, *amounts));
            }
        }

        let top = |list: &List| list.top(options, |value| !value.is_empty());
        let [browsers, systems, bots] = named.each_ref().map(top);
        TopLists {
            pages: top(paths),
            requested_pages: paths.top(options, |path| !is_asset(path.as_bytes())),
            viewed_pages: top(&self.viewed_pages),
            assets: paths.top(options, |path| is_asset(path.as_bytes())),
            referrers: referrers.top(options, |host| !self.hosts.contains(host)),
            countries: top(countries),
            networks: top(networks),
            clients: top(clients),
            user_agents: top(user_agents),
            browsers,
            systems,
            bots,
            errors: top(errors),
        }
    }
}

impl List {
    fn add(&mut self, value: &str, amounts: [f64; 2]) {
        match self.0.get_mut(value) {
            Some(sums) => *sums = [sums[0] + amounts[0], sums[1] + amounts[1]],
            None => drop(self.0.insert(value.to_owned(), amounts)),
        }
    }

    fn top(&self, options: &ListOptions, is_listed: impl Fn(&str) -> bool) -> Vec<TopEntry> {
        let search = options.search.to_lowercase();
        let has_search = |text: &str| text.to_lowercase().contains(&search);
        let is_found = |value: &str| {
            search.is_empty()
                || has_search(value)
                || has_search(&percent_decode_str(value).decode_utf8_lossy())
        };

        let listed = self.0.iter().filter(|(value, _)| is_listed(value) && is_found(value));
        let mut entries: Vec<_> =
            listed.map(|(value, sums)| (value, sums.map(|sum| sum.round() as u64))).collect();
        entries.sort_unstable_by_key(|(value, [requests, target_us])| match options.order {
            TopOrder::Requests => (Reverse(*requests), *value),
            TopOrder::Time => (Reverse(*target_us), *value),
        });

        let first = entries.into_iter().take(options.limit);
        first
            .map(|(value, [requests, target_us])| TopEntry {
                value: value.clone(),
                network: None,
                requests,
                target_us,
            })
            .collect()
    }
}

fn rounded(sums: [f64; COLUMNS.len()]) -> Totals {
    let mut step = Totals::default();
    for (field, sum) in totals::fields(&mut step).into_iter().zip(sums) {
        *field = sum.round() as u64;
    }
    step
}
