//! Records until when a process has served, so that the next one can store the gap as an outage.
//!
//! An idle process writes nothing, so that its disk can sleep. The outage after a crash therefore begins
//! with the last write.

use evenkeel_admin_api::{Problem, ProblemKind, Severity};
use rusqlite::{Connection, OptionalExtension, params};

use crate::database::{signed, time_text, unsigned};

/// A request that is up to this much newer than the last heartbeat may still be of the same process.
const SLACK_MS: u64 = 10_000;

/// What the process does, as far as the history is concerned.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Phase {
    #[default]
    Serving,
    /// It has accepted no client since this time.
    Stopped { since_ms: u64 },
    /// The new process of an upgrade has taken over the heartbeat.
    Replaced,
    /// The history is turned off, so the time until its next start is no outage.
    Off,
}

#[derive(Debug, Default)]
pub(crate) struct Heartbeat {
    pub(crate) phase: Phase,
    /// When the process has started, until the gap before that is stored. An upgrade leaves no gap.
    pub(crate) started_ms: Option<u64>,
    /// The last phase that was committed, and when.
    written: Option<(Phase, u64)>,
}

impl Heartbeat {
    pub(crate) fn is_due(&self) -> bool {
        self.written.is_none_or(|(phase, _)| phase != self.phase)
    }

    /// The outage that has ended with the start. Call this before the transaction stores anything.
    pub(crate) fn gap(&self, connection: &Connection) -> rusqlite::Result<Option<Problem>> {
        let Some(started_ms) = self.started_ms else { return Ok(None) };

        // Later requests show that 0.8.0, which has no heartbeat, has served in between.
        let sql = "SELECT coalesce(stopped_ms, last_seen_ms), stopped_ms IS NULL FROM process
                   WHERE last_seen_ms + ?1 > coalesce((SELECT time_ms FROM requests ORDER BY id DESC LIMIT 1), 0)";
        let end = connection.query_row(sql, [signed(SLACK_MS)], |row| {
            Ok((unsigned(row, 0)?, row.get::<_, bool>(1)?))
        });
        let end = end.optional()?.filter(|(ended_ms, _)| *ended_ms < started_ms);
        let Some((ended_ms, has_crashed)) = end else { return Ok(None) };

        let message = if has_crashed {
            "Evenkeel ended without a shutdown, as in a crash or a loss of power. If it was idle, \
             it may have ended later than this."
        } else {
            "Evenkeel was stopped."
        };
        Ok(Some(Problem {
            kind: ProblemKind::ProcessStopped.to_string(),
            severity: Severity::Critical,
            subject: None,
            sites: Vec::new(),
            message: message.to_owned(),
            evidence: Vec::new(),
            details: Vec::new(),
            fix: None,
            since: Some(time_text(ended_ms)),
            until: Some(time_text(started_ms)),
        }))
    }

    pub(crate) fn write(&self, connection: &Connection, now_ms: u64) -> rusqlite::Result<()> {
        let stopped_ms = match self.phase {
            Phase::Serving => None,
            Phase::Stopped { since_ms } => Some(signed(since_ms)),
            Phase::Replaced => {
                // The new process may have no heartbeat, and this one's last would then look like a crash.
                let own_ms = self.written.map(|(_, written_ms)| signed(written_ms));
                let sql = "DELETE FROM process WHERE last_seen_ms = ?1";
                return connection.execute(sql, [own_ms]).map(drop);
            }
            Phase::Off => return connection.execute("DELETE FROM process", []).map(drop),
        };

        let sql = "INSERT OR REPLACE INTO process VALUES (1, ?1, ?2)";
        connection.execute(sql, params![signed(now_ms), stopped_ms]).map(drop)
    }

    /// The transaction has been committed.
    pub(crate) fn handle_commit(&mut self, now_ms: u64) {
        self.started_ms = None;
        self.written = Some((self.phase, now_ms));
    }
}
