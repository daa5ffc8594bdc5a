//! Counts stream data that the client has not acknowledged.
//!
//! `quinn-proto` does not report this. But it keeps each written buffer until that and all earlier
//! data of its stream are acknowledged, or the stream is reset. So buffers count until they drop.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use bytes::Bytes;

/// The size of the [counted writes](super::QuicConnection::write_counted) that are unsent or in
/// flight.
#[derive(Debug, Default)]
pub struct UnackedBytes(Arc<AtomicUsize>);

impl UnackedBytes {
    /// The present count.
    pub fn get(&self) -> usize {
        self.0.load(Relaxed)
    }

    pub(super) fn count(&self, data: Vec<u8>) -> Bytes {
        self.0.fetch_add(data.len(), Relaxed);
        Bytes::from_owner(CountedBuffer { data, counter: Arc::clone(&self.0) })
    }
}

struct CountedBuffer {
    data: Vec<u8>,
    counter: Arc<AtomicUsize>,
}

impl AsRef<[u8]> for CountedBuffer {
    fn as_ref(&self) -> &[u8] {
        &self.data
    }
}

impl Drop for CountedBuffer {
    fn drop(&mut self) {
        self.counter.fetch_sub(self.data.len(), Relaxed);
    }
}
