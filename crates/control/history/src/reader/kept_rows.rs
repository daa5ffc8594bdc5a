//! How far back the rows of each length reach. A full file loses its finest rows before they expire.

use rusqlite::Connection;

use crate::database::{signed, unsigned};
use crate::totals::{RESOLUTIONS, Resolution};

/// The rows that the file has at one moment.
#[derive(Debug, Clone, Copy)]
pub(super) struct KeptRows {
    pub(super) now_ms: u64,
    /// For each of the [`RESOLUTIONS`], the second before which rows have been removed.
    removed_before_s: [u64; RESOLUTIONS.len()],
}

impl KeptRows {
    pub(super) fn read(connection: &Connection, now_ms: u64) -> rusqlite::Result<Self> {
        let mut removed_before_s = [0; RESOLUTIONS.len()];
        let pairs = RESOLUTIONS.iter().zip(&RESOLUTIONS[1..]);
        for (before_s, (rows, longer)) in removed_before_s.iter_mut().zip(pairs) {
            *before_s = removed_before(connection, *rows, *longer)?;
        }
        Ok(Self { now_ms, removed_before_s })
    }

    /// Whether the row of this length that begins at this time would still be in the file.
    pub(super) fn has_row(self, rows: Resolution, start_s: u64) -> bool {
        let mut limits = RESOLUTIONS.iter().zip(self.removed_before_s);
        let is_removed =
            limits.any(|(one, before_s)| one.seconds == rows.seconds && start_s < before_s);

        rows.has_row(start_s, self.now_ms / 1_000) && !is_removed
    }
}

/// Rows are removed from the oldest on, so some are missing if the longer rows count more requests.
fn removed_before(
    connection: &Connection,
    rows: Resolution,
    longer: Resolution,
) -> rusqlite::Result<u64> {
    let number = |sql: &str, parameters: [u64; 3]| {
        connection.query_row(sql, parameters.map(signed), |row| unsigned(row, 0))
    };
    let within = "FROM totals WHERE seconds = ?1 AND start >= ?2 AND start < ?3";

    let sql = format!("SELECT coalesce(min(start), ?3) {within}");
    let first_s = number(&sql, [rows.seconds, 0, u64::MAX])?;
    let begin_s = first_s - first_s % longer.seconds;

    let sql = format!("SELECT coalesce(sum(requests), 0) {within}");
    let requests = |seconds: u64| number(&sql, [seconds, begin_s, begin_s + longer.seconds]);
    if requests(rows.seconds)? < requests(longer.seconds)? {
        return Ok(first_s);
    }

    let sql = format!("SELECT coalesce(max(start) + ?1, 0) {within}");
    number(&sql, [longer.seconds, 0, begin_s])
}
