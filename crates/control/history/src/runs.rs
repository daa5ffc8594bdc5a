//! Measures outages by the requests themselves.
//!
//! A run begins with a request that reaches no target of its pool, and ends with the next request that a
//! target of that pool serves. It is stored if it has two failures that are a second apart.

use std::collections::HashMap;
use std::ops::Range;

use evenkeel_telemetry::history::{RequestFigures, RequestTexts};
use evenkeel_types::Reason;
use rusqlite::{Connection, params};

use crate::database::{printable, signed, unsigned};
use crate::totals::has_failed;

const MIN_LENGTH_MS: u64 = 1_000;
/// The most pools that are followed, ended runs that wait for a write, and runs in a report.
const MAX_RUNS: usize = 10_000;

/// Requests of one pool that have failed in a row.
#[derive(Debug, Clone)]
pub(crate) struct Run {
    pub(crate) pool: String,
    /// The site of the first failure.
    pub(crate) site: String,
    /// Why the first request has failed.
    pub(crate) reason: String,
    pub(crate) failures: u64,
    pub(crate) first_ms: u64,
    pub(crate) last_ms: u64,
    /// The first success after the failures.
    pub(crate) success_ms: Option<u64>,
}

/// Follows the requests of all pools.
#[derive(Debug, Default)]
pub(crate) struct Runs {
    pools: HashMap<Vec<u8>, PoolState>,
    /// The ended runs that wait for a write.
    ended: Vec<Run>,
}

#[derive(Debug, Default)]
struct PoolState {
    open: Option<Run>,
    /// The open run has changed since the last write.
    is_changed: bool,
    last_success_ms: u64,
    /// The first success in this process, until it is written. It ends the runs of earlier processes.
    first_success_ms: Option<u64>,
}

impl Runs {
    pub(crate) fn add(&mut self, request: &RequestFigures, texts: &RequestTexts<'_>) {
        if texts.pool.is_empty() || request.is_cache_hit {
            return;
        }
        if !self.pools.contains_key(texts.pool) {
            if self.pools.len() >= MAX_RUNS {
                self.pools.retain(|_, pool| pool.open.is_some());
            }
            if self.pools.len() < MAX_RUNS {
                self.pools.insert(texts.pool.to_vec(), PoolState::default());
            }
        }
        let Some(pool) = self.pools.get_mut(texts.pool) else { return };

        let is_served =
            request.reason == Reason::Finished && request.status > 0 && !texts.target.is_empty();
        if has_failed(request) {
            pool.handle_failure(request, texts);
        } else if is_served
            && let Some(run) = pool.handle_success(request.time_ms)
            && self.ended.len() < MAX_RUNS
        {
            self.ended.push(run);
        }
    }

    pub(crate) fn write(&self, connection: &Connection) -> rusqlite::Result<()> {
        for (name, pool) in &self.pools {
            let Some(success_ms) = pool.first_success_ms else { continue };
            let sql = "UPDATE failure_runs SET success_ms = ?2
                       WHERE pool = ?1 AND success_ms IS NULL AND last_ms <= ?2";
            connection.execute(sql, params![printable(name), signed(success_ms)])?;
        }

        let changed = self.pools.values().filter(|pool| pool.is_changed);
        let open = changed.filter_map(|pool| pool.open.as_ref()).filter(|run| run.is_outage());
        for run in self.ended.iter().chain(open) {
            connection.execute(
                "INSERT OR REPLACE INTO failure_runs VALUES (?1, ?2, ?3, ?4, ?5, ?6, ?7)",
                params![
                    run.pool,
                    signed(run.first_ms),
                    signed(run.last_ms),
                    run.success_ms.map(signed),
                    signed(run.failures),
                    run.site,
                    run.reason,
                ],
            )?;
        }
        Ok(())
    }

    /// Forgets what has been written.
    pub(crate) fn clear(&mut self) {
        self.ended.clear();
        for pool in self.pools.values_mut() {
            pool.is_changed = false;
            pool.first_success_ms = None;
        }
    }
}

/// The newest runs that reach into these times, of a site with its pools or of all sites, the oldest first.
pub(crate) fn read(
    connection: &Connection,
    site: Option<(&str, &[String])>,
    times_ms: Range<u64>,
) -> rusqlite::Result<Vec<Run>> {
    let mut statement = connection.prepare(
        "SELECT * FROM failure_runs WHERE coalesce(success_ms, last_ms) >= ?1 AND first_ms < ?2
         AND (?3 IS NULL OR site = ?3 OR pool IN (SELECT value FROM json_each(?4)))
         ORDER BY first_ms DESC LIMIT ?5",
    )?;
    let (name, pools) = site.unzip();
    let pools = serde_json::to_string(pools.unwrap_or_default()).unwrap_or_default();
    let [from_ms, until_ms, limit] = [times_ms.start, times_ms.end, MAX_RUNS as u64].map(signed);

    let rows = statement.query_map(params![from_ms, until_ms, name, pools, limit], |row| {
        Ok(Run {
            pool: row.get("pool")?,
            site: row.get("site")?,
            reason: row.get("reason")?,
            failures: unsigned(row, "failures")?,
            first_ms: unsigned(row, "first_ms")?,
            last_ms: unsigned(row, "last_ms")?,
            success_ms: row.get::<_, Option<i64>>("success_ms")?.map(i64::cast_unsigned),
        })
    })?;
    let mut runs = rows.collect::<rusqlite::Result<Vec<_>>>()?;
    runs.reverse();
    Ok(runs)
}

impl Run {
    fn is_outage(&self) -> bool {
        self.last_ms >= self.first_ms + MIN_LENGTH_MS
    }
}

// The batches of workers arrive in any order, so these compare the times of the requests.
impl PoolState {
    fn handle_failure(&mut self, request: &RequestFigures, texts: &RequestTexts<'_>) {
        let RequestFigures { time_ms, reason, .. } = *request;
        if time_ms < self.last_success_ms {
            return;
        }

        if let Some(run) = &mut self.open {
            run.failures += 1;
            run.last_ms = run.last_ms.max(time_ms);
            self.is_changed = true;
        } else if reason == Reason::NoTarget || reason.is_dial_failure() {
            self.open = Some(Run {
                pool: printable(texts.pool),
                site: printable(texts.site),
                reason: reason.as_str().to_owned(),
                failures: 1,
                first_ms: time_ms,
                last_ms: time_ms,
                success_ms: None,
            });
        }
    }

    /// Returns the outage that the success has ended.
    fn handle_success(&mut self, time_ms: u64) -> Option<Run> {
        if self.last_success_ms == 0 {
            self.first_success_ms = Some(time_ms);
        }
        self.last_success_ms = self.last_success_ms.max(time_ms);

        let run = self.open.take_if(|run| run.first_ms <= time_ms).filter(Run::is_outage)?;
        Some(Run { last_ms: run.last_ms.min(time_ms), success_ms: Some(time_ms), ..run })
    }
}
