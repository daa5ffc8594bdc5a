//! Writes what is pending in one transaction. Totals are only added to, so both processes of an upgrade can write.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;

use evenkeel_admin_api::{Event, Problem, Severity, Totals};
use evenkeel_config::{Geo, HistoryStorage};
use evenkeel_telemetry::history::{RequestBatch, RequestFigures};
use evenkeel_types::{Reason, SplitMix64};
use rusqlite::{Connection, ToSql, TransactionBehavior, params, params_from_iter};

use crate::database::{self, HistoryError, printable, signed, time_text};
use crate::details::{Details, DetailsTable};
use crate::heartbeat::Heartbeat;
use crate::migration::{self, Backfill};
use crate::pending::{Pending, PendingSite, Sample, network_text};
use crate::retention;
use crate::sampling::Budget;
use crate::totals::{self, COLUMNS, DAY_S, RESOLUTIONS};

/// A request has a level of at least `n` with a chance of 1 in 2ⁿ, so a reader can choose how many it reads.
pub(crate) const MAX_LEVEL: u32 = 15;
const EXPIRY_INTERVAL_MS: u64 = 60_000;
/// The most events that wait for a write.
const MAX_PENDING_EVENTS: usize = 10_000;

/// Where and how the history is kept.
#[derive(Debug, Clone)]
pub struct Settings {
    /// The file.
    pub path: PathBuf,
    /// The keys of `[history]`.
    pub config: HistoryStorage,
    /// The databases of countries.
    pub geo: Option<Arc<Geo>>,
}

/// Events and problems that wait for a write.
#[derive(Debug, Default)]
pub(crate) struct Notes {
    pub(crate) events: Vec<Event>,
    /// By their start, kind and subject.
    pub(crate) problems: BTreeMap<[String; 3], Problem>,
}

#[derive(Debug)]
pub(crate) struct Writer {
    pub(crate) pending: Pending,
    pub(crate) notes: Notes,
    pub(crate) heartbeat: Heartbeat,
    backfill: Backfill,
    /// With the path at which it was opened.
    connection: Option<(Connection, PathBuf)>,
    budget: Budget,
    last_write_ms: u64,
    last_expiry_ms: u64,
    random: SplitMix64,
}

impl Notes {
    pub(crate) fn add(&mut self, events: Vec<Event>, problems: impl IntoIterator<Item = Problem>) {
        let room = MAX_PENDING_EVENTS.saturating_sub(self.events.len());
        self.events.extend(events.into_iter().take(room));

        for problem in problems {
            let key = [problem.since.as_ref(), Some(&problem.kind), problem.subject.as_ref()];
            let key = key.map(|part| part.cloned().unwrap_or_default());
            if self.problems.len() < MAX_PENDING_EVENTS || self.problems.contains_key(&key) {
                self.problems.insert(key, problem);
            }
        }
    }
}

impl Writer {
    pub(crate) fn new(seed: u64) -> Self {
        let mut random = SplitMix64::new(seed);
        Self {
            pending: Pending::new(random.next_u64()),
            notes: Notes::default(),
            heartbeat: Heartbeat::default(),
            backfill: Backfill::default(),
            connection: None,
            budget: Budget::default(),
            last_write_ms: 0,
            last_expiry_ms: 0,
            random,
        }
    }

    pub(crate) fn add(&mut self, batch: &RequestBatch, settings: &Settings) {
        self.pending.add(batch, settings.config.short_addresses);
    }

    /// After an error, everything stays pending, and the next call opens the file again.
    pub(crate) fn write(&mut self, settings: &Settings, now_ms: u64) -> Result<(), HistoryError> {
        // A file that was moved away is replaced by a new one.
        let open =
            self.connection.take().filter(|(_, path)| *path == settings.path && path.exists());
        let mut connection = match open {
            Some((connection, _)) => connection,
            None => {
                let mut connection = database::open_for_writing(&settings.path)?;
                migration::add_tables(&mut connection, now_ms)?;
                connection
            }
        };

        if now_ms.abs_diff(self.last_expiry_ms) >= EXPIRY_INTERVAL_MS {
            retention::expire(&connection, &settings.config, now_ms)?;
            retention::make_room(&connection, settings.config.size, now_ms)?;
            self.last_expiry_ms = now_ms;
        }

        let has_notes = !self.notes.events.is_empty() || !self.notes.problems.is_empty();
        let is_due = self.backfill.is_due || self.heartbeat.is_due();
        if is_due || has_notes || !self.pending.sites.is_empty() {
            self.write_pending(&mut connection, settings, now_ms)?;
        }

        self.connection = Some((connection, settings.path.clone()));
        Ok(())
    }

    fn write_pending(
        &mut self,
        connection: &mut Connection,
        settings: &Settings,
        now_ms: u64,
    ) -> rusqlite::Result<()> {
        let elapsed_s = now_ms.saturating_sub(self.last_write_ms) as f64 / 1_000.0;
        self.last_write_ms = now_ms;
        let selected = self.pending.select(self.budget.refill(settings.config.rate, elapsed_s));

        let transaction = connection.transaction_with_behavior(TransactionBehavior::Immediate)?;
        self.notes.add(Vec::new(), self.heartbeat.gap(&transaction)?);
        self.heartbeat.write(&transaction, now_ms)?;
        self.backfill.run(&transaction, settings.config.size, now_ms)?;

        let sites: Vec<_> =
            self.pending.sites.iter().map(|(name, site)| (printable(name), site)).collect();
        write_totals(&transaction, &sites)?;
        write_requests(&transaction, &sites, settings.geo.as_deref(), &mut self.random)?;
        self.pending.runs.write(&transaction)?;
        write_notes(&transaction, &self.notes, now_ms)?;
        migration::record_last_request(&transaction)?;

        // A commit can start a checkpoint, which would let the file grow beyond its size.
        retention::make_room(&transaction, settings.config.size, now_ms)?;
        transaction.commit()?;

        self.heartbeat.handle_commit(now_ms);
        self.budget.spend(selected);
        self.pending.clear();
        self.notes = Notes::default();
        Ok(())
    }
}

fn write_totals(connection: &Connection, sites: &[(String, &PendingSite)]) -> rusqlite::Result<()> {
    let sums = COLUMNS.map(|column| format!("{column} = {column} + excluded.{column}"));
    let mut add_totals = connection.prepare(&format!(
        "INSERT INTO totals (seconds, start, site, {}) VALUES (?, ?, ?{}) ON CONFLICT DO UPDATE SET {}",
        COLUMNS.join(", "),
        ", ?".repeat(COLUMNS.len()),
        sums.join(", "),
    ))?;
    let mut add_visitor = connection.prepare("INSERT OR IGNORE INTO visitors VALUES (?1, ?2)")?;
    let mut details_table = DetailsTable::new(connection)?;

    for (name, site) in sites {
        for (start, minute) in &site.minutes {
            let day = signed(start / DAY_S);
            let mut added = [0; 2];
            for (count, hashes) in added.iter_mut().zip(&minute.visitors) {
                for hash in hashes {
                    *count += add_visitor.execute([day, hash.cast_signed()])? as u64;
                }
            }

            let [people, bots] = added;
            let details = Details { people, ..minute.details.clone() };
            let totals = Totals { visitors: people + bots, ..minute.totals.clone() };
            let values = totals::values(totals).map(signed);

            for seconds in RESOLUTIONS.map(|resolution| resolution.seconds) {
                let start = start - start % seconds;
                let key: [&dyn ToSql; 3] = [&signed(seconds), &signed(start), name];
                add_totals.execute(params_from_iter(
                    key.into_iter().chain(values.iter().map(|value| value as _)),
                ))?;
                details_table.add(name, seconds, start, &details)?;
            }
        }
    }
    Ok(())
}

fn write_requests(
    connection: &Connection,
    sites: &[(String, &PendingSite)],
    geo: Option<&Geo>,
    random: &mut SplitMix64,
) -> rusqlite::Result<()> {
    let mut insert =
        connection.prepare(&format!("INSERT INTO requests VALUES (NULL{})", ", ?".repeat(23)))?;

    for (name, site) in sites {
        for (reservoir, has_failed) in site.samples.iter().zip([false, true]) {
            let weight = reservoir.seen as f64 / reservoir.items.len() as f64;

            for Sample { figures, texts } in &reservoir.items {
                let [method, host, path, referrer, user_agent, pool, target] =
                    texts.each_ref().map(|text| printable(text));
                let [client, network, country] = client_texts(figures.client, geo);

                insert.execute(params![
                    signed(figures.time_ms),
                    name,
                    weight,
                    random.next_u64().trailing_zeros().min(MAX_LEVEL),
                    has_failed,
                    client,
                    network,
                    country,
                    method,
                    host,
                    path,
                    referrer,
                    user_agent,
                    figures.status,
                    figures.reason.as_str(),
                    error_text(figures),
                    figures.is_cache_hit,
                    pool,
                    target,
                    signed(figures.bytes_in),
                    signed(figures.bytes_out),
                    signed(figures.latency_us),
                    signed(figures.target_us),
                ])?;
            }
        }
    }
    Ok(())
}

fn write_notes(connection: &Connection, notes: &Notes, now_ms: u64) -> rusqlite::Result<()> {
    for event in &notes.events {
        let json = serde_json::to_string(event).unwrap_or_default();
        let sql = "INSERT OR IGNORE INTO events VALUES (?1, ?2, ?3, ?4)";
        connection.execute(sql, params![event.time, signed(event.sequence), event.pool, json])?;
    }

    for ([since, kind, subject], problem) in &notes.problems {
        let last_seen = problem.until.clone().unwrap_or_else(|| time_text(now_ms));
        if problem.severity == Severity::Critical && problem.until.is_none() {
            // A problem keeps its start when it gets worse, but an outage begins only then.
            let sql = "INSERT INTO critical_times VALUES (?1, ?2, iif(EXISTS (SELECT 1 FROM problems
                           WHERE since = ?1 AND subject = ?2 AND json ->> 'severity' != 'critical'), ?3, ?1), ?3)
                       ON CONFLICT DO UPDATE SET last_seen = ?3";
            connection.execute(sql, [since, subject, &last_seen])?;
        }

        let json = serde_json::to_string(problem).unwrap_or_default();
        let sql = "INSERT OR REPLACE INTO problems VALUES (?1, ?2, ?3, ?4, ?5)";
        connection.execute(sql, [since, kind, subject, &last_seen, &json])?;
    }
    Ok(())
}

/// The address, the network and the country.
fn client_texts(client: Option<IpAddr>, geo: Option<&Geo>) -> [String; 3] {
    let Some(client) = client else { return Default::default() };

    let country = geo.and_then(|geo| geo.country(client).ok()?);
    [
        client.to_string(),
        network_text(client),
        country.map(|code| code.as_str().to_owned()).unwrap_or_default(),
    ]
}

/// Such as `404` or `502 target-reset`; empty if the request had no error.
fn error_text(request: &RequestFigures) -> String {
    match (request.status, request.reason) {
        (0, reason) if reason.is_error() => reason.as_str().to_owned(),
        (status, reason) if reason.is_error() && reason != Reason::RouteResponse => {
            format!("{status} {reason}")
        }
        (status @ 400.., _) => status.to_string(),
        _ => String::new(),
    }
}
