//! File descriptors that workers leave to others: even when clients use up all the rest, an operator can ask
//! what is going on, and a reload can open its files.
//!
//! The kernel always assigns the lowest free number (POSIX.1-2024, `open`). So the number of a new descriptor
//! shows whether all lower ones are taken, without asking anybody.

use std::cell::Cell;
use std::io;
use std::os::fd::{AsRawFd, OwnedFd};
use std::sync::atomic::{AtomicI32, AtomicU64, AtomicUsize, Ordering::Relaxed};

use evenkeel_base::ClientAddr;
use rustix::io::fcntl_dupfd_cloexec;
use rustix::process::{Resource, getrlimit};
use tokio::sync::Notify;

/// The most clients, over all workers, that are accepted but have to wait for a descriptor. Others wait in
/// the kernel.
const MOST_IN_HAND: usize = 4;

/// How many descriptors are reserved. Like the limit itself, this is global to the process.
static KEPT: AtomicU64 = AtomicU64::new(0);
/// The first descriptor number that workers must not use.
static FIRST_KEPT: AtomicI32 = AtomicI32::new(i32::MAX);
static IN_HAND: AtomicUsize = AtomicUsize::new(0);
static SHORTAGE: Notify = Notify::const_new();

thread_local! {
    static IS_WORKER: Cell<bool> = const { Cell::new(false) };
}

/// The limit of open file descriptors; `u64::MAX`: no limit.
pub fn descriptor_limit() -> u64 {
    getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX)
}

/// From now on, workers leave the last `count` descriptors to others.
pub fn keep_descriptors(count: u64) {
    KEPT.store(count, Relaxed);
    look_at_limit();
}

/// Waits until a worker runs out of descriptors.
pub async fn short_of_descriptors() {
    SHORTAGE.notified().await;
}

fn look_at_limit() {
    let first = descriptor_limit().saturating_sub(KEPT.load(Relaxed));
    FIRST_KEPT.store(i32::try_from(first).unwrap_or(i32::MAX), Relaxed);
}

/// Marks this thread as a worker.
pub(crate) fn leave_some() {
    IS_WORKER.set(true);
}

/// How many descriptors are reserved.
pub(crate) fn kept() -> u64 {
    KEPT.load(Relaxed)
}

pub(crate) fn is_kept(descriptor: &impl AsRawFd) -> bool {
    descriptor.as_raw_fd() >= FIRST_KEPT.load(Relaxed)
}

fn may_have(descriptor: &impl AsRawFd) -> bool {
    !is_kept(descriptor) || !IS_WORKER.get()
}

/// Refuses a descriptor that this thread must not use, with the error that the kernel returns when there is
/// none.
pub(crate) fn allow(descriptor: &impl AsRawFd) -> io::Result<()> {
    if may_have(descriptor) { Ok(()) } else { Err(shortage()) }
}

#[cold]
fn shortage() -> io::Error {
    // The limit may have been raised while we run (prlimit(1)).
    look_at_limit();
    SHORTAGE.notify_waiters();
    io::Error::from_raw_os_error(libc::EMFILE)
}

/// An accepted client whose descriptor is one of the reserved ones. It waits until another becomes free.
#[derive(Debug)]
pub(crate) struct InHand {
    socket: OwnedFd,
    client: ClientAddr,
    _counted: Counted,
}

#[derive(Debug)]
struct Counted;

impl Counted {
    fn new() -> Self {
        IN_HAND.fetch_add(1, Relaxed);
        Self
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        IN_HAND.fetch_sub(1, Relaxed);
    }
}

/// Whether one more client may be accepted before knowing whether it gets a usable descriptor.
pub(crate) fn may_accept() -> io::Result<()> {
    if IN_HAND.load(Relaxed) < MOST_IN_HAND { Ok(()) } else { Err(shortage()) }
}

/// Returns the client if its descriptor may be used; otherwise makes it wait.
pub(crate) fn hold(socket: OwnedFd, client: ClientAddr) -> Result<(OwnedFd, ClientAddr), InHand> {
    if may_have(&socket) {
        return Ok((socket, client));
    }
    Err(InHand { socket, client, _counted: Counted::new() })
}

impl InHand {
    /// Tries to move the client to a lower descriptor that has become free.
    pub(crate) fn again(self) -> Result<(OwnedFd, ClientAddr), Self> {
        match fcntl_dupfd_cloexec(&self.socket, 0) {
            Ok(lower) if may_have(&lower) => Ok((lower, self.client)),
            _ => Err(self),
        }
    }

    /// The error that the kernel returns when there are no descriptors left.
    pub(crate) fn error(&self) -> io::Error {
        shortage()
    }
}
