//! The status of the virtual routers (VRRP), shared with the rest of the process.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, SystemTime};

use evenkeel_types::{Reason, RouterName};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;

use crate::clock::uptime;

/// A conflict outlasts its latest sign by at least this time.
const MIN_CONFLICT_TIME: Duration = Duration::from_secs(5);

/// A machine's role in a virtual router.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RouterRole {
    /// It does not take part; see [`RouterStatus::error`].
    Faulty,
    /// It waits until the active machine fails.
    Backup,
    /// It has the addresses.
    Active,
}

impl RouterRole {
    /// The word in logs and the API.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Faulty => "faulty",
            Self::Backup => "backup",
            Self::Active => "active",
        }
    }
}

/// Why an advertisement was dropped.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DropCause {
    /// It has passed a router, and is not from a unicast peer.
    HopLimit,
    /// It is truncated.
    Length,
    /// It has another version of the protocol.
    Version,
    /// It is another type of message.
    Type,
    /// Its checksum is wrong.
    Checksum,
    /// Its interval is 0.
    Interval,
    /// It has a password or an authentication header.
    Authentication,
    /// It claims an address of this virtual router for another one.
    RouterId,
    /// It has none of this virtual router's addresses.
    Addresses,
    /// Its sender is not among the unicast peers.
    UnknownPeer,
}

impl DropCause {
    /// All of them, in the order of their declaration.
    pub const ALL: [Self; 10] = [
        Self::HopLimit,
        Self::Length,
        Self::Version,
        Self::Type,
        Self::Checksum,
        Self::Interval,
        Self::Authentication,
        Self::RouterId,
        Self::Addresses,
        Self::UnknownPeer,
    ];

    /// The word in metrics and the API.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::HopLimit => "hop-limit",
            Self::Length => "length",
            Self::Version => "version",
            Self::Type => "type",
            Self::Checksum => "checksum",
            Self::Interval => "interval",
            Self::Authentication => "authentication",
            Self::RouterId => "router-id",
            Self::Addresses => "addresses",
            Self::UnknownPeer => "unknown-peer",
        }
    }
}

/// A virtual router's state in the old process, unless it was an ordinary backup.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum InheritedRole {
    /// The addresses are here.
    Active,
    /// An operator has made it give up the addresses.
    GivenUp,
}

/// A virtual router as this machine sees it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RouterStatus {
    /// This machine's role.
    pub role: RouterRole,
    /// Since when.
    pub since: SystemTime,
    /// Why it has that role; `None` at the start.
    pub reason: Option<Reason>,
    /// The priority that it advertises.
    pub priority: u8,
    /// What keeps it from taking part, or makes it unfit.
    pub error: Option<String>,
    /// The machine heard last, with its priority.
    pub peer: Option<(IpAddr, u8)>,
    /// How often this machine has become active.
    pub takeovers: u64,
    /// Dropped advertisements, indexed by [`DropCause`].
    pub dropped: [u64; DropCause::ALL.len()],
    /// The last of them: from whom, and why.
    pub last_ignored: Option<String>,
    /// Advertisements that could not be sent, counted per peer.
    pub send_errors: u64,
    /// Why the latest advertisement could not be sent to every peer.
    pub send_error: Option<String>,
}

impl RouterStatus {
    /// The dropped advertisements that had the ID of this virtual router.
    pub fn ignored(&self) -> u64 {
        self.dropped.iter().sum::<u64>() - self.dropped[DropCause::RouterId as usize]
    }

    /// The number of dropped advertisements for each cause.
    pub fn dropped_by_cause(&self) -> impl Iterator<Item = (DropCause, u64)> {
        DropCause::ALL.into_iter().zip(self.dropped)
    }
}

/// One virtual router.
#[derive(Debug)]
pub struct RouterLive {
    status: Mutex<RouterStatus>,
    /// The latest conflict with another machine, and the uptime at which it counts as ended.
    conflict: Mutex<Option<(String, Duration)>>,
    /// Notified to make this machine give the addresses up.
    pub give_up: Notify,
    /// It has given up the addresses on request, and not held them since. Unlike the reason in its
    /// status, this outlasts an error.
    pub has_given_up: AtomicBool,
    /// Another process on this machine has taken over the addresses.
    pub is_handed_over: AtomicBool,
    /// The process is stopping, so the router ends once it has given the addresses up.
    pub is_stopping: AtomicBool,
}

impl RouterLive {
    /// A copy of its status.
    pub fn status(&self) -> RouterStatus {
        self.lock().clone()
    }

    /// Records that another machine has the addresses without an election. The report must be
    /// repeated at about this interval while the conflict lasts.
    pub fn report_conflict(&self, what: String, interval: Duration) {
        let ends = uptime() + MIN_CONFLICT_TIME.max(interval * 3);
        *self.conflict.lock() = Some((what, ends));
    }

    /// The current conflict with another machine, if there is one.
    pub fn conflict(&self) -> Option<String> {
        let conflict = self.conflict.lock().clone();
        conflict.filter(|(_, ends)| uptime() < *ends).map(|(what, _)| what)
    }

    /// Makes this machine give the addresses up.
    pub fn request_give_up(&self) {
        // A faulty one is notified only when it recovers, and an upgrade may come first.
        self.has_given_up.store(true, Relaxed);
        self.give_up.notify_one();
    }

    /// Makes this machine give the addresses up, and leave the election.
    pub fn request_stop(&self) {
        self.is_stopping.store(true, Relaxed);
        self.give_up.notify_one();
    }

    /// Changes its status.
    pub fn update(&self, change: impl FnOnce(&mut RouterStatus)) {
        change(&mut self.lock());
    }

    fn lock(&self) -> MutexGuard<'_, RouterStatus> {
        self.status.lock()
    }
}

/// All virtual routers of the configuration.
#[derive(Debug, Default)]
pub struct VirtualRouters(Mutex<BTreeMap<RouterName, Arc<RouterLive>>>);

impl VirtualRouters {
    /// Adds one, or replaces the one with the same name.
    pub fn add(&self, name: &RouterName, priority: u8) -> Arc<RouterLive> {
        let role = RouterRole::Backup;
        let since = SystemTime::now();
        let status = RouterStatus {
            role,
            since,
            reason: None,
            priority,
            error: None,
            peer: None,
            takeovers: 0,
            dropped: Default::default(),
            last_ignored: None,
            send_errors: 0,
            send_error: None,
        };
        let live = Arc::new(RouterLive {
            status: Mutex::new(status),
            conflict: Mutex::new(None),
            give_up: Notify::new(),
            has_given_up: AtomicBool::new(false),
            is_handed_over: AtomicBool::new(false),
            is_stopping: AtomicBool::new(false),
        });
        self.lock().insert(name.clone(), Arc::clone(&live));
        live
    }

    /// Removes one.
    pub fn remove(&self, name: &RouterName) {
        self.lock().remove(name);
    }

    /// All of them, by name.
    pub fn list(&self) -> Vec<(RouterName, Arc<RouterLive>)> {
        self.lock().iter().map(|(name, live)| (name.clone(), Arc::clone(live))).collect()
    }

    /// The one with this name.
    pub fn find(&self, name: &str) -> Option<Arc<RouterLive>> {
        self.lock().get(name).cloned()
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<RouterName, Arc<RouterLive>>> {
        self.0.lock()
    }
}
