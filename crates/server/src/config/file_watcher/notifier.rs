//! Uses inotify directly. The `notify` crate accepts commands only between two events, so a process
//! that kept writing into a watched folder would block the control plane for as long as it did.

use std::collections::{BTreeSet, HashMap};
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::path::PathBuf;

use inotify::{EventMask, Inotify, WatchDescriptor, WatchMask};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

use super::{DEBOUNCE_INTERVAL, WatchedPath, WatchedPaths, log_watch_error};

/// How many bytes of events are read before other work gets a turn, and how many times in a row.
const EVENT_BYTES: usize = 64 << 10;
const MAX_READS: usize = 64;
/// An event with the longest name (inotify(7)).
const MAX_EVENT_BYTES: usize = 16 + 256;

/// An inotify instance with its watches.
pub(super) struct Notifier {
    events: Inotify,
    /// Readable when there are events.
    readiness: AsyncFd<OwnedFd>,
    watched: HashMap<WatchDescriptor, WatchedPath>,
    /// Paths that could not be watched; each is reported once.
    failed: BTreeSet<PathBuf>,
}

impl Notifier {
    pub(super) fn new() -> io::Result<Self> {
        let events = Inotify::init()?;
        let readiness =
            evenkeel_net::register_fd(events.as_fd().try_clone_to_owned()?, Interest::READABLE)?;
        let (watched, failed) = Default::default();
        Ok(Self { events, readiness, watched, failed })
    }

    /// Waits for a relevant event. Most are irrelevant, since every folder on the path to a file is
    /// watched and logs may be written there.
    pub(super) async fn changed(&mut self) -> io::Result<()> {
        loop {
            self.readiness.readable().await?.clear_ready();
            // Sleep first, so that a busy file in the same folder wakes us only occasionally.
            tokio::time::sleep(DEBOUNCE_INTERVAL).await;
            if self.has_relevant_events().await {
                return Ok(());
            }
        }
    }

    /// Reads the pending events. Returns whether any concerns us, which is assumed if there are too
    /// many. This needs no thread: they are in the kernel's memory, so no file system can make it
    /// hang.
    pub(super) async fn has_relevant_events(&mut self) -> bool {
        let mut buffer = vec![0; EVENT_BYTES];
        let mut is_relevant = false;
        for _ in 0..MAX_READS {
            let mut count = 0;
            // An error usually means that there are no more events.
            for event in self.events.read_events(&mut buffer).into_iter().flatten() {
                let entry = self.watched.get(&event.wd);
                is_relevant |= event.mask.contains(EventMask::Q_OVERFLOW)
                    || entry.is_some_and(|entry| entry.is_affected_by(event.name));
                count += 1;
            }
            // The buffer had room for more, so the queue is drained. Waiting for an empty read
            // could take forever next to a busy log.
            if count < EVENT_BYTES / MAX_EVENT_BYTES {
                return is_relevant;
            }
            tokio::task::yield_now().await;
        }
        true
    }

    /// Watches exactly these paths, and leaves those that must be polled instead. Returns whether
    /// any watch is new.
    pub(super) fn watch(&mut self, paths: &mut WatchedPaths) -> bool {
        let mask = WatchMask::ATTRIB
            | WatchMask::CLOSE_WRITE
            | WatchMask::CREATE
            | WatchMask::DELETE
            | WatchMask::DELETE_SELF
            | WatchMask::MODIFY
            | WatchMask::MOVE
            | WatchMask::MOVE_SELF;
        let mut watches = self.events.watches();
        let mut now: HashMap<WatchDescriptor, WatchedPath> = HashMap::new();
        for (path, entry) in std::mem::take(paths) {
            match watches.add(&path, mask) {
                // Two paths may be the same file.
                Ok(descriptor) => now.entry(descriptor).or_default().join(entry),
                // The folder above is watched, and will show it appear.
                Err(error) if is_missing(&error) => {}
                Err(error) => {
                    if entry.is_required && self.failed.insert(path.clone()) {
                        log_watch_error(path.display(), &error);
                    }
                    if entry.is_required || error.kind() != io::ErrorKind::PermissionDenied {
                        paths.insert(path, entry);
                    }
                }
            }
        }
        let is_new = now.keys().any(|entry| !self.watched.contains_key(entry));
        for (gone, _) in std::mem::replace(&mut self.watched, now) {
            if !self.watched.contains_key(&gone) {
                // If the file was removed, so was its watch.
                let _ = watches.remove(gone);
            }
        }
        is_new
    }
}

fn is_missing(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory)
}
