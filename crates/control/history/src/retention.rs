//! Removes what is too old, and what does not fit.

use evenkeel_config::HistoryStorage;
use rusqlite::{Connection, OptionalExtension};

use crate::database::{signed, time_text, unsigned};
use crate::totals::{DAY_S, RESOLUTIONS};

/// The most rows that one statement removes, so that a transaction stays short.
const CHUNK_ROWS: i64 = 500;
/// The most such statements in one call. The next call continues.
const MAX_CHUNKS: usize = 100;

/// Requests keep one part in this many of a full file, while totals can get coarser instead.
const REQUESTS_SHARE: u64 = 4;
/// What a request takes beside its texts, with its entries in both indexes.
const REQUEST_OVERHEAD_BYTES: u64 = 120;

const REMOVE_REQUESTS: &str =
    "DELETE FROM requests WHERE id IN (SELECT id FROM requests ORDER BY id LIMIT ?1)";

/// In the order in which their oldest rows are removed if nothing else makes room. Visitors go after
/// requests, since they keep today's totals exact.
const REMOVALS: [&str; 9] = [
    REMOVE_REQUESTS,
    "DELETE FROM details WHERE rowid IN (SELECT rowid FROM details ORDER BY seconds, start LIMIT ?1)",
    "DELETE FROM visitors WHERE (day, hash) IN (SELECT day, hash FROM visitors ORDER BY day LIMIT ?1)",
    "DELETE FROM events WHERE rowid IN (SELECT rowid FROM events ORDER BY time LIMIT ?1)",
    "DELETE FROM problems WHERE rowid IN (SELECT rowid FROM problems ORDER BY since LIMIT ?1)",
    "DELETE FROM failure_runs WHERE rowid IN (SELECT rowid FROM failure_runs ORDER BY first_ms LIMIT ?1)",
    "DELETE FROM totals WHERE (seconds, start, site) IN
     (SELECT seconds, start, site FROM totals WHERE seconds = 60 ORDER BY start LIMIT ?1)",
    "DELETE FROM totals WHERE (seconds, start, site) IN
     (SELECT seconds, start, site FROM totals WHERE seconds = 3600 ORDER BY start LIMIT ?1)",
    "DELETE FROM totals WHERE (seconds, start, site) IN
     (SELECT seconds, start, site FROM totals ORDER BY seconds, start LIMIT ?1)",
];

/// Removes what is older than it is kept.
pub(crate) fn expire(
    connection: &Connection,
    config: &HistoryStorage,
    now_ms: u64,
) -> rusqlite::Result<()> {
    let oldest_ms = now_ms.saturating_sub(config.keep.as_millis() as u64);
    let now_s = now_ms / 1_000;

    // Requests are stored in the order of time, so the first ones are the oldest.
    let sql = "DELETE FROM requests WHERE time_ms < ?2 AND id IN (SELECT id FROM requests ORDER BY id LIMIT ?1)";
    for _ in 0..MAX_CHUNKS {
        if connection.execute(sql, [CHUNK_ROWS * 10, signed(oldest_ms)])? == 0 {
            break;
        }
    }

    for resolution in RESOLUTIONS {
        let oldest_s = now_s.saturating_sub(resolution.keep_s + resolution.seconds);
        for table in ["totals", "details"] {
            let sql = format!("DELETE FROM {table} WHERE seconds = ?1 AND start < ?2");
            connection.execute(&sql, [resolution.seconds, oldest_s].map(signed))?;
        }
    }

    connection.execute("DELETE FROM visitors WHERE day < ?1", [signed(now_s / DAY_S)])?;
    connection.execute("DELETE FROM events WHERE time < ?1", [time_text(oldest_ms)])?;
    connection.execute("DELETE FROM problems WHERE last_seen < ?1", [time_text(oldest_ms)])?;
    connection
        .execute("DELETE FROM critical_times WHERE last_seen < ?1", [time_text(oldest_ms)])?;
    let sql = "DELETE FROM failure_runs WHERE coalesce(success_ms, last_ms) < ?1";
    connection.execute(sql, [signed(oldest_ms)])?;
    Ok(())
}

/// Keeps a tenth of `size` free for the next write, and shrinks a file that is larger than `size`.
pub(crate) fn make_room(connection: &Connection, size: u64, now_ms: u64) -> rusqlite::Result<()> {
    let mut removals = REMOVALS.iter().peekable();
    for _ in 0..MAX_CHUNKS {
        if !is_full(connection, size)? {
            break;
        }
        if request_bytes(connection)? > size / REQUESTS_SHARE {
            connection.execute(REMOVE_REQUESTS, [CHUNK_ROWS])?;
            continue;
        }
        if remove_fine_rows(connection, now_ms / 1_000)? {
            continue;
        }
        let Some(removal) = removals.peek() else { break };

        if connection.execute(removal, [CHUNK_ROWS])? == 0 {
            removals.next();
        }
    }

    let (of_file, _) = sizes(connection)?;
    if of_file > size {
        // The statement frees one page with each row.
        let mut vacuum = connection.prepare("PRAGMA incremental_vacuum(4096)")?;
        let mut rows = vacuum.query([])?;
        while rows.next()?.is_some() {}
    }
    Ok(())
}

/// Returns true if [`make_room`] would remove rows.
pub(crate) fn is_full(connection: &Connection, size: u64) -> rusqlite::Result<bool> {
    let (_, used) = sizes(connection)?;
    Ok(used > size / 10 * 9)
}

/// Removes the oldest rows of minutes, or else of hours, whose requests longer rows count too. Those of
/// the last two longer rows stay. Returns false if there are no others.
fn remove_fine_rows(connection: &Connection, now_s: u64) -> rusqlite::Result<bool> {
    let sql = "SELECT max(start) FROM
               (SELECT start FROM totals WHERE seconds = ?1 AND start < ?2 ORDER BY start LIMIT ?3)";

    for (rows, longer) in RESOLUTIONS.iter().zip(&RESOLUTIONS[1..]) {
        let seconds = signed(rows.seconds);
        let kept_from_s = signed(now_s.saturating_sub(2 * longer.seconds));
        let last: Option<i64> =
            connection.query_row(sql, [seconds, kept_from_s, CHUNK_ROWS], |row| row.get(0))?;
        let Some(last) = last else { continue };

        for table in ["totals", "details"] {
            let sql = format!("DELETE FROM {table} WHERE seconds = ?1 AND start <= ?2");
            connection.execute(&sql, [seconds, last])?;
        }
        return Ok(true);
    }
    Ok(false)
}

/// Estimates the size of the requests from the oldest ones, since measuring it would read them all.
fn request_bytes(connection: &Connection) -> rusqlite::Result<u64> {
    let sql = "SELECT (SELECT max(id) FROM requests) - min(id) + 1, CAST(avg(bytes) AS INTEGER) FROM
               (SELECT id, length(site || client || network || host || path || referrer || user_agent
                || pool || target) AS bytes FROM requests ORDER BY id LIMIT ?1) HAVING count(*) > 0";
    let estimate = connection.query_row(sql, [CHUNK_ROWS], |row| {
        Ok(unsigned(row, 0)?.saturating_mul(unsigned(row, 1)? + REQUEST_OVERHEAD_BYTES))
    });
    Ok(estimate.optional()?.unwrap_or(0))
}

/// The bytes of the file, and those that are in use.
fn sizes(connection: &Connection) -> rusqlite::Result<(u64, u64)> {
    let sql = "SELECT page_count * page_size, (page_count - freelist_count) * page_size
               FROM pragma_page_count, pragma_freelist_count, pragma_page_size";
    connection.query_row(sql, [], |row| Ok((unsigned(row, 0)?, unsigned(row, 1)?)))
}
