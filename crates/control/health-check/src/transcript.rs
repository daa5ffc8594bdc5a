//! The record of a response to a probe.

use std::sync::Arc;

use parking_lot::Mutex;

/// How much of a response a [`Transcript`] keeps: the head, and the message of an error page.
const MAX_TRANSCRIPT_BYTES: usize = 4 << 10;

/// The beginning of the response to a probe, to show why it failed.
#[derive(Debug, Clone, Default)]
pub(crate) struct Transcript(Arc<Mutex<Vec<u8>>>);

impl Transcript {
    pub(crate) fn take(&self) -> Vec<u8> {
        std::mem::take(&mut self.0.lock())
    }

    pub(crate) fn append(&self, bytes: &[u8]) {
        let mut kept = self.0.lock();
        let room = MAX_TRANSCRIPT_BYTES - kept.len();
        kept.extend(bytes.iter().take(room));
    }
}
