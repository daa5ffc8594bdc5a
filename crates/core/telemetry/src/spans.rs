//! Spans of traced requests: batched per worker, and handed to the control plane without waiting.

use std::cell::RefCell;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use crate::otlp::Span;
use parking_lot::Mutex;
use tokio::sync::mpsc;

/// A batch is handed over at this size, or at the worker's next tick.
const BATCH_SIZE: usize = 64;
/// How many batches may wait for the control plane. At about 1 KiB per span, they take 8 MiB.
const MAX_PENDING_BATCHES: usize = 128;

/// Where the spans of all workers come together.
#[derive(Debug)]
pub struct SpanQueue {
    sender: mpsc::Sender<Vec<Span>>,
    receiver: Mutex<Option<mpsc::Receiver<Vec<Span>>>>,
    exported: AtomicU64,
    dropped: AtomicU64,
}

impl SpanQueue {
    /// An empty queue.
    #[expect(clippy::new_without_default, reason = "it is created in one place")]
    pub fn new() -> Self {
        let (sender, receiver) = mpsc::channel(MAX_PENDING_BATCHES);
        let receiver = Mutex::new(Some(receiver));
        Self { sender, receiver, exported: AtomicU64::new(0), dropped: AtomicU64::new(0) }
    }

    /// The batches. Can be taken once, by the task that sends them to a collector.
    pub fn take_batches(&self) -> Option<mpsc::Receiver<Vec<Span>>> {
        self.receiver.lock().take()
    }

    /// Counts spans that a collector has accepted.
    pub fn count_exported(&self, spans: usize) {
        self.exported.fetch_add(spans as u64, Relaxed);
    }

    /// Counts spans that no collector got.
    pub fn count_dropped(&self, spans: usize) {
        self.dropped.fetch_add(spans as u64, Relaxed);
    }

    /// How many spans a collector has accepted.
    pub fn exported(&self) -> u64 {
        self.exported.load(Relaxed)
    }

    /// How many spans were dropped, because the collector was slow or unavailable.
    pub fn dropped(&self) -> u64 {
        self.dropped.load(Relaxed)
    }
}

/// A worker's spans. If the control plane lags, whole batches are dropped and counted.
#[derive(Debug)]
pub struct SpanBatch {
    spans: RefCell<Vec<Span>>,
    to: Arc<SpanQueue>,
}

impl SpanBatch {
    /// An empty batch that is flushed to this queue.
    pub fn new(to: Arc<SpanQueue>) -> Self {
        Self { spans: RefCell::default(), to }
    }

    /// Adds a span.
    pub fn put(&self, span: Span) {
        let mut spans = self.spans.borrow_mut();
        spans.push(span);
        if spans.len() >= BATCH_SIZE {
            drop(spans);
            self.flush();
        }
    }

    /// Hands over the spans collected so far.
    pub fn flush(&self) {
        if self.spans.borrow().is_empty() {
            return;
        }
        let batch = self.spans.take();
        let count = batch.len();
        if self.to.sender.try_send(batch).is_err() {
            self.to.count_dropped(count);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lagging_control_plane_drops_spans_and_never_blocks() {
        let spans = Arc::new(SpanQueue::new());
        let batch = SpanBatch::new(Arc::clone(&spans));
        (0..BATCH_SIZE * (MAX_PENDING_BATCHES + 2) + 1).for_each(|_| batch.put(Span::default()));
        assert_eq!(spans.dropped(), 2 * BATCH_SIZE as u64);
        let mut waiting = spans.take_batches().unwrap();
        assert!(spans.take_batches().is_none());
        assert_eq!(waiting.try_recv().unwrap().len(), BATCH_SIZE);
        batch.flush();
        batch.flush();
        let sizes: Vec<_> =
            std::iter::from_fn(|| waiting.try_recv().ok()).map(|batch| batch.len()).collect();
        assert_eq!((sizes.len(), sizes.last()), (MAX_PENDING_BATCHES, Some(&1)));
    }
}
