//! Reads reports. The work for one is bounded, however many requests the file has.

mod notes;
mod requests;
mod top_lists;

use std::path::Path;

use evenkeel_admin_api::{HistoryFilter, HistorySites, SiteHistory, SiteTotals, TopOrder, Totals};
use rusqlite::{Connection, Row, params};

use self::requests::Selection;
use crate::database::{self, HistoryError, signed, time_text, unsigned};
use crate::totals::{self, COLUMNS, DAY_S, RESOLUTIONS};

/// The lengths that a step of a chart may have.
const STEPS_S: [u64; 7] = [60, 300, 600, 3_600, 4 * 3_600, DAY_S, 7 * DAY_S];
const MAX_STEPS: u64 = 200;

/// A connection for reading.
#[derive(Debug)]
pub struct Reader {
    connection: Connection,
    now_ms: u64,
}

/// A span of time.
#[derive(Debug, Clone, Copy)]
pub struct Period {
    /// Its length in seconds.
    pub length_s: u64,
    /// Its end in milliseconds since the Unix epoch; `None` for now.
    pub until_ms: Option<u64>,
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
    /// The order of the top lists.
    pub order: TopOrder,
}

/// A period, divided into steps that the rows of one resolution fill.
#[derive(Debug, Clone, Copy)]
struct Steps {
    from_s: u64,
    until_ms: u64,
    step_s: u64,
    row_s: u64,
}

impl Reader {
    pub(crate) fn open(path: &Path, now_ms: u64) -> Result<Self, HistoryError> {
        let connection = database::open_for_reading(path)?.map_or_else(database::empty, Ok)?;

        // All statements of a report then see the same rows.
        connection.execute_batch("BEGIN")?;
        Ok(Self { connection, now_ms })
    }

    /// The totals of all sites.
    ///
    /// # Errors
    /// If the file is damaged.
    pub fn sites(&self, period: Period) -> Result<HistorySites, HistoryError> {
        // With thousands of sites, the finest rows of a long period would be too many.
        let steps = self.steps(period, period.length_s / 24);
        // The last row counts as a whole.
        let until_ms = steps.until_ms.next_multiple_of(steps.row_s * 1_000).min(self.now_ms);

        let mut statement = self.connection.prepare(&format!(
            "SELECT site, {} FROM totals WHERE seconds = ?1 AND start >= ?2 AND start * 1000 < ?3
             GROUP BY +site ORDER BY sum(requests) DESC, site",
            sums()
        ))?;
        let sites = statement
            .query_map([steps.row_s, steps.from_s, steps.until_ms].map(signed), |row| {
                Ok(SiteTotals { site: row.get(0)?, totals: read_totals(row)? })
            })?;

        Ok(HistorySites {
            node: None,
            from: time_text(steps.from_s * 1_000),
            until: time_text(until_ms),
            sites: sites.collect::<Result<_, _>>()?,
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
        let Self { connection, now_ms } = self;
        let steps = self.steps(query.period, shortest_step(query.period));
        let from_ms = steps.from_s * 1_000;

        let selection = Selection {
            site: &query.site,
            from_ms: signed(from_ms),
            until_ms: signed(steps.until_ms),
            filter: &query.filter,
        };
        let sampled = top_lists::read(connection, selection, steps, query.order)?;
        let (requests, earlier_ms) = requests::newest(connection, selection)?;

        let exact = self.totals_by_step(&query.site, steps)?;
        let requests_from = requests::oldest_ms(connection, &query.site)?.unwrap_or(steps.until_ms);
        let mut before_requests = exact.iter().take(steps.index_of(requests_from));
        let lacks_requests = before_requests.any(|step| step.requests > 0);

        let by_step = if query.filter == HistoryFilter::default() { exact } else { sampled.steps };
        let mut sum = Totals::default();
        by_step.iter().for_each(|step| totals::add(&mut sum, step.clone()));

        Ok(SiteHistory {
            site: query.site.clone(),
            node: None,
            from: time_text(from_ms),
            until: time_text(steps.until_ms),
            step_s: steps.step_s,
            steps: by_step,
            totals: sum,
            is_sampled: sampled.is_estimate,
            requests_from: lacks_requests.then(|| time_text(requests_from)),
            top: sampled.top,
            requests,
            earlier_until: earlier_ms.map(time_text),
            events: notes::events(connection, &query.pools, from_ms..steps.until_ms)?,
            problems: notes::problems(
                connection,
                &query.site,
                &query.pools,
                from_ms..steps.until_ms,
                *now_ms,
            )?,
        })
    }

    /// Uses the longest rows of at most `wanted_s` seconds, or longer ones if those have expired.
    fn steps(&self, period: Period, wanted_s: u64) -> Steps {
        let until_ms = period.until_ms.unwrap_or(self.now_ms);
        let from_s = (until_ms / 1_000).saturating_sub(period.length_s);
        let age_s = (self.now_ms / 1_000).saturating_sub(from_s);

        let mut kept =
            RESOLUTIONS.iter().filter(|rows| rows.keep_s >= age_s).map(|rows| rows.seconds);
        let fitting = kept.clone().rfind(|seconds| *seconds <= wanted_s);
        let row_s = fitting.or_else(|| kept.next()).unwrap_or(DAY_S);

        let step_s = shortest_step(period).max(row_s);
        Steps { from_s: from_s - from_s % step_s, until_ms, step_s, row_s }
    }

    fn totals_by_step(&self, site: &str, steps: Steps) -> rusqlite::Result<Vec<Totals>> {
        let mut statement = self.connection.prepare(&format!(
            "SELECT (start - ?3) / ?5, {} FROM totals INDEXED BY totals_by_site
             WHERE site = ?1 AND seconds = ?2 AND start >= ?3 AND start * 1000 < ?4 GROUP BY 1",
            sums()
        ))?;
        let mut rows = statement.query(params![
            site,
            signed(steps.row_s),
            signed(steps.from_s),
            signed(steps.until_ms),
            signed(steps.step_s)
        ])?;

        let mut all = vec![Totals::default(); steps.count()];
        while let Some(row) = rows.next()? {
            if let Some(step) = all.get_mut(unsigned(row, 0)? as usize) {
                *step = read_totals(row)?;
            }
        }
        Ok(all)
    }
}

impl Steps {
    fn count(self) -> usize {
        (self.until_ms - self.from_s * 1_000).div_ceil(self.step_s * 1_000) as usize
    }

    fn index_of(self, time_ms: u64) -> usize {
        ((time_ms / 1_000).saturating_sub(self.from_s) / self.step_s) as usize
    }
}

fn shortest_step(period: Period) -> u64 {
    let mut steps = STEPS_S.into_iter();
    steps.find(|step_s| period.length_s <= step_s * MAX_STEPS).unwrap_or(7 * DAY_S)
}

fn sums() -> String {
    COLUMNS.map(|column| format!("sum({column})")).join(", ")
}

/// Reads the [`sums`] that follow the first column.
fn read_totals(row: &Row<'_>) -> rusqlite::Result<Totals> {
    let mut read = Totals::default();
    for (index, field) in totals::fields(&mut read).into_iter().enumerate() {
        *field = unsigned(row, index + 1)?;
    }
    Ok(read)
}
