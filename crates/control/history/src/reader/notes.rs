//! Reads the events and the problems that concern a site.

use std::ops::Range;

use evenkeel_admin_api::{Event, Problem};
use rusqlite::{Connection, params};

use crate::database::time_text;

/// A report has the newest ones.
const MAX_NOTES: u32 = 200;
/// An open problem is stored again every few seconds. Otherwise its process has ended.
const STALE_MS: u64 = 30_000;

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

pub(super) fn problems(
    connection: &Connection,
    site: &str,
    pools: &[String],
    times_ms: Range<u64>,
    now_ms: u64,
) -> rusqlite::Result<Vec<Problem>> {
    // A problem without sites is one of the process, of a node or of a file, and may concern any site.
    let mut statement = connection.prepare(
        "SELECT json, last_seen FROM problems WHERE last_seen >= ?1 AND since < ?2
         AND (subject = ?3 OR subject IN (SELECT value FROM json_each(?4)) OR json_type(problems.json, '$.sites') IS NULL
              OR ?3 IN (SELECT value FROM json_each(problems.json, '$.sites')))
         ORDER BY since DESC LIMIT ?5",
    )?;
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

fn to_json(names: &[String]) -> String {
    serde_json::to_string(names).unwrap_or_default()
}
