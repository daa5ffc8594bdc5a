//! Reads reports. The work for one is bounded, however many requests the file has.

mod agents;
mod figures;
mod incidents;
mod kept_rows;
mod notes;
mod requests;
mod steps;
mod top_lists;

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};
use std::ops::Range;

use evenkeel_admin_api::{HistoryFilter, HistorySites, Problem, SiteHistory, SiteTotals, Totals};
use rusqlite::Connection;

use self::agents::Agents;
use self::figures::{Figures, PeriodRows};
use self::incidents::Incident;
use self::kept_rows::KeptRows;
use self::requests::Selection;
use self::steps::Steps;
use crate::database::{self, HistoryError, signed, time_text};
use crate::migration;
use crate::runs;
use crate::totals;
use crate::writer::Settings;

pub use self::steps::{Period, PeriodStart};
pub use self::top_lists::ListOptions;

/// A report has the newest incidents and outages.
const MAX_INCIDENTS: usize = 200;

/// A connection for reading.
#[derive(Debug)]
pub struct Reader {
    connection: Connection,
    now_ms: u64,
    kept: KeptRows,
    /// When the history has begun.
    beginning_ms: u64,
    /// Earlier problems have been removed.
    problems_from_ms: u64,
}

/// What the configuration says about a name in the history.
#[derive(Debug, Clone, Default)]
pub struct KnownSite {
    /// The pools whose events and problems concern it.
    pub pools: Vec<String>,
    /// Its requests belong to no site.
    pub is_internal: bool,
}

/// What is asked about one site.
#[derive(Debug, Clone)]
pub struct SiteQuery {
    /// The name of the site.
    pub site: String,
    /// The pools whose events and problems concern the site.
    pub pools: Vec<String>,
    /// The span of time.
    pub period: Period,
    /// Which of the requests.
    pub filter: HistoryFilter,
    /// Which entries the top lists have.
    pub lists: ListOptions,
}

/// The figures of some sites in one period.
struct PeriodFigures {
    sites: BTreeMap<String, Figures>,
    /// The part of the period whose outages are known.
    observed_ms: Range<u64>,
}

impl Reader {
    pub(crate) fn open(settings: &Settings, now_ms: u64) -> Result<Self, HistoryError> {
        let stored = database::open_for_reading(&settings.path)?;
        let connection = stored.map_or_else(database::empty, Ok)?;
        migration::add_temporary_tables(&connection)?;

        // All statements of a report then see the same rows.
        connection.execute_batch("BEGIN")?;
        let beginning_ms = figures::beginning_ms(&connection)?.unwrap_or(now_ms);
        let problems_from_ms = now_ms.saturating_sub(settings.config.keep.as_millis() as u64);
        let kept = KeptRows::read(&connection, now_ms)?;
        Ok(Self { connection, now_ms, kept, beginning_ms, problems_from_ms })
    }

    /// The figures of all sites.
    ///
    /// # Errors
    /// If the file is damaged.
    pub fn sites(
        &self,
        period: Period,
        known: &HashMap<String, KnownSite>,
    ) -> Result<HistorySites, HistoryError> {
        let steps = Steps::new(period, self.kept);
        let stored = self.incidents(steps, None)?;
        let mut current = self.figures(steps.times_s(), None)?;
        let mut previous = self.previous_figures(steps, None)?;

        let mut report = HistorySites::default();
        let mut sum = Figures::default();
        let mut previous_sum = Figures::default();
        let unknown = KnownSite::default();

        // A site that has lost all its requests still counts in the sum of the period before.
        let mut names: Vec<_> = current.sites.keys().cloned().collect();
        let earlier = previous.iter().flat_map(|period| period.sites.keys());
        names.extend(earlier.filter(|name| !current.sites.contains_key(*name)).cloned());

        for site in names {
            let KnownSite { pools, is_internal } = known.get(&site).unwrap_or(&unknown);
            let outages: Vec<_> =
                stored.iter().filter(|one| one.is_outage_of(&site, pools)).collect();
            let now = current.take(&site, &outages);
            let before = previous.as_mut().map(|period| period.take(&site, &outages));

            if !is_internal {
                sum.add(&now);
                before.iter().for_each(|figures| previous_sum.add(figures));
            }
            if now.totals.requests > 0 {
                let previous = before.as_ref().map(Figures::summary);
                report.sites.push(SiteTotals {
                    site,
                    is_internal: *is_internal,
                    summary: now.summary(),
                    previous,
                    totals: now.totals,
                });
            }
        }
        report.sites.sort_by_key(|one| Reverse(one.totals.requests));

        Ok(HistorySites {
            from: time_text(steps.from_s * 1_000),
            until: time_text((steps.end_s * 1_000).min(self.now_ms)),
            summary: sum.summary(),
            previous: previous.map(|_| previous_sum.summary()),
            outages: listed(&incidents::merged(stored), steps, Incident::is_outage),
            ..report
        })
    }

    /// Whether the file has any totals of a site.
    ///
    /// # Errors
    /// If the file is damaged.
    pub fn has_site(&self, site: &str) -> Result<bool, HistoryError> {
        let sql = "SELECT EXISTS (SELECT 1 FROM totals WHERE site = ?1)";
        Ok(self.connection.query_row(sql, [site], |row| row.get(0))?)
    }

    /// The report of one site.
    ///
    /// # Errors
    /// If the file is damaged.
    pub fn site(&self, query: &SiteQuery) -> Result<SiteHistory, HistoryError> {
        let connection = &self.connection;
        let SiteQuery { site, pools, filter, .. } = query;
        let steps = Steps::new(query.period, self.kept);
        let from_ms = steps.from_s * 1_000;

        let selection =
            Selection { site, from_ms: signed(from_ms), until_ms: signed(steps.until_ms), filter };
        let mut agents = Agents::default();
        let sampled = top_lists::read(connection, selection, steps, &query.lists, &mut agents)?;
        let (requests, earlier_ms) = requests::newest(connection, selection, &mut agents)?;

        let mut by_step = figures::totals_by_step(connection, site, steps)?;
        let requests_from = requests::oldest_ms(connection, site)?.unwrap_or(steps.until_ms);
        let mut before_requests = by_step.iter().take(steps.index_of(requests_from));
        let lacks_requests = before_requests.any(|step| step.requests > 0);

        let stored = self.incidents(steps, Some(query))?;
        let is_outage = |one: &Incident| one.is_outage_of(site, pools);
        let outages: Vec<_> = stored.iter().filter(|one| is_outage(one)).collect();

        let mut figures = self.figures(steps.times_s(), Some(site))?.take(site, &outages);
        let mut previous = None;
        if *filter == HistoryFilter::default() {
            let period = self.previous_figures(steps, Some(site))?;
            previous = period.map(|mut period| period.take(site, &outages).summary());
        } else {
            by_step = sampled.steps;
            figures = Figures { totals: Totals::default(), details: sampled.details, ..figures };
            by_step.iter().for_each(|step| totals::add(&mut figures.totals, step.clone()));
        }

        let incidents = incidents::merged(stored);
        let end_ms = (steps.end_s * 1_000).min(self.now_ms);
        Ok(SiteHistory {
            site: site.clone(),
            node: None,
            from: time_text(from_ms),
            until: time_text(steps.until_ms),
            step_s: steps.step_s,
            steps: by_step,
            summary: figures.summary(),
            previous,
            totals: figures.totals,
            totals_until: (end_ms >= steps.until_ms + 60_000).then(|| time_text(end_ms)),
            is_sampled: sampled.is_estimate,
            requests_from: lacks_requests.then(|| time_text(requests_from)),
            top: sampled.top,
            requests,
            earlier_until: earlier_ms.map(time_text),
            events: notes::events(connection, pools, from_ms..steps.until_ms)?,
            problems: notes::problems(
                connection,
                site,
                pools,
                from_ms..steps.until_ms,
                self.now_ms,
            )?,
            incidents: listed(&incidents, steps, |_| true),
            outages: listed(&incidents, steps, is_outage),
        })
    }

    /// The stored problems of a period and of the one before, of one site or of all.
    fn incidents(&self, steps: Steps, of: Option<&SiteQuery>) -> rusqlite::Result<Vec<Incident>> {
        let from_s = steps.previous_s(self.kept).start;
        let site = of.map(|query| (query.site.as_str(), &query.pools[..]));
        let times_ms = from_s * 1_000..steps.end_s * 1_000;

        let mut stored = notes::incidents(&self.connection, site, times_ms.clone(), self.now_ms)?;
        let runs = runs::read(&self.connection, site, times_ms)?;
        incidents::add_runs(&mut stored, &runs, self.now_ms);
        Ok(stored)
    }

    fn figures(&self, times_s: Range<u64>, site: Option<&str>) -> rusqlite::Result<PeriodFigures> {
        let from_ms = (times_s.start * 1_000).max(self.beginning_ms).max(self.problems_from_ms);
        let observed_ms = from_ms..(times_s.end * 1_000).clamp(from_ms, self.now_ms.max(from_ms));

        let sites = PeriodRows::new(times_s).read(&self.connection, site)?;
        Ok(PeriodFigures { sites, observed_ms })
    }

    /// `None` if the history lacks over a twentieth of the period before, which would seem like growth.
    fn previous_figures(
        &self,
        steps: Steps,
        site: Option<&str>,
    ) -> rusqlite::Result<Option<PeriodFigures>> {
        let times_s = steps.previous_s(self.kept);
        let latest_start_ms = (times_s.start + (times_s.end - times_s.start) / 20) * 1_000;
        if self.beginning_ms > latest_start_ms {
            return Ok(None);
        }

        let mut figures = self.figures(times_s, site)?;
        if self.problems_from_ms > latest_start_ms {
            figures.observed_ms = 0..0;
        }
        Ok(Some(figures))
    }
}

impl PeriodFigures {
    fn take(&mut self, site: &str, outages: &[&Incident]) -> Figures {
        Figures {
            observed_ms: self.observed_ms.end - self.observed_ms.start,
            outage_ms: incidents::covered_ms(outages.iter().copied(), &self.observed_ms),
            ..self.sites.remove(site).unwrap_or_default()
        }
    }
}

/// The newest of the wanted incidents in a period, the oldest first.
fn listed(
    incidents: &[Incident],
    steps: Steps,
    is_wanted: impl Fn(&Incident) -> bool,
) -> Vec<Problem> {
    let times_ms = steps.from_s * 1_000..steps.until_ms;
    let wanted = incidents.iter().rev().filter(|one| one.overlaps(&times_ms) && is_wanted(one));

    let mut problems: Vec<_> = wanted.take(MAX_INCIDENTS).map(Incident::to_problem).collect();
    problems.reverse();
    problems
}
