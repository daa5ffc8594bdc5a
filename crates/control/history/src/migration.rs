//! Adds the tables of `additions.sql`, and fills `details` from the requests that 0.8.0 has stored.
//!
//! The tables of `schema.sql` do not change, so 0.8.0 can use the file during an upgrade and after a
//! downgrade. Each transaction records the last request that it has stored. A request with a higher ID
//! is therefore from 0.8.0, and is not in `details` yet. Nothing is removed to make room for its details.

use std::collections::{HashMap, HashSet};

use rusqlite::{Connection, OptionalExtension, Row, TransactionBehavior};

use crate::database::{HistoryError, signed, unsigned};
use crate::details::{Details, DetailsTable, Visit};
use crate::paths::is_page_request;
use crate::pending::{MAX_DAILY_VISITORS, visitor_hash};
use crate::retention;
use crate::sampling::WholeWeights;
use crate::totals::{DAY_S, RESOLUTIONS};
use crate::user_agents::BotCache;

const TABLES: &str = include_str!("additions.sql");
/// Files of 0.9.0 lack this table. That release ignores it, so the version is the same.
const RUNS_TABLE: &str = include_str!("runs.sql");
/// The version of those tables.
const VERSION: i64 = 1;
/// The most requests that one transaction counts.
const CHUNK_ROWS: i64 = 25_000;

/// Counts the requests that 0.8.0 has stored, the oldest first.
#[derive(Debug, Default)]
pub(crate) struct Backfill {
    /// Further requests may be waiting.
    pub(crate) is_due: bool,
    known_people: HashSet<u64>,
    bots: BotCache,
    weights: WholeWeights,
}

/// The details of some rows, by their site, length and start.
type Rows = HashMap<(String, u64, u64), Details>;

pub(crate) fn add_tables(connection: &mut Connection, now_ms: u64) -> Result<(), HistoryError> {
    let transaction = connection.transaction_with_behavior(TransactionBehavior::Immediate)?;
    if !has_tables(&transaction)? {
        transaction.execute_batch(TABLES)?;
        transaction
            .execute("INSERT INTO additions VALUES (?1, ?2, 0)", [VERSION, signed(now_ms)])?;
    }
    transaction.execute_batch(RUNS_TABLE)?;
    Ok(transaction.commit()?)
}

/// Lets a connection that cannot write read a file that has not been migrated yet.
pub(crate) fn add_temporary_tables(connection: &Connection) -> Result<(), HistoryError> {
    if !has_tables(connection)? {
        connection.execute_batch(&TABLES.replace("CREATE TABLE", "CREATE TEMP TABLE"))?;
    }
    if !connection.table_exists(None, "failure_runs")? {
        connection.execute_batch(&RUNS_TABLE.replace("CREATE TABLE", "CREATE TEMP TABLE"))?;
    }
    Ok(())
}

/// Call this at the end of each transaction that has called [`Backfill::run`].
pub(crate) fn record_last_request(connection: &Connection) -> rusqlite::Result<()> {
    let sql = "UPDATE additions SET last_request_id = (SELECT coalesce(max(id), 0) FROM requests)";
    connection.execute(sql, []).map(drop)
}

impl Backfill {
    /// Counts one chunk. Call this in each transaction, before it stores requests.
    /// If the details do not fit into `size`, the remaining requests stay uncounted.
    pub(crate) fn run(
        &mut self,
        connection: &Connection,
        size: u64,
        now_ms: u64,
    ) -> rusqlite::Result<()> {
        connection.execute(
            "INSERT INTO uncounted_requests
             SELECT max(last_request_id + 1, (SELECT min(id) FROM requests)), (SELECT max(id) FROM requests)
             FROM additions WHERE last_request_id < (SELECT max(id) FROM requests)",
            [],
        )?;

        let sql = "SELECT rowid, first_id, last_id FROM uncounted_requests ORDER BY rowid LIMIT 1";
        let range = connection.query_row(sql, [], |row| <(i64, i64, i64)>::try_from(row));
        let Some((range, first_id, last_id)) = range.optional()? else {
            self.is_due = false;
            self.known_people = HashSet::new();
            return Ok(());
        };

        let next_id = (first_id + CHUNK_ROWS).min(last_id + 1);
        let mut statement = connection.prepare(
            "SELECT site, time_ms, weight, client, user_agent, method, path, status, latency_us
             FROM requests WHERE id >= ?1 AND id < ?2",
        )?;
        let mut requests = statement.query([first_id, next_id])?;

        let mut rows = Rows::new();
        while let Some(request) = requests.next()? {
            self.count(request, &mut rows, now_ms / 1_000)?;
        }

        connection.execute_batch("SAVEPOINT chunk")?;
        let mut table = DetailsTable::new(connection)?;
        for ((site, seconds, start), details) in &rows {
            table.add(site, *seconds, *start, details)?;
        }
        if retention::is_full(connection, size)? {
            connection.execute_batch("ROLLBACK TO chunk; DELETE FROM uncounted_requests")?;
        }
        connection.execute_batch("RELEASE chunk")?;

        let sql = "UPDATE uncounted_requests SET first_id = ?2 WHERE rowid = ?1";
        connection.execute(sql, [range, next_id])?;
        connection.execute("DELETE FROM uncounted_requests WHERE first_id > last_id", [])?;
        self.is_due = true;
        Ok(())
    }

    fn count(&mut self, request: &Row<'_>, rows: &mut Rows, now_s: u64) -> rusqlite::Result<()> {
        let text = |name: &str| -> rusqlite::Result<&str> { Ok(request.get_ref(name)?.as_str()?) };
        let site = text("site")?;
        let user_agent = text("user_agent")?.as_bytes();
        let client = text("client")?.parse().ok();
        let second = unsigned(request, "time_ms")? / 1_000;

        let [method, path] = [text("method")?, text("path")?].map(str::as_bytes);
        let visit = Visit {
            visitor: visitor_hash(second / DAY_S, site.as_bytes(), client, user_agent),
            is_bot: self.bots.is_bot(user_agent),
            is_page_request: is_page_request(method, path, request.get("status")?),
            latency_us: unsigned(request, "latency_us")?,
        };
        let weight = self.weights.round(request.get("weight")?);

        if self.known_people.len() >= MAX_DAILY_VISITORS {
            self.known_people.clear();
        }
        let is_new_person = !visit.is_bot && self.known_people.insert(visit.visitor);

        for resolution in RESOLUTIONS {
            let start = second - second % resolution.seconds;
            if resolution.has_row(start, now_s) {
                let details = rows.entry((site.to_owned(), resolution.seconds, start)).or_default();
                details.add_visit(visit, weight);
                details.people += u64::from(is_new_person);
            }
        }
        Ok(())
    }
}

fn has_tables(connection: &Connection) -> Result<bool, HistoryError> {
    let sql = "SELECT EXISTS (SELECT 1 FROM sqlite_schema WHERE name = 'additions')";
    if !connection.query_row(sql, [], |row| row.get::<_, bool>(0))? {
        return Ok(false);
    }

    match connection.query_row("SELECT version FROM additions", [], |row| row.get(0))? {
        VERSION => Ok(true),
        version => Err(HistoryError::Newer(version)),
    }
}
