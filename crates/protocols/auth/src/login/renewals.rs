//! The latest version of each session that has a refresh token, and the state of its renewal.
//!
//! Providers revoke a login whose rotating refresh token is spent twice, and a browser sends its old
//! cookie until a response has replaced it. So one renewal runs at a time, and an old cookie stands for
//! the latest version. Only a refusal ends a session: while the provider fails, the session is served,
//! and its renewal is tried again.
//!
//! The table also has the sessions of all kinds whose users have logged out.

use std::collections::HashMap;
use std::collections::hash_map::Entry::Occupied;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::grant::Grant;
use super::identity::Identity;
use super::session::Session;

/// A renewal without a result counts as lost after this time.
pub const RENEWAL_TIMEOUT: Duration = Duration::from_secs(60);
/// How long after the start of a renewal requests wait for it.
pub const RENEWAL_WAIT: Duration = Duration::from_secs(5);
const RETRY_INTERVAL: Duration = Duration::from_secs(5);
/// For this long after a failure, requests do not wait for the next attempt.
const OUTAGE_MEMORY: Duration = Duration::from_secs(60);
/// How long a node leaves a renewal to the unconnected node that holds the token.
const HOLDER_PRIORITY: Duration = Duration::from_secs(10);
/// How soon a request must ask again while a renewal runs.
const RECHECK_INTERVAL: Duration = Duration::from_secs(1);
const MAX_ENTRIES: usize = 32_768;

/// One version of a session. Nodes send it to each other.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SessionRecord {
    /// The name of its login.
    pub login: String,
    /// The host of its cookie.
    pub host: String,
    /// It has a grant.
    pub session: Session,
    /// The provider has refused this version, or the user has logged out.
    pub is_ended: bool,
    /// When the session's lifetime ends, in seconds since the Unix epoch.
    expires: u64,
}

/// What happens to a request whose cookie has an expired token.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Standing {
    /// It is served.
    Valid {
        /// The latest version of its session.
        session: Box<Session>,
        /// Until when that holds, since the Unix epoch.
        until: Duration,
        /// The request should first wait for the running renewal.
        should_wait: bool,
    },
    /// It has no session.
    Ended,
}

/// The sessions that one node knows. All times are since the Unix epoch.
#[derive(Debug, Default)]
pub struct Renewals {
    entries: HashMap<String, Entry>,
    /// The number of entries at which the expired ones are removed next.
    prune_at: usize,
    /// How many logouts have been added.
    logouts: u64,
    /// How many versions have been added.
    changes: u64,
}

#[derive(Debug)]
struct Entry {
    record: SessionRecord,
    /// The value of [`Renewals::changes`] when it was added.
    change: u64,
    running_since: Option<Duration>,
    failed_at: Option<Duration>,
    /// When a request has first needed the renewal of this version.
    due_since: Option<Duration>,
}

impl SessionRecord {
    /// `lifetime` is that of the login's sessions.
    pub fn new(login: &str, host: &str, session: Session, lifetime: Duration) -> Self {
        let expires = session.expires(lifetime).as_secs();
        Self { login: login.to_owned(), host: host.to_owned(), session, is_ended: false, expires }
    }

    /// The record of a logout. `id` is a [`session_id`](super::session_id), and `expires` the end of that
    /// session's lifetime.
    pub fn of_logout(
        login: &str,
        host: &str,
        id: String,
        now: Duration,
        expires: Duration,
    ) -> Self {
        let mut session = Session::new(&Identity::of_subject(""), now);
        session.grant = Some(Grant::logged_out(id, now));
        let (login, host) = (login.to_owned(), host.to_owned());
        Self { login, host, session, is_ended: true, expires: expires.as_secs() }
    }

    /// One line of JSON. It has the refresh token.
    pub fn encode(&self) -> String {
        // Writing numbers and strings to memory does not fail.
        serde_json::to_string(self).unwrap_or_default()
    }

    /// The reverse of [`encode`](Self::encode).
    pub fn decode(line: &str) -> Option<Self> {
        serde_json::from_str(line).ok()
    }

    /// Whether it is the record of a logout, which nothing replaces.
    pub fn is_logout(&self) -> bool {
        self.session.grant.as_ref().is_some_and(Grant::is_logged_out)
    }

    /// The same for all versions of a session.
    pub fn id(&self) -> &str {
        self.session.grant.as_ref().map_or("", |grant| &grant.id)
    }

    /// The record after a refusal. A later version from another node still replaces it.
    #[must_use]
    pub fn refused(mut self) -> Self {
        self.is_ended = true;
        self.session.forget_token();
        self
    }

    /// A record with a higher rank replaces one with a lower.
    fn rank(&self) -> Option<(u32, bool, bool)> {
        let grant = self.session.grant.as_ref()?;
        Some((grant.generation, self.is_ended, grant.token.is_some()))
    }
}

impl Renewals {
    /// Decides about a request with this version of a session. If a record is returned too, the caller
    /// must renew it, and then call [`merge`](Self::merge) or [`postpone`](Self::postpone).
    pub fn handle_request(
        &mut self,
        record: SessionRecord,
        now: Duration,
    ) -> (Standing, Option<SessionRecord>) {
        let entry = self.entry(record, now);
        let Some(grant) = &entry.record.session.grant else { return (Standing::Ended, None) };
        if entry.record.is_ended {
            return (Standing::Ended, None);
        }

        let retry_at = entry.failed_at.map(|at| at + RETRY_INTERVAL).unwrap_or_default();
        let due_at = grant.expires().max(retry_at);
        if now < due_at {
            return (entry.valid(due_at, false), None);
        }

        let mut to_renew = None;
        if !entry.is_running(now) {
            entry.running_since = Some(now);
            entry.due_since.get_or_insert(now);
            to_renew = Some(entry.record.clone());
        }

        let is_outage = entry.failed_at.is_some_and(|at| now < at + OUTAGE_MEMORY);
        let is_recent = entry.running_since.is_some_and(|since| now < since + RENEWAL_WAIT);
        (entry.valid(now + RECHECK_INTERVAL, is_recent && !is_outage), to_renew)
    }

    /// Keeps a record unless a later version is known. A later version ends the running renewal.
    pub fn merge(&mut self, record: SessionRecord, now: Duration) {
        self.entry(record, now);
    }

    /// Ends a renewal that has had no result. It is tried again after a few seconds.
    pub fn postpone(&mut self, id: &str, now: Duration) {
        if let Some(entry) = self.entries.get_mut(id)
            && entry.running_since.take().is_some()
        {
            entry.failed_at = Some(now);
        }
    }

    /// Whether the session waits for the result of a renewal.
    pub fn is_running(&self, id: &str, now: Duration) -> bool {
        self.entries.get(id).is_some_and(|entry| entry.is_running(now))
    }

    /// Whether the nodes that `own_holder` identifies may spend the session's token. If unconnected
    /// nodes have got it, they have some seconds to renew it first, and the browser then brings the result.
    pub fn may_spend(&self, id: &str, own_holder: u64, now: Duration) -> bool {
        self.entries.get(id).is_some_and(|entry| {
            let grant = entry.record.session.grant.as_ref();
            grant.is_some_and(|grant| grant.holder == own_holder)
                || entry.due_since.is_some_and(|since| now >= since + HOLDER_PRIORITY)
        })
    }

    /// The latest version of a session.
    pub fn get(&self, id: &str) -> Option<&SessionRecord> {
        self.entries.get(id).map(|entry| &entry.record)
    }

    /// The versions that were added since the last call with this cursor, which begins at zero.
    pub fn changes_since(&self, cursor: &mut u64, now: Duration) -> Vec<SessionRecord> {
        let since = std::mem::replace(cursor, self.changes);
        if since == self.changes {
            return Vec::new();
        }

        let changed = self.entries.values().filter(|entry| entry.change > since);
        let current = changed.filter(|entry| now.as_secs() < entry.record.expires);
        current.map(|entry| entry.record.clone()).collect()
    }

    /// The sessions that wait for the result of a renewal.
    pub fn running(&self, now: Duration) -> Vec<SessionRecord> {
        let running = self.entries.values().filter(|entry| entry.is_running(now));
        running.map(|entry| entry.record.clone()).collect()
    }

    /// Notes that another process is renewing this version, so that its token is not spent again.
    pub fn expect_renewal(&mut self, record: SessionRecord, now: Duration) {
        let rank = record.rank();
        let entry = self.entry(record, now);
        if entry.record.rank() == rank {
            entry.running_since = Some(now);
        }
    }

    /// A number that grows with each logout that the table learns of.
    pub fn logouts(&self) -> u64 {
        self.logouts
    }

    /// The IDs of all sessions.
    pub fn ids(&self) -> Vec<String> {
        self.entries.keys().cloned().collect()
    }

    fn entry(&mut self, record: SessionRecord, now: Duration) -> &mut Entry {
        if self.entries.len() >= self.prune_at && !self.entries.contains_key(record.id()) {
            self.prune(now);
        }

        match self.entries.entry(record.id().to_owned()) {
            Occupied(known) if record.rank() <= known.get().record.rank() => known.into_mut(),
            place => {
                self.logouts += u64::from(record.is_logout());
                self.changes += 1;
                place.insert_entry(Entry::new(record, self.changes)).into_mut()
            }
        }
    }

    /// A full table forgets the sessions that were renewed longest ago, since their browsers are the
    /// most likely to have the latest cookie.
    fn prune(&mut self, now: Duration) {
        self.entries.retain(|_, entry| now.as_secs() < entry.record.expires);

        let excess = self.entries.len().saturating_sub(MAX_ENTRIES * 3 / 4);
        if excess > 0 {
            let age = |(id, entry): (&String, &Entry)| {
                let expires = entry.record.session.grant.as_ref().map(|grant| grant.expires);
                (entry.is_running(now), expires, id.clone())
            };
            let mut all: Vec<_> = self.entries.iter().map(age).collect();
            all.sort_unstable();
            for (_, _, id) in &all[..excess] {
                self.entries.remove(id);
            }
        }
        self.prune_at = (2 * self.entries.len() + 1).min(MAX_ENTRIES);
    }
}

impl Entry {
    fn new(record: SessionRecord, change: u64) -> Self {
        Self { record, change, running_since: None, failed_at: None, due_since: None }
    }

    fn is_running(&self, now: Duration) -> bool {
        self.running_since.is_some_and(|since| now < since + RENEWAL_TIMEOUT)
    }

    fn valid(&self, until: Duration, should_wait: bool) -> Standing {
        Standing::Valid { session: Box::new(self.record.session.clone()), until, should_wait }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::login::{GrantTerms, Seed};

    const HOLDER: u64 = 7;

    fn at(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    fn terms(token: &str) -> GrantTerms {
        GrantTerms { refresh_token: Some(token.to_owned()), expires_in: Some(at(99)) }
    }

    /// Its token expires at 100 s.
    fn first() -> SessionRecord {
        let identity = Identity::of_user("anna");
        let mut session = Session::new(&identity, at(0));
        session.grant = Grant::new(&terms("one"), &identity, HOLDER, at(0), Seed([1; 32]));
        SessionRecord::new("staff", "a.test", session, at(10_000))
    }

    fn renewed(mut record: SessionRecord, now: u64) -> SessionRecord {
        let grant = record.session.grant.take().unwrap();
        record.session.grant = Some(grant.renewed(&terms("two"), HOLDER, at(now)));
        record
    }

    /// Whether a request with the first cookie waits, and the token that it spends.
    fn request(table: &mut Renewals, now: u64) -> (bool, Option<String>) {
        let (standing, spent) = table.handle_request(first(), at(now));
        let Standing::Valid { should_wait, .. } = standing else { panic!("ended at {now}") };
        (should_wait, spent.and_then(|record| record.session.grant?.token))
    }

    #[test]
    fn parallel_requests_and_old_cookies_spend_each_token_once() {
        let mut table = Renewals::default();
        assert_eq!(request(&mut table, 99), (false, None));
        assert_eq!(request(&mut table, 100), (true, Some("one".into())));
        assert_eq!(request(&mut table, 101), (true, None));
        assert_eq!(request(&mut table, 110), (false, None));

        table.merge(renewed(first(), 110), at(110));
        assert!(!table.is_running(first().id(), at(110)));
        assert_eq!(request(&mut table, 111), (false, None));
        assert_eq!(request(&mut table, 210), (true, Some("two".into())));
    }

    #[test]
    fn an_outage_delays_one_request_and_ends_no_session() {
        let mut table = Renewals::default();
        assert_eq!(request(&mut table, 100), (true, Some("one".into())));
        table.postpone(first().id(), at(101));
        assert_eq!(request(&mut table, 105), (false, None));
        assert_eq!(request(&mut table, 106), (false, Some("one".into())));

        // That attempt is lost, and the outage may be over.
        assert_eq!(request(&mut table, 166), (true, Some("one".into())));
    }

    #[test]
    fn a_refusal_ends_its_version_and_a_logout_all_versions() {
        let mut table = Renewals::default();
        table.merge(first().refused(), at(100));
        assert_eq!(table.handle_request(first(), at(101)), (Standing::Ended, None));

        table.merge(renewed(first(), 100), at(102));
        assert_eq!(request(&mut table, 103), (false, None));

        let id = first().id().to_owned();
        table.merge(SessionRecord::of_logout("staff", "a.test", id, at(104), at(10_000)), at(104));
        assert_eq!(table.logouts(), 1);
        assert_eq!(table.handle_request(renewed(first(), 100), at(105)), (Standing::Ended, None));
    }

    #[test]
    fn a_cursor_gets_each_version_once_and_a_foreign_renewal_is_awaited() {
        let (mut old, mut new, mut cursor) = (Renewals::default(), Renewals::default(), 0);
        request(&mut old, 100);
        assert_eq!(old.changes_since(&mut cursor, at(100)), [first()]);
        assert!(old.changes_since(&mut cursor, at(100)).is_empty());

        new.expect_renewal(old.running(at(100)).remove(0), at(100));
        assert_eq!(request(&mut new, 101), (true, None));

        old.merge(renewed(first(), 101), at(101));
        let line = old.changes_since(&mut cursor, at(101))[0].encode();
        new.merge(SessionRecord::decode(&line).unwrap(), at(101));
        assert_eq!(request(&mut new, 210), (true, Some("two".into())));
        assert!(old.changes_since(&mut 0, at(10_000)).is_empty());
    }

    #[test]
    fn an_unconnected_node_lets_the_holder_go_first() {
        let mut table = Renewals::default();
        request(&mut table, 500);
        let may_spend = |holder, now| table.may_spend(first().id(), holder, at(now));
        assert_eq!(
            [may_spend(HOLDER, 500), may_spend(8, 509), may_spend(8, 510)],
            [true, false, true]
        );
    }

    #[test]
    fn a_full_table_forgets_the_oldest_sessions() {
        let (mut table, mut record) = (Renewals::default(), first());
        for number in 0..=MAX_ENTRIES as u64 {
            let grant = record.session.grant.as_mut().unwrap();
            (grant.id, grant.expires) = (number.to_string(), number);
            table.merge(record.clone(), at(0));
            assert!(table.entries.len() <= MAX_ENTRIES);
        }
        assert!(table.get("0").is_none() && table.get(&(MAX_ENTRIES / 2).to_string()).is_some());
    }
}
