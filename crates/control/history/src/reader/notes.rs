//! Reads the events and the problems that concern a site.

use std::ops::Range;

use evenkeel_admin_api::{Event, Problem};
use rusqlite::{Connection, Row, params};

use super::incidents::Incident;
use crate::database::{time_text, unsigned};

/// A report has the newest ones.
const MAX_NOTES: u32 = 200;
/// The availability is derived from the newest ones.
const MAX_PROBLEMS: u32 = 10_000;
/// An open problem is stored again every few seconds. Otherwise its process has ended.
const STALE_MS: u64 = 30_000;

/// Selects the problems of a period, a site and its pools. A problem without sites is one of the process,
/// of a node or of a file, and may concern any site.
const CONCERNS: &str = "p.last_seen >= ?1 AND since < ?2
    AND (?3 IS NULL OR subject = ?3 OR subject IN (SELECT value FROM json_each(?4))
         OR json_type(p.json, '$.sites') IS NULL OR ?3 IN (SELECT value FROM json_each(p.json, '$.sites')))";

pub(super) fn events(
    connection: &Connection,
    pools: &[String],
    times_ms: Range<u64>,
) -> rusqlite::Result<Vec<Event>> {
    let mut statement = connection.prepare(
        "SELECT json FROM events WHERE time >= ?1 AND time < ?2
         AND (pool IS NULL OR pool IN (SELECT value FROM json_each(?3))) ORDER BY time DESC, sequence DESC LIMIT ?4",
    )?;
    let parameters =
        params![time_text(times_ms.start), time_text(times_ms.end), to_json(pools), MAX_NOTES];

    let mut found = Vec::new();
    for json in statement.query_map(parameters, |row| row.get::<_, String>(0))? {
        // A later release may have stored a kind that this one does not know.
        found.extend(serde_json::from_str(&json?).ok());
    }
    found.reverse();
    Ok(found)
}

/// The problems of a site with its pools as they were stored, the oldest first.
pub(super) fn problems(
    connection: &Connection,
    site: &str,
    pools: &[String],
    times_ms: Range<u64>,
    now_ms: u64,
) -> rusqlite::Result<Vec<Problem>> {
    let mut statement = connection.prepare(&format!(
        "SELECT json, last_seen FROM problems p WHERE {CONCERNS} ORDER BY since DESC LIMIT ?5"
    ))?;
    let parameters = params![
        time_text(times_ms.start),
        time_text(times_ms.end),
        site,
        to_json(pools),
        MAX_NOTES
    ];
    let stale_before = time_text(now_ms.saturating_sub(STALE_MS));

    let mut found = Vec::new();
    for row in statement.query_map(parameters, |row| <(String, String)>::try_from(row))? {
        let (json, last_seen) = row?;
        let Ok(mut problem) = serde_json::from_str::<Problem>(&json) else { continue };

        if last_seen < stale_before {
            problem.until = Some(last_seen);
        }
        found.push(problem);
    }
    found.reverse();
    Ok(found)
}

/// The problems of a site with its pools, or of all sites, sorted by their start.
pub(super) fn incidents(
    connection: &Connection,
    site: Option<(&str, &[String])>,
    times_ms: Range<u64>,
    now_ms: u64,
) -> rusqlite::Result<Vec<Incident>> {
    let times = ["p.since", "p.last_seen", "c.first_seen", "c.last_seen"].map(|column| {
        format!(
            "CAST(round((julianday({column}) - julianday('1970-01-01')) * 86400000) AS INTEGER)"
        )
    });

    let mut statement = connection.prepare(&format!(
        "SELECT json, {} FROM problems p LEFT JOIN critical_times c USING (since, subject)
         WHERE {CONCERNS} ORDER BY since DESC LIMIT ?5",
        times.join(", ")
    ))?;
    let (name, pools) = site.unzip();
    let mut rows = statement.query(params![
        time_text(times_ms.start),
        time_text(times_ms.end),
        name,
        to_json(pools.unwrap_or_default()),
        MAX_PROBLEMS
    ])?;

    let mut found = Vec::new();
    while let Some(row) = rows.next()? {
        let Ok(problem) = serde_json::from_str::<Problem>(row.get_ref(0)?.as_str()?) else {
            continue;
        };
        let Some(times_ms) = read_times(row, 1) else { continue };

        let is_open = problem.until.is_none() && times_ms.end + STALE_MS >= now_ms;
        found.push(Incident::new(problem, times_ms, is_open, read_times(row, 3)));
    }

    found.reverse();
    found.sort_by_key(Incident::start_ms);
    Ok(found)
}

/// The times in this column and the next; `None` if they are null.
fn read_times(row: &Row<'_>, column: usize) -> Option<Range<u64>> {
    Some(unsigned(row, column).ok()?..unsigned(row, column + 1).ok()?)
}

fn to_json(names: &[String]) -> String {
    serde_json::to_string(names).unwrap_or_default()
}
