//! What the stub targets of `--prove` have received.

use std::io::{self, Read};
use std::sync::Arc;
use std::time::Instant;

use parking_lot::Mutex;

use super::message::MAX_BYTES;

/// A connection or a datagram to a stub target.
#[derive(Clone)]
pub(super) struct Visit {
    pub(super) target: String,
    /// Such as " over TLS"; empty for a plain connection.
    pub(super) transport: String,
    /// What came after any PROXY header and handshake.
    pub(super) received: Vec<u8>,
    pub(super) is_finished: bool,
    pub(super) changed: Instant,
}

/// The visits of all targets, including those in progress.
#[derive(Clone, Default)]
pub(super) struct VisitLog(Arc<Mutex<Vec<SharedVisit>>>);

#[derive(Clone)]
pub(super) struct SharedVisit(Arc<Mutex<Visit>>);

/// Adds what it reads to a visit.
pub(super) struct RecordingReader<'a> {
    pub(super) stream: &'a mut dyn Read,
    pub(super) visit: &'a SharedVisit,
}

impl VisitLog {
    pub(super) fn begin(&self, target: &str) -> SharedVisit {
        let visit = SharedVisit(Arc::new(Mutex::new(Visit {
            target: target.to_owned(),
            transport: String::new(),
            received: Vec::new(),
            is_finished: false,
            changed: Instant::now(),
        })));
        self.0.lock().push(visit.clone());
        visit
    }

    pub(super) fn snapshot(&self) -> Vec<Visit> {
        self.0.lock().iter().map(|visit| visit.0.lock().clone()).collect()
    }

    pub(super) fn clear(&self) {
        self.0.lock().clear();
    }
}

impl SharedVisit {
    pub(super) fn update<T>(&self, change: impl FnOnce(&mut Visit) -> T) -> T {
        let mut visit = self.0.lock();
        visit.changed = Instant::now();
        change(&mut visit)
    }
}

impl Read for RecordingReader<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = self.stream.read(buffer)?;
        self.visit.update(|visit| {
            if visit.received.len() < MAX_BYTES {
                visit.received.extend_from_slice(&buffer[..length]);
            }
        });
        Ok(length)
    }
}
