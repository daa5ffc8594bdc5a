//! What a watcher learns of a request.

use std::time::{Duration, SystemTime};

use evenkeel_cache::CacheStatus;
use evenkeel_types::{ClientAddr, ListenerName, Reason};

/// An HTTP request that has ended. All times count from its beginning.
#[derive(Debug, Clone)]
pub struct TailRecord {
    /// When it ended.
    pub ended: SystemTime,
    /// The listener that it came to.
    pub listener: ListenerName,
    /// Who sent it.
    pub client: ClientAddr,
    /// The HTTP version, such as `HTTP/1.1`.
    pub version: &'static str,
    /// The method; `None` if it is not known.
    pub method: Option<String>,
    /// The host, without the port.
    pub host: Option<String>,
    /// The path, without the query and without `;` parameters.
    pub path: Option<String>,
    /// The route that matched.
    pub route: Option<String>,
    /// The pool that it went to.
    pub pool: Option<String>,
    /// The target that was tried last.
    pub target: Option<String>,
    /// What the cache has done, if the route has one.
    pub cache: Option<CacheStatus>,
    /// How many attempts it took.
    pub attempts: u32,
    /// The bytes from the client, including the head.
    pub bytes_in: u64,
    /// The bytes to the client, including the head.
    pub bytes_out: u64,
    /// The status that the client got; 0: none.
    pub status: u16,
    /// Why it ended.
    pub reason: Reason,
    /// How long it waited in the pool's queue.
    pub queued: Duration,
    /// When a new connection to the target was ready; zero without one.
    pub connected: Duration,
    /// When the target's response head arrived; zero without one.
    pub first_byte: Duration,
    /// How long it took.
    pub total: Duration,
}
