//! Sums the totals and the details of a period.

use std::collections::BTreeMap;
use std::ops::Range;

use evenkeel_admin_api::{Summary, Totals};
use rusqlite::{Connection, Row, params};

use super::steps::{RowSpan, Steps, rows_of};
use crate::database::{signed, unsigned};
use crate::details::{COUNT_COLUMNS, Details, SKETCH_COLUMNS};
use crate::totals::{self, COLUMNS, DAY_S, RESOLUTIONS};

/// With the details of fewer of its requests, the figures of a period would mislead.
const MIN_DETAILED_PERCENT: u64 = 95;

/// What is counted for a period. Its visitors include those who have also come before it.
#[derive(Debug, Default)]
pub(super) struct Figures {
    pub(super) totals: Totals,
    pub(super) details: Details,
    pub(super) observed_ms: u64,
    pub(super) outage_ms: u64,
}

/// The rows of a period.
///
/// Rows count a visitor only at the first request of a UTC day. So the rows of a day that has begun before
/// the period lack some visitors, and need their sketches.
pub(super) struct PeriodRows {
    of_begun_day: Vec<RowSpan>,
    others: Vec<RowSpan>,
}

impl Figures {
    pub(super) fn add(&mut self, other: &Self) {
        totals::add(&mut self.totals, other.totals.clone());
        self.details.add(&other.details);
        self.observed_ms += other.observed_ms;
        self.outage_ms += other.outage_ms;
    }

    pub(super) fn summary(&self) -> Summary {
        let Self { totals, details, .. } = self;
        let is_detailed = details.requests >= totals.requests / 100 * MIN_DETAILED_PERCENT
            && (details.requests > 0 || totals.requests == 0);

        Summary {
            people: is_detailed.then_some(details.people.min(totals.visitors)),
            page_views: is_detailed.then_some(details.page_views),
            requests: totals.requests,
            bot_requests: is_detailed.then_some(details.bot_requests),
            failed: totals.failed,
            p95_us: details.latencies.percentile_us(95).filter(|_| is_detailed),
            observed_ms: self.observed_ms,
            outage_ms: self.outage_ms,
        }
    }
}

impl PeriodRows {
    pub(super) fn new(times_s: Range<u64>) -> Self {
        let midnight_s = times_s.start.next_multiple_of(DAY_S).min(times_s.end);
        Self {
            of_begun_day: rows_of(times_s.start..midnight_s, |_| true),
            others: rows_of(midnight_s..times_s.end, |_| true),
        }
    }

    /// The figures of each site that had requests, or only of `site`.
    pub(super) fn read(
        &self,
        connection: &Connection,
        site: Option<&str>,
    ) -> rusqlite::Result<BTreeMap<String, Figures>> {
        let mut sites = read_rows(connection, &self.of_begun_day, site, true)?;
        for Figures { totals, details, .. } in sites.values_mut() {
            details.people = details.people.max(details.people_sketch.count());
            totals.visitors = totals.visitors.max(details.people + details.bot_sketch.count());
        }

        for (name, figures) in read_rows(connection, &self.others, site, false)? {
            sites.entry(name).or_default().add(&figures);
        }
        Ok(sites)
    }
}

pub(super) fn totals_by_step(
    connection: &Connection,
    site: &str,
    steps: Steps,
) -> rusqlite::Result<Vec<Totals>> {
    let mut statement = connection.prepare(&format!(
        "SELECT (start - ?5) / ?6, {} FROM totals INDEXED BY totals_by_site
         WHERE site = ?1 AND seconds = ?2 AND start >= ?3 AND start < ?4 GROUP BY 1",
        sums()
    ))?;

    let mut all = vec![Totals::default(); steps.count()];
    for span in steps.rows() {
        let [row_s, start, end] = span.parameters();
        let [from_s, step_s] = [steps.from_s, steps.step_s].map(signed);

        let mut rows = statement.query(params![site, row_s, start, end, from_s, step_s])?;
        while let Some(row) = rows.next()? {
            if let Some(step) = all.get_mut(unsigned(row, 0)? as usize) {
                totals::add(step, read_totals(row)?);
            }
        }
    }
    Ok(all)
}

/// When the history has begun; `None` if nothing has been written.
pub(super) fn beginning_ms(connection: &Connection) -> rusqlite::Result<Option<u64>> {
    let minimum = |sql: &str| -> rusqlite::Result<Option<u64>> {
        let found: Option<i64> = connection.query_row(sql, [], |row| row.get(0))?;
        Ok(found.map(i64::cast_unsigned))
    };

    // A shorter row within the first longer one tells the time more exactly.
    let mut first_row: Option<Range<u64>> = None;
    for seconds in RESOLUTIONS.iter().rev().map(|rows| rows.seconds) {
        let start = minimum(&format!("SELECT min(start) FROM totals WHERE seconds = {seconds}"))?;
        if let Some(start) = start
            && first_row.as_ref().is_none_or(|longer| longer.contains(&start))
        {
            first_row = Some(start..start + seconds);
        }
    }

    let created_ms = minimum("SELECT min(created_ms) FROM additions")?;
    Ok(first_row.map(|row| row.start * 1_000).into_iter().chain(created_ms).min())
}

impl RowSpan {
    fn parameters(&self) -> [i64; 3] {
        [self.row_s, self.times_s.start, self.times_s.end].map(signed)
    }
}

fn read_rows(
    connection: &Connection,
    spans: &[RowSpan],
    site: Option<&str>,
    with_sketches: bool,
) -> rusqlite::Result<BTreeMap<String, Figures>> {
    let of_span = "seconds = ?2 AND start >= ?3 AND start < ?4";
    let source = match site {
        Some(_) => "totals INDEXED BY totals_by_site WHERE site = ?1",
        None => "totals WHERE ?1 IS NULL",
    };
    let mut select_totals = connection
        .prepare(&format!("SELECT site, {} FROM {source} AND {of_span} GROUP BY +site", sums()))?;

    let sketches = if with_sketches { SKETCH_COLUMNS } else { "NULL" };
    let mut select_details = connection.prepare(&format!(
        "SELECT {COUNT_COLUMNS}, {sketches} FROM details WHERE site = ?1 AND {of_span}"
    ))?;

    let mut sites = BTreeMap::<String, Figures>::new();
    for span in spans {
        let [row_s, start, end] = span.parameters();
        let mut sums = select_totals.query(params![site, row_s, start, end])?;

        while let Some(sum) = sums.next()? {
            let name: String = sum.get(0)?;
            let mut rows = select_details.query(params![name, row_s, start, end])?;

            let figures = sites.entry(name).or_default();
            totals::add(&mut figures.totals, read_totals(sum)?);
            while let Some(row) = rows.next()? {
                figures.details.add_counts(row)?;
                if with_sketches {
                    figures.details.add_sketches(row)?;
                }
            }
        }
    }
    Ok(sites)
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
