//! A reserve of file descriptors that workers may not use. Even when clients exhaust the rest, an
//! operator can query the admin API and a reload can open its files.
//!
//! The kernel always assigns the lowest free number (POSIX.1-2024, `open`), so the number of a new
//! descriptor shows whether all lower ones are in use.
//!
//! In a shortage, workers close the idle connections beyond their share. A request that
//! [waits](DescriptorWait) also gets the descriptor of one within that share. A new client does not,
//! because a flood of clients would then leave none for the targets.

use std::cell::Cell;
use std::io;
use std::os::fd::{AsRawFd, OwnedFd};
use std::sync::atomic::{AtomicI32, AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use evenkeel_types::ClientAddr;
use rustix::io::fcntl_dupfd_cloexec;
use rustix::process::{Resource, getrlimit};
use tokio::sync::Notify;

/// Maximum number of accepted clients, across all workers, that wait for a usable descriptor.
/// Others stay in the accept queue.
const MAX_PARKED_CLIENTS: usize = 4;
/// How long a request waits for workers to close idle connections.
const MAX_WAIT: Duration = Duration::from_millis(100);
/// In a shortage, idle connections keep this part of the descriptors.
const IDLE_SHARE_DIVISOR: u64 = 4;

/// How many descriptors are reserved. Like the limit itself, this is global to the process.
static RESERVED: AtomicU64 = AtomicU64::new(0);
/// The first descriptor number that workers must not use.
static FIRST_RESERVED: AtomicI32 = AtomicI32::new(i32::MAX);
static PARKED_CLIENTS: AtomicUsize = AtomicUsize::new(0);
static WAITING_REQUESTS: AtomicUsize = AtomicUsize::new(0);
/// For how many of the waiting requests no connection has been closed yet.
static WANTED: AtomicUsize = AtomicUsize::new(0);
static SHORTAGE: Notify = Notify::const_new();

thread_local! {
    static IS_WORKER: Cell<bool> = const { Cell::new(false) };
}

/// The limit of open file descriptors; `u64::MAX`: no limit.
pub fn descriptor_limit() -> u64 {
    getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX)
}

/// Reserves the last `count` descriptors for threads other than workers.
pub fn reserve_descriptors(count: u64) {
    RESERVED.store(count, Relaxed);
    refresh_limit();
}

/// Waits until a worker runs out of descriptors.
pub async fn wait_for_descriptor_shortage() {
    SHORTAGE.notified().await;
}

/// How many idle connections all workers together keep in a shortage.
pub fn idle_descriptor_share() -> u64 {
    usable_count() / IDLE_SHARE_DIVISOR
}

/// Returns true once for each waiting request. The caller must then close a connection.
pub fn take_wanted_descriptor() -> bool {
    WAITING_REQUESTS.load(Relaxed) > 0
        && WANTED.try_update(Relaxed, Relaxed, |wanted| wanted.checked_sub(1)).is_ok()
}

/// The retries of a request that has found no free descriptor.
#[derive(Debug)]
pub struct DescriptorWait {
    waited: Duration,
    limit: Duration,
}

impl DescriptorWait {
    /// Waits for at most `limit` in all, and never for more than 100 ms.
    pub fn new(limit: Duration) -> Self {
        Self { waited: Duration::ZERO, limit: limit.min(MAX_WAIT) }
    }

    /// Asks the workers for a descriptor, and pauses. Returns whether to try again.
    pub async fn retry(&mut self) -> bool {
        let left = self.limit.saturating_sub(self.waited);
        if left.is_zero() || !IS_WORKER.get() {
            return false;
        }

        let _waiting = CountGuard::new(&WAITING_REQUESTS);
        WANTED.store(WAITING_REQUESTS.load(Relaxed), Relaxed);
        SHORTAGE.notify_waiters();

        let pause = self.waited.max(Duration::from_millis(1)).min(left);
        self.waited += pause;
        tokio::time::sleep(pause).await;
        true
    }
}

/// Keeps a new client from taking the descriptor that was freed for a request.
pub(crate) fn defer_to_requests() -> io::Result<()> {
    if WAITING_REQUESTS.load(Relaxed) > 0 && IS_WORKER.get() { Err(shortage()) } else { Ok(()) }
}

fn refresh_limit() {
    let first = descriptor_limit().saturating_sub(RESERVED.load(Relaxed));
    FIRST_RESERVED.store(i32::try_from(first).unwrap_or(i32::MAX), Relaxed);
}

/// Marks this thread as one that works for clients, and so may not use reserved descriptors.
pub fn mark_worker_thread() {
    IS_WORKER.set(true);
}

/// How many descriptors are reserved.
pub(crate) fn reserved_count() -> u64 {
    RESERVED.load(Relaxed)
}

/// How many descriptors workers may use.
pub(crate) fn usable_count() -> u64 {
    descriptor_limit().saturating_sub(reserved_count())
}

pub(crate) fn is_reserved(descriptor: &impl AsRawFd) -> bool {
    descriptor.as_raw_fd() >= FIRST_RESERVED.load(Relaxed)
}

pub(crate) fn may_use(descriptor: &impl AsRawFd) -> bool {
    !is_reserved(descriptor) || !IS_WORKER.get()
}

/// Fails with `EMFILE` if the descriptor is reserved and this thread is a worker.
pub fn allow(descriptor: &impl AsRawFd) -> io::Result<()> {
    if may_use(descriptor) { Ok(()) } else { Err(shortage()) }
}

#[cold]
fn shortage() -> io::Error {
    // The limit may have been raised while we run (prlimit(1)).
    refresh_limit();
    SHORTAGE.notify_waiters();
    io::Error::from_raw_os_error(libc::EMFILE)
}

/// An accepted client whose descriptor is one of the reserved ones. It waits until another becomes
/// free.
#[derive(Debug)]
pub(crate) struct ParkedClient {
    socket: OwnedFd,
    client: ClientAddr,
    _counted: CountGuard,
}

#[derive(Debug)]
struct CountGuard(&'static AtomicUsize);

impl CountGuard {
    fn new(count: &'static AtomicUsize) -> Self {
        count.fetch_add(1, Relaxed);
        Self(count)
    }
}

impl Drop for CountGuard {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Relaxed);
    }
}

/// Whether one more client may be accepted before knowing whether it gets a usable descriptor.
pub(crate) fn may_accept() -> io::Result<()> {
    if PARKED_CLIENTS.load(Relaxed) < MAX_PARKED_CLIENTS { Ok(()) } else { Err(shortage()) }
}

/// Returns the client if its descriptor may be used; otherwise makes it wait.
pub(crate) fn admit_or_park(
    socket: OwnedFd,
    client: ClientAddr,
) -> Result<(OwnedFd, ClientAddr), ParkedClient> {
    if may_use(&socket) {
        return Ok((socket, client));
    }
    Err(ParkedClient { socket, client, _counted: CountGuard::new(&PARKED_CLIENTS) })
}

impl ParkedClient {
    /// Tries to move the client to a lower descriptor that has become free.
    pub(crate) fn retry(self) -> Result<(OwnedFd, ClientAddr), Self> {
        match fcntl_dupfd_cloexec(&self.socket, 0) {
            Ok(lower) if may_use(&lower) => Ok((lower, self.client)),
            _ => Err(self),
        }
    }

    /// The error that the kernel returns when there are no descriptors left.
    pub(crate) fn error(&self) -> io::Error {
        shortage()
    }
}
