//! Selects stored requests, and lists the newest.

use evenkeel_admin_api::{HistoryFilter, StoredRequest};
use rusqlite::{Connection, OptionalExtension, Row, ToSql, params};

use super::agents::{self, Agents};
use crate::database::{time_text, unsigned};

const MAX_LISTED: usize = 100;
/// How many requests one report searches for those that match its filter.
const MAX_SEARCHED: u32 = 200_000;

/// The condition for a [`Selection`], with the parameters 1 to 11. [`agents::matches`] must hold too.
pub(super) const MATCHES: &str = "site = ?1 AND time_ms >= ?2 AND time_ms < ?3
    AND path = coalesce(?4, path) AND referrer = coalesce(?5, referrer) AND country = coalesce(?6, country)
    AND network = coalesce(?7, network) AND client = coalesce(?8, client)
    AND user_agent = coalesce(?9, user_agent) AND (?10 IS NULL OR error = ?10 OR status = ?10)
    AND failed >= ?11";

#[derive(Debug, Clone, Copy)]
pub(super) struct Selection<'s> {
    pub(super) site: &'s str,
    pub(super) from_ms: i64,
    pub(super) until_ms: i64,
    pub(super) filter: &'s HistoryFilter,
}

impl Selection<'_> {
    /// The parameters of [`MATCHES`].
    pub(super) fn parameters(&self) -> [&dyn ToSql; 11] {
        let HistoryFilter {
            page,
            referrer,
            country,
            network,
            client,
            user_agent,
            error,
            failed,
            ..
        } = self.filter;
        [
            &self.site,
            &self.from_ms,
            &self.until_ms,
            page,
            referrer,
            country,
            network,
            client,
            user_agent,
            error,
            failed,
        ]
    }
}

/// The newest requests that match, and the time before which further ones may.
pub(super) fn newest(
    connection: &Connection,
    selection: Selection<'_>,
    known_agents: &mut Agents,
) -> rusqlite::Result<(Vec<StoredRequest>, Option<u64>)> {
    let Selection { site, from_ms, until_ms, .. } = selection;
    let sql = "SELECT time_ms FROM requests INDEXED BY requests_by_time
               WHERE site = ?1 AND time_ms >= ?2 AND time_ms < ?3 ORDER BY time_ms DESC LIMIT 1 OFFSET ?4";
    let limit_ms: Option<i64> = connection
        .query_row(sql, params![site, from_ms, until_ms, MAX_SEARCHED], |row| row.get(0))
        .optional()?;

    let searched = Selection { from_ms: limit_ms.unwrap_or(from_ms), ..selection };
    let mut statement = connection.prepare(&format!(
        "SELECT * FROM requests INDEXED BY requests_by_time WHERE {MATCHES} ORDER BY time_ms DESC"
    ))?;
    let method_column = statement.column_index("method")?;
    let user_agent_column = statement.column_index("user_agent")?;
    let mut rows = statement.query(&searched.parameters()[..])?;

    // The list does not end within a millisecond, since the next one could not continue there.
    let mut listed = Vec::new();
    let mut last_ms = until_ms.cast_unsigned();
    while let Some(row) = rows.next()? {
        let method = row.get_ref(method_column)?.as_str()?;
        let agent = known_agents.of_request(method, row.get_ref(user_agent_column)?.as_str()?);
        if !agents::matches(selection.filter, &agent) {
            continue;
        }

        let time_ms = unsigned(row, "time_ms")?;
        if listed.len() >= MAX_LISTED && time_ms < last_ms {
            return Ok((listed, Some(last_ms)));
        }

        listed.push(read_request(row, time_ms)?);
        last_ms = time_ms;
    }
    Ok((listed, limit_ms.map(i64::cast_unsigned)))
}

pub(super) fn oldest_ms(connection: &Connection, site: &str) -> rusqlite::Result<Option<u64>> {
    let sql = "SELECT min(time_ms) FROM requests WHERE site = ?1";
    let oldest: Option<i64> = connection.query_row(sql, [site], |row| row.get(0))?;
    Ok(oldest.map(i64::cast_unsigned))
}

fn read_request(row: &Row<'_>, time_ms: u64) -> rusqlite::Result<StoredRequest> {
    Ok(StoredRequest {
        time: time_text(time_ms),
        client: row.get("client")?,
        country: row.get("country")?,
        method: row.get("method")?,
        host: row.get("host")?,
        path: row.get("path")?,
        referrer: row.get("referrer")?,
        user_agent: row.get("user_agent")?,
        status: row.get("status")?,
        reason: row.get("reason")?,
        cache_hit: row.get("cache_hit")?,
        pool: row.get("pool")?,
        target: row.get("target")?,
        bytes_out: unsigned(row, "bytes_out")?,
        latency_us: unsigned(row, "latency_us")?,
    })
}
