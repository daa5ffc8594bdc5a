//! What `status` reports about the firewall of a route: its failures, and the clients that it would
//! reject while it only observes.

use std::collections::{BTreeMap, HashMap};
use std::net::IpAddr;
use std::time::Duration;

use parking_lot::Mutex;

/// How long a failure is reported.
const FAILURE_TIME: Duration = Duration::from_mins(1);
/// How long a client is listed after its last rejection. A day covers the usual jobs of a site.
const CLIENT_TIME: Duration = Duration::from_hours(24);
/// A further client replaces the one whose last rejection is the oldest.
const MAX_CLIENTS: usize = 1_000;
const MAX_PATH_BYTES: usize = 100;

/// The record of one route, which all workers share. Times are [uptimes](crate::uptime).
#[derive(Debug, Default)]
pub struct FirewallRecord {
    failure: Mutex<Option<FirewallFailure>>,
    clients: Mutex<HashMap<Option<IpAddr>, RejectedClient>>,
}

/// A check that has got no verdict.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FirewallFailure {
    /// When the check has ended.
    pub time: Duration,
    /// A phrase such as "it does not accept the key".
    pub cause: String,
}

/// What a firewall would have rejected within the last day.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ObservedRejections {
    /// The number of requests.
    pub requests: u64,
    /// The number of distinct addresses.
    pub clients: usize,
    /// Further clients may have been forgotten.
    pub is_truncated: bool,
    /// The clients that have had more requests allowed than rejected since their first rejection.
    pub regular_clients: usize,
    /// The last rejected path of each client with its number of clients, the most frequent first.
    pub paths: Vec<(String, usize)>,
    /// The time of the last rejection.
    pub last: Duration,
}

#[derive(Debug, Default)]
struct RejectedClient {
    rejected: u64,
    allowed: u64,
    last: Duration,
    last_path: String,
}

impl FirewallRecord {
    /// Records a check without a verdict.
    pub fn handle_failure(&self, cause: String, now: Duration) {
        *self.failure.lock() = Some(FirewallFailure { time: now, cause });
    }

    /// Records that a request for `path` would have been rejected.
    pub fn handle_rejection(&self, client: Option<IpAddr>, path: &str, now: Duration) {
        let mut clients = self.clients.lock();
        if clients.len() >= MAX_CLIENTS
            && !clients.contains_key(&client)
            && let Some((&oldest, _)) = clients.iter().min_by_key(|(_, own)| own.last)
        {
            clients.remove(&oldest);
        }

        let own = clients.entry(client).or_default();
        own.rejected += 1;
        own.last = now;
        path[..path.floor_char_boundary(MAX_PATH_BYTES)].clone_into(&mut own.last_path);
    }

    /// Records that an observed request was allowed.
    pub fn handle_allowed(&self, client: Option<IpAddr>) {
        if let Some(own) = self.clients.lock().get_mut(&client) {
            own.allowed += 1;
        }
    }

    /// The last failure, if it is recent.
    pub fn failure(&self, now: Duration) -> Option<FirewallFailure> {
        self.failure.lock().clone().filter(|failure| now < failure.time + FAILURE_TIME)
    }

    /// Forgets old clients, and sums up the others; `None` if there are none.
    pub fn rejections(&self, now: Duration) -> Option<ObservedRejections> {
        let mut clients = self.clients.lock();
        clients.retain(|_, own| now < own.last + CLIENT_TIME);
        let last = clients.values().map(|own| own.last).max()?;

        let mut counts = BTreeMap::new();
        for own in clients.values() {
            *counts.entry(own.last_path.as_str()).or_insert(0) += 1;
        }
        let mut paths: Vec<_> =
            counts.into_iter().map(|(path, count)| (path.to_owned(), count)).collect();
        paths.sort_by_key(|(_, count)| std::cmp::Reverse(*count));

        Some(ObservedRejections {
            requests: clients.values().map(|own| own.rejected).sum(),
            clients: clients.len(),
            is_truncated: clients.len() >= MAX_CLIENTS,
            regular_clients: clients.values().filter(|own| own.allowed > own.rejected).count(),
            paths,
            last,
        })
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    fn client(number: u32) -> IpAddr {
        Ipv4Addr::from_bits(number).into()
    }

    #[test]
    fn rejections_are_counted_by_client_for_a_day() {
        let record = FirewallRecord::default();
        for (number, path) in [(1, "/a"), (1, "/a"), (2, "/b"), (3, "/b")] {
            record.handle_rejection(Some(client(number)), path, Duration::ZERO);
        }
        for number in [1, 1, 2, 2, 4] {
            record.handle_allowed(Some(client(number)));
        }

        let found = record.rejections(CLIENT_TIME / 2).unwrap();
        assert_eq!((found.requests, found.clients, found.regular_clients), (4, 3, 1));
        assert_eq!(found.paths, [("/b".to_owned(), 2), ("/a".to_owned(), 1)]);
        assert_eq!(record.rejections(CLIENT_TIME), None);
    }

    #[test]
    fn the_table_of_clients_is_bounded() {
        let record = FirewallRecord::default();
        for number in 0..1_100 {
            let now = Duration::from_secs(number.into());
            record.handle_rejection(Some(client(number)), &"é".repeat(200), now);
        }

        let found = record.rejections(Duration::from_secs(1_100)).unwrap();
        assert_eq!((found.clients, found.is_truncated), (MAX_CLIENTS, true));
        assert_eq!(found.paths, [("é".repeat(50), MAX_CLIENTS)]);
    }

    #[test]
    fn a_failure_is_reported_for_a_minute() {
        let record = FirewallRecord::default();
        record.handle_failure("it is down".to_owned(), Duration::ZERO);

        assert_eq!(record.failure(FAILURE_TIME / 2).unwrap().cause, "it is down");
        assert_eq!(record.failure(FAILURE_TIME), None);
    }
}
