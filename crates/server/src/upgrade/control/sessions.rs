//! Exchanges the sessions that targets issue while an old process still serves requests.
//!
//! The first record of a response is the old process's uptime in microseconds, which the next request
//! repeats as its first record. The other records are batches of affinity entries, in hexadecimal.

use std::time::Duration;

use data_encoding::HEXLOWER;
use evenkeel_peer_sync::affinity::SyncTables;
use evenkeel_state::{Registry, uptime};

/// How far back the first exchange goes. Earlier sessions were part of the hand-over.
const FIRST_PERIOD: Duration = Duration::from_secs(10);

/// Up to when each side has sent its sessions, by its own clock.
#[derive(Debug, Clone, Default)]
pub(super) struct SessionCursor {
    own: Option<Duration>,
    theirs: Option<String>,
}

impl SessionCursor {
    /// The records of the serving process's next request; `None` if no pool has sessions.
    pub(super) fn request(&mut self, registry: &Registry) -> Option<Vec<String>> {
        let tables = tables(registry)?;
        let now = uptime();
        let since = self.own.replace(now).unwrap_or(now);

        // The channel carries no empty record.
        let mut records = vec![self.theirs.as_deref().unwrap_or("-").to_owned()];
        records.extend(
            tables.session_batches(since, true, now).iter().map(|batch| HEXLOWER.encode(batch)),
        );
        Some(records)
    }

    pub(super) fn handle_response(&mut self, registry: &Registry, records: &[String]) {
        let Some((time, batches)) = records.split_first() else { return };
        self.theirs = Some(time.clone());
        registry.sessions().note_exchange();

        if !batches.is_empty()
            && let Some(tables) = tables(registry)
        {
            for batch in batches.iter().filter_map(|text| HEXLOWER.decode(text.as_bytes()).ok()) {
                tables.adopt(&batch, uptime());
            }
            registry.sessions().note_issued();
        }
    }
}

/// The old process's response to a request.
pub(super) fn respond(registry: &Registry, request: &[String]) -> Vec<String> {
    let (Some((time, batches)), Some(tables)) = (request.split_first(), tables(registry)) else {
        return Vec::new();
    };
    registry.sessions().note_exchange();

    let now = uptime();
    let since = time.parse().map_or(now.saturating_sub(FIRST_PERIOD), Duration::from_micros);
    let mut records = vec![now.as_micros().to_string()];
    records.extend(
        tables.session_batches(since, false, now).iter().map(|batch| HEXLOWER.encode(batch)),
    );

    for batch in batches.iter().filter_map(|text| HEXLOWER.decode(text.as_bytes()).ok()) {
        tables.merge(&batch, now);
    }
    records
}

fn tables(registry: &Registry) -> Option<SyncTables> {
    let snapshot = registry.snapshot();
    let mut affinities = snapshot.pools.values().filter_map(|pool| pool.config.affinity.as_ref());
    affinities.find(|affinity| affinity.learns())?;

    let mut tables = SyncTables::default();
    tables.refresh(&snapshot);
    Some(tables)
}
