//! Decides which response is sent next, in HTTP/2 and HTTP/3 (RFC 9218 §10).
//!
//! While a connection has capacity, any stream sends at once. Otherwise streams queue, and get
//! turns of a few kilobytes. The lowest urgency goes first. Within it, incremental responses take
//! turns, and the others follow each other in the order of their requests.
//!
//! Browsers give a download the urgency of a page, 0. So a response loses its urgency once it has sent
//! more than a page or a script would, and then goes last. Strict priorities would also let the targets
//! of waiting responses time out (§10.1). A ninth of the bytes therefore goes to the streams that have
//! waited longest, whatever their priority.

use std::collections::VecDeque;

use crate::priority::Priority;

/// The bytes that all queued streams may send in one round, and the bounds for each of them.
const ROUND_BYTES: usize = 64 * 1024;
const MIN_TURN_BYTES: usize = 4 * 1024;
const MAX_TURN_BYTES: usize = 16 * 1024;
/// After this many bytes, the stream that has waited longest gets at least a short turn.
const SHORT_TURN_INTERVAL_BYTES: usize = 16 * 1024;
const SHORT_TURN_BYTES: usize = 2 * 1024;
/// How much an incremental response, such as a page, may send with its priority.
const MAX_INCREMENTAL_BYTES: u32 = 512 << 10;
/// The same for a response that is useless before its end, such as a script.
const MAX_SEQUENTIAL_BYTES: u32 = 2 << 20;
/// How many priorities are kept for streams that are not open. The oldest is dropped.
const MAX_EARLY_UPDATES: usize = 100;

/// The responses of one connection, by the index of their handle.
#[derive(Debug, Default)]
pub struct SendScheduler {
    streams: Vec<Stream>,
    /// The handles that wait for a turn.
    queue: Vec<usize>,
    turn: Option<Turn>,
    /// Increases whenever a stream opens or sends.
    sequence: u64,
    bytes_since_short_turn: usize,
    /// What has been sent in turns.
    turn_bytes: u64,
    /// A PRIORITY_UPDATE frame can arrive before its request (§7).
    early_updates: VecDeque<(u64, Priority)>,
}

#[derive(Debug, Clone, Copy)]
struct Stream {
    /// `None` while the handle is free.
    id: Option<u64>,
    /// What the client and the target have asked for.
    signalled: Priority,
    sent_bytes: u32,
    /// The `sequence` when it opened or last sent. A turn in which flow control lets it send nothing
    /// therefore does not cost it its place.
    waiting_since: u64,
    is_queued: bool,
}

const FREE: Stream = Stream {
    id: None,
    signalled: Priority::UNSIGNALLED,
    sent_bytes: 0,
    waiting_since: 0,
    is_queued: false,
};

#[derive(Debug, Clone, Copy)]
struct Turn {
    handle: usize,
    bytes_left: usize,
    is_short: bool,
}

impl SendScheduler {
    /// Adds the request on stream `id`, with the priority from its head.
    #[inline]
    pub fn open(&mut self, handle: usize, id: u64, priority: Priority) {
        if self.streams.len() <= handle {
            self.streams.resize(handle + 1, FREE);
        }

        let priority = self.take_early_update(id).unwrap_or(priority);
        self.sequence += 1;
        self.streams[handle] =
            Stream { id: Some(id), signalled: priority, waiting_since: self.sequence, ..FREE };
    }

    /// Removes a request that has ended.
    #[inline]
    pub fn close(&mut self, handle: usize) {
        self.dequeue(handle);
        self.streams[handle] = FREE;
    }

    /// The handle of the request on stream `id`.
    pub fn handle_of(&self, id: u64) -> Option<usize> {
        self.streams.iter().position(|stream| stream.id == Some(id))
    }

    /// The lowest handle without a request.
    pub fn free_handle(&self) -> usize {
        self.streams.iter().position(|stream| stream.id.is_none()).unwrap_or(self.streams.len())
    }

    /// Applies a field of the response if it is `Priority`. Its parameters override the client's (§8).
    #[inline]
    pub fn handle_response_field(&mut self, handle: usize, name: &[u8], value: &[u8]) {
        if name.eq_ignore_ascii_case(b"priority") {
            let priority = &mut self.streams[handle].signalled;
            *priority = priority.merge(value);
        }
    }

    /// The urgency of a response, from 0, which goes first, to 7.
    pub fn urgency(&self, handle: usize) -> u8 {
        self.streams[handle].priority().urgency
    }

    /// How many bytes a response may send now, if the connection has capacity for them.
    #[inline]
    pub fn allowance(&self, handle: usize) -> usize {
        match self.turn {
            _ if self.queue.is_empty() => usize::MAX,
            Some(turn) if turn.handle == handle => turn.bytes_left,
            _ => 0,
        }
    }

    /// Counts bytes that a response has sent.
    #[inline]
    pub fn record_sent(&mut self, handle: usize, bytes: usize) {
        if bytes == 0 {
            return;
        }

        self.sequence += 1;
        let stream = &mut self.streams[handle];
        stream.waiting_since = self.sequence;
        stream.sent_bytes = stream.sent_bytes.saturating_add(bytes.try_into().unwrap_or(u32::MAX));

        if let Some(turn) = &mut self.turn {
            self.turn_bytes += bytes as u64;
            turn.bytes_left = turn.bytes_left.saturating_sub(bytes);
            self.bytes_since_short_turn =
                if turn.is_short { 0 } else { self.bytes_since_short_turn.saturating_add(bytes) };
        }
    }

    /// Makes a response wait for a turn.
    pub fn enqueue(&mut self, handle: usize) {
        if !std::mem::replace(&mut self.streams[handle].is_queued, true) {
            self.queue.push(handle);
        }
    }

    /// Whether a response waits for a turn.
    #[inline]
    pub fn has_queue(&self) -> bool {
        !self.queue.is_empty()
    }

    /// How much all responses have sent in their turns, if this one waits for its own.
    pub fn progress_while_queued(&self, handle: usize) -> Option<u64> {
        self.streams[handle].is_queued.then_some(self.turn_bytes)
    }

    /// Begins the next turn, which lasts until [`Self::end_turn`], and returns whose it is.
    pub fn next_turn(&mut self) -> Option<usize> {
        let (oldest, _) = self.queued().min_by_key(|(_, stream)| stream.waiting_since)?;
        let preferred = self.first_by_priority()?;
        let is_overtaking = preferred != oldest;

        let turn = if is_overtaking && self.bytes_since_short_turn >= SHORT_TURN_INTERVAL_BYTES {
            Turn { handle: oldest, bytes_left: SHORT_TURN_BYTES, is_short: true }
        } else {
            let share = (ROUND_BYTES / self.queue.len()).clamp(MIN_TURN_BYTES, MAX_TURN_BYTES);
            Turn { handle: preferred, bytes_left: share, is_short: false }
        };

        self.dequeue(turn.handle);
        self.turn = Some(turn);
        Some(turn.handle)
    }

    /// The response whose turn it was has sent what it could.
    pub fn end_turn(&mut self) {
        self.turn = None;
    }

    /// Applies the field value of a PRIORITY_UPDATE frame for stream `id`.
    pub fn handle_update(&mut self, id: u64, value: &[u8]) {
        let priority = Priority::DEFAULT.merge(value);
        if let Some(handle) = self.handle_of(id) {
            self.streams[handle].signalled = priority;
            return;
        }

        self.take_early_update(id);
        if self.early_updates.len() == MAX_EARLY_UPDATES {
            self.early_updates.pop_front();
        }
        self.early_updates.push_back((id, priority));
    }

    fn first_by_priority(&self) -> Option<usize> {
        let urgency = self.queued().map(|(_, stream)| stream.priority().urgency).min()?;
        let urgent = self.queued().filter(|(_, stream)| stream.priority().urgency == urgency);

        // The responses that are not incremental share one place, which the first request has.
        let sequential = urgent.clone().filter(|(_, stream)| !stream.priority().is_incremental);
        let first_sequential = sequential.min_by_key(|(_, stream)| stream.id);
        let incremental = urgent.filter(|(_, stream)| stream.priority().is_incremental);

        let candidates = incremental.chain(first_sequential);
        candidates.min_by_key(|(_, stream)| stream.waiting_since).map(|(handle, _)| handle)
    }

    fn queued(&self) -> impl Iterator<Item = (usize, &Stream)> + Clone {
        self.queue.iter().map(|handle| (*handle, &self.streams[*handle]))
    }

    #[inline]
    fn dequeue(&mut self, handle: usize) {
        if std::mem::take(&mut self.streams[handle].is_queued) {
            self.queue.retain(|queued| *queued != handle);
        }
    }

    #[inline]
    fn take_early_update(&mut self, id: u64) -> Option<Priority> {
        let index = self.early_updates.iter().position(|(known, _)| *known == id)?;
        self.early_updates.remove(index).map(|(_, priority)| priority)
    }
}

impl Stream {
    /// The priority that applies now. A stream with the default claims no precedence, and keeps it.
    fn priority(&self) -> Priority {
        let limit = if self.signalled.is_incremental {
            MAX_INCREMENTAL_BYTES
        } else {
            MAX_SEQUENTIAL_BYTES
        };

        if self.sent_bytes < limit || self.signalled == Priority::UNSIGNALLED {
            self.signalled
        } else {
            Priority::BACKGROUND
        }
    }
}

#[cfg(test)]
mod tests {
    use evenkeel_types::SplitMix64;

    use super::*;

    /// Queues a response for each field value. Its stream's ID is its handle.
    fn queue(scheduler: &mut SendScheduler, priorities: &[&str]) {
        for (handle, value) in priorities.iter().enumerate() {
            scheduler.open(handle, handle as u64, Priority::DEFAULT.merge(value.as_bytes()));
            scheduler.enqueue(handle);
        }
    }

    /// One turn of endless responses. Returns the handle and the bytes.
    fn take_turn(scheduler: &mut SendScheduler, capacity: usize) -> (usize, usize) {
        let handle = scheduler.next_turn().unwrap();
        let bytes = scheduler.allowance(handle).min(capacity);
        scheduler.record_sent(handle, bytes);
        scheduler.enqueue(handle);
        scheduler.end_turn();
        (handle, bytes)
    }

    /// The shares of responses that have only just begun.
    fn percentages(scheduler: &mut SendScheduler) -> Vec<usize> {
        let mut sent = vec![0; scheduler.streams.len()];
        for _ in 0..6_000 {
            scheduler.streams.iter_mut().for_each(|stream| stream.sent_bytes = 0);
            let (handle, bytes) = take_turn(scheduler, usize::MAX);
            sent[handle] += bytes;
        }
        let total: usize = sent.iter().sum();
        sent.iter().map(|bytes| (100 * bytes + total / 2) / total).collect()
    }

    #[test]
    fn shares_follow_the_priorities() {
        for (priorities, expected) in [
            (&["i", "i", "i"][..], &[33, 33, 33][..]),
            (&["u=4, i", "u=1"], &[11, 89]),
            (&["u=2", "u=2", "u=2"], &[89, 6, 6]),
            (&["u=2", "u=2, i"], &[50, 50]),
        ] {
            let mut scheduler = SendScheduler::default();
            queue(&mut scheduler, priorities);
            assert_eq!(percentages(&mut scheduler), expected, "{priorities:?}");
        }
    }

    /// How many KiB the first response sends while the second one sends 400 KiB.
    fn beside_second(priorities: [&str; 2], sent_before: usize) -> usize {
        let mut scheduler = SendScheduler::default();
        queue(&mut scheduler, &priorities);
        scheduler.record_sent(0, sent_before);

        let mut sent = [0; 2];
        while sent[1] < 400 << 10 {
            let (handle, bytes) = take_turn(&mut scheduler, usize::MAX);
            sent[handle] += bytes;
        }
        sent[0] >> 10
    }

    #[test]
    fn a_download_loses_its_urgency_sooner_than_a_script() {
        for (priorities, sent_before, expected_kib) in [
            (["u=0, i", "u=5, i"], 1 << 20, 40..60),
            (["u=0, i", "i"], 0, 512..580),
            (["u=1", "i"], 1 << 20, 1_024..1_100),
            (["u=4", "u=4"], 1 << 30, 40..60),
            (["i", "i"], 1 << 30, 380..420),
        ] {
            let sent_kib = beside_second(priorities, sent_before);
            assert!(expected_kib.contains(&sent_kib), "{priorities:?}: {sent_kib} KiB");
        }
    }

    #[test]
    fn images_go_before_a_large_fetch_unless_it_has_the_default_priority() {
        for (fetch, expected_kib) in [("u=1, i", 40..60), ("u=3, i", 380..420)] {
            let sent_kib = beside_second([fetch, "i"], 1 << 20);
            assert!(expected_kib.contains(&sent_kib), "{fetch}: {sent_kib}");
        }
    }

    #[test]
    fn updates_and_responses_override_the_request() {
        let mut scheduler = SendScheduler::default();
        (10..1_000).for_each(|id| scheduler.handle_update(id, b"u=0"));
        scheduler.handle_update(1, b"u=7");
        scheduler.handle_update(1, b"u=1, i");
        assert_eq!(scheduler.early_updates.len(), MAX_EARLY_UPDATES);

        queue(&mut scheduler, &["u=2, i", "u=5"]);
        assert_eq!(percentages(&mut scheduler), [11, 89]);
        scheduler.handle_response_field(0, b"Priority", b"u=1");
        assert_eq!(percentages(&mut scheduler), [50, 50]);
        scheduler.handle_update(1, b"");
        assert_eq!(percentages(&mut scheduler), [89, 11]);
    }

    #[test]
    fn no_response_starves() {
        for seed in 0..100 {
            let mut random = SplitMix64::new(seed);
            let mut below = |bound: u64| (random.next_u64() % bound) as usize;
            let count = 2 + below(20);
            let mut scheduler = SendScheduler::default();
            queue(&mut scheduler, &vec![""; count]);

            let bound = count * (SHORT_TURN_INTERVAL_BYTES + 2 * MAX_TURN_BYTES);
            let mut waited = vec![0; count];
            for _ in 0..500 {
                let update = format!("u={}, i=?{}", below(8), below(2));
                scheduler.handle_update(below(200) as u64, update.as_bytes());

                let (handle, bytes) = take_turn(&mut scheduler, 1 + below(30_000));
                waited.iter_mut().for_each(|waited| *waited += bytes);
                waited[handle] = 0;
                assert!(waited.iter().all(|waited| *waited <= bound), "seed {seed}");
            }
        }
    }
}
