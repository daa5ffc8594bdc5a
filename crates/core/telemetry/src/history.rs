//! Ended requests for the history: batched per worker, and handed to its thread without waiting.

use std::cell::RefCell;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};

use evenkeel_types::Reason;
use parking_lot::Mutex;

/// A batch is handed over at either size, or at the worker's next tick.
const BATCH_REQUESTS: usize = 256;
const BATCH_TEXT_BYTES: usize = 48 << 10;
/// How many batches may wait for the thread. They take about 40 MiB.
const MAX_PENDING_BATCHES: usize = 512;
/// Longer texts are cut.
const MAX_TEXT_BYTES: usize = 256;
/// The length of a percent-encoded byte.
const ESCAPE_BYTES: usize = 3;
const TEXTS: usize = 8;

/// The numbers of an ended request.
#[derive(Debug, Clone, Copy)]
pub struct RequestFigures {
    /// When the request ended, in milliseconds since the Unix epoch.
    pub time_ms: u64,
    /// `None` on a Unix socket.
    pub client: Option<IpAddr>,
    /// The status that the client got; 0: none.
    pub status: u16,
    /// Why the request ended.
    pub reason: Reason,
    /// The response came from the cache.
    pub is_cache_hit: bool,
    /// The bytes from the client, including the head.
    pub bytes_in: u64,
    /// The bytes to the client, including the head.
    pub bytes_out: u64,
    /// The time until the head of the response.
    pub latency_us: u64,
    /// The part of that time in which the request had a target.
    pub target_us: u64,
}

/// The texts of an ended request. Unknown ones are empty, and those from the client may be any bytes.
#[derive(Debug, Clone, Copy, Default)]
pub struct RequestTexts<'r> {
    /// The name of the site, or of what stands for one.
    pub site: &'r [u8],
    /// The method.
    pub method: &'r [u8],
    /// The host, without the port.
    pub host: &'r [u8],
    /// The path, without the query.
    pub path: &'r [u8],
    /// The host in `Referer`.
    pub referrer: &'r [u8],
    /// The `User-Agent`.
    pub user_agent: &'r [u8],
    /// The pool that the request went to.
    pub pool: &'r [u8],
    /// The target that was tried last.
    pub target: &'r [u8],
}

/// Some requests of one worker.
#[derive(Debug, Default)]
pub struct RequestBatch {
    /// Each with the lengths of its texts.
    requests: Vec<(RequestFigures, [u16; TEXTS])>,
    text: Vec<u8>,
}

/// Where the batches of all workers come together.
#[derive(Debug)]
pub struct HistoryQueue {
    sender: SyncSender<RequestBatch>,
    receiver: Mutex<Option<Receiver<RequestBatch>>>,
    dropped: AtomicU64,
}

/// A worker's unsent requests.
#[derive(Debug)]
pub struct HistoryBatch {
    queue: Arc<HistoryQueue>,
    batch: RefCell<RequestBatch>,
}

impl RequestBatch {
    /// Adds a request.
    pub fn push(&mut self, figures: RequestFigures, texts: RequestTexts<'_>) {
        let RequestTexts { site, method, host, path, referrer, user_agent, pool, target } = texts;

        let [site, method, host, referrer, user_agent, pool, target] =
            [site, method, host, referrer, user_agent, pool, target]
                .map(|text| &text[..text.len().min(MAX_TEXT_BYTES)]);
        let path = cut_path(path);

        let lengths = [site, method, host, path, referrer, user_agent, pool, target].map(|kept| {
            self.text.extend_from_slice(kept);
            kept.len() as u16
        });
        self.requests.push((figures, lengths));
    }

    /// The requests, in the order in which they were added.
    pub fn iter(&self) -> impl Iterator<Item = (&RequestFigures, RequestTexts<'_>)> {
        let mut rest = &self.text[..];

        self.requests.iter().map(move |(figures, lengths)| {
            let [site, method, host, path, referrer, user_agent, pool, target] =
                lengths.map(|length| rest.split_off(..usize::from(length)).unwrap_or_default());
            (figures, RequestTexts { site, method, host, path, referrer, user_agent, pool, target })
        })
    }
}

impl Default for HistoryQueue {
    fn default() -> Self {
        let (sender, receiver) = sync_channel(MAX_PENDING_BATCHES);
        Self { sender, receiver: Mutex::new(Some(receiver)), dropped: AtomicU64::new(0) }
    }
}

impl HistoryQueue {
    /// Hands a batch over. If the queue is full, its requests are dropped and counted.
    pub fn send(&self, batch: RequestBatch) {
        let count = batch.requests.len() as u64;
        if self.sender.try_send(batch).is_err() {
            self.dropped.fetch_add(count, Relaxed);
        }
    }

    /// The batches. Can be taken once, by the thread that writes them.
    pub fn take_batches(&self) -> Option<Receiver<RequestBatch>> {
        self.receiver.lock().take()
    }

    /// How many requests were dropped since the last call.
    pub fn take_dropped(&self) -> u64 {
        self.dropped.swap(0, Relaxed)
    }
}

impl HistoryBatch {
    /// An empty batch, which holds no memory.
    pub fn new(queue: Arc<HistoryQueue>) -> Self {
        Self { queue, batch: RefCell::default() }
    }

    /// Adds a request.
    pub fn push(&self, figures: RequestFigures, texts: RequestTexts<'_>) {
        let mut batch = self.batch.borrow_mut();
        batch.push(figures, texts);

        if batch.requests.len() >= BATCH_REQUESTS || batch.text.len() >= BATCH_TEXT_BYTES {
            // A busy worker will fill the next batch too.
            let next = RequestBatch {
                requests: Vec::with_capacity(BATCH_REQUESTS),
                text: Vec::with_capacity(
                    BATCH_TEXT_BYTES + (TEXTS + ESCAPE_BYTES) * MAX_TEXT_BYTES,
                ),
            };
            self.queue.send(std::mem::replace(&mut batch, next));
        }
    }

    /// Hands over what it has.
    pub fn flush(&self) {
        let batch = self.batch.take();
        if !batch.requests.is_empty() {
            self.queue.send(batch);
        }
    }
}

/// An escape counts as one byte, or a path in Cyrillic would be cut after 42 letters.
fn cut_path(path: &[u8]) -> &[u8] {
    if path.len() <= MAX_TEXT_BYTES {
        return path;
    }

    let mut end = 0;
    for _ in 0..MAX_TEXT_BYTES {
        end += if path.get(end) == Some(&b'%') { ESCAPE_BYTES } else { 1 };
    }
    &path[..end.min(path.len())]
}
