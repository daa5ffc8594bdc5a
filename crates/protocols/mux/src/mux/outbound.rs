//! Schedules and encodes outgoing frames.

use std::time::Duration;

use crate::frame::{ACK, Frame, FrameType, SYN};
use crate::round_trip::RoundTripMeter;
use crate::scheduler::Lane;
use crate::send_queue::{MAX_PAYLOAD_BYTES, Payload, SharedPayloads};
use crate::stream::{HalfState, OpenState};

use super::Mux;

/// How many frames of the largest size a stream may queue.
const MAX_UNSENT_FRAMES: usize = 4;
/// This much output is worth a write: it fills a TLS record.
const BATCH_BYTES: usize = 16 * 1024;
/// How long output waits at most for more to batch with. Batching saves writes and TLS records on a
/// busy tunnel; a single request never waits.
const MAX_BATCH_DELAY: Duration = Duration::from_micros(250);

impl Mux {
    /// Whether [`flush`](Self::flush) would yield anything.
    pub fn has_output(&self) -> bool {
        !self.control.is_empty()
            || self.pong.is_some()
            || !self.scheduler.is_empty()
            || (!self.backlog.is_empty() && self.backlog_room() > 0)
            || self.round_trip_meter.as_ref().is_some_and(RoundTripMeter::is_due)
    }

    /// Sets how many bytes a stream sends in its turn, 16 KiB at most. On a slow line, small turns
    /// keep the wait for the next one short.
    pub fn set_quantum(&mut self, bytes: usize) {
        self.scheduler.set_quantum(bytes);
    }

    /// Whether to yield before the next flush: several streams have a little to send, and more have
    /// joined since the last call. A write and a TLS record cost as much as a dozen small messages
    /// in them. A single message is never delayed, and nothing is while a control frame is queued.
    pub fn should_batch(&mut self, now: Duration) -> bool {
        let waiting = self.scheduler.len();
        if waiting < 2
            || self.queued_bytes >= BATCH_BYTES
            || !self.control.is_empty()
            || self.pong.is_some()
        {
            return false;
        }
        let (since, before) = self.batching.get_or_insert((now, 0));
        std::mem::replace(before, waiting) < waiting && now < *since + MAX_BATCH_DELAY
    }

    /// Appends frames to `out`: first those that concern the tunnel, then those of the streams in
    /// turn. No further frame of a stream begins once `max` bytes were appended, so that there are
    /// about 16 KiB more at most.
    pub fn flush(&mut self, out: &mut Vec<u8>, max: usize) {
        self.flush_with(out, max, |_, payload| Err(payload));
    }

    /// Like [`flush`](Self::flush), but large payloads are moved to `payloads` instead of being
    /// copied. What was there must have been sent: its memory is used again.
    pub fn flush_vectored(&mut self, out: &mut Vec<u8>, payloads: &mut SharedPayloads, max: usize) {
        payloads.clear(&mut self.buffer_pool);
        self.flush_with(out, max, |at, payload| payloads.place(at, payload));
    }

    /// `place` takes a payload that belongs behind so many bytes of `out`, or returns it to be
    /// copied there.
    fn flush_with(
        &mut self,
        out: &mut Vec<u8>,
        max: usize,
        mut place: impl FnMut(usize, Payload) -> Result<(), Payload>,
    ) {
        self.batching = None;
        let mut end = out.len().saturating_add(max);
        if let Some(length) = self.pong.take() {
            Frame { kind: FrameType::Ping, flags: ACK, stream: 0, length }.write(out);
        }
        out.append(&mut self.control);
        self.schedule_backlog();
        while out.len() < end
            && let Some((id, lane)) = self.scheduler.pop()
        {
            let payload = self.next_frame(id, lane, out);
            let length = payload.len();
            match place(out.len(), payload) {
                Ok(()) => end = end.saturating_sub(length),
                Err(payload) => {
                    out.extend_from_slice(&payload);
                    payload.recycle(&mut self.buffer_pool);
                }
            }
        }
        if let Some(meter) = &mut self.round_trip_meter
            && let Some(length) = meter.poll_ping(self.keepalive.now)
        {
            Frame { kind: FrameType::Ping, flags: SYN, stream: 0, length }.write(out);
        }
    }

    /// How many bytes each stream may queue. No stream waits for room that others use, so each one
    /// that has data also has a place in the scheduler.
    pub(super) fn max_unsent(&self) -> usize {
        let frames = self.limits.queued_bytes / MAX_PAYLOAD_BYTES / self.scheduler.len().max(1);
        frames.clamp(1, MAX_UNSENT_FRAMES) * MAX_PAYLOAD_BYTES
    }

    /// Queues a stream that has something to send.
    pub(super) fn schedule(&mut self, id: u32) {
        if self.error.is_none()
            && let Some(stream) = self.streams.get_mut(&id)
            && !std::mem::replace(&mut stream.is_scheduled, true)
        {
            self.scheduler.push(id, &mut stream.share);
        }
    }

    /// How many further streams the peer may be told of.
    fn backlog_room(&self) -> u32 {
        self.limits.unacknowledged.saturating_sub(self.unacknowledged)
    }

    /// Gives the streams that have waited longest their turn, as far as there is room.
    fn schedule_backlog(&mut self) {
        let mut room = self.backlog_room();
        while room > 0
            && let Some(id) = self.backlog.pop_front()
        {
            // It may have been reset in the meantime.
            if let Some(stream) = self.streams.get_mut(&id) {
                self.scheduler.push(id, &mut stream.share);
                room -= 1;
            }
        }
    }

    /// Writes the header of a stream's next frame, if it has one, and returns the payload.
    fn next_frame(&mut self, id: u32, lane: Lane, out: &mut Vec<u8>) -> Payload {
        let max_unsent = self.max_unsent();
        let has_room = self.backlog_room() > 0;
        // It may have been reset in the meantime.
        let Some(stream) = self.streams.get_mut(&id) else { return Payload::NONE };
        if stream.open_state == OpenState::Unsent {
            if !has_room {
                self.backlog.push_back(id);
                return Payload::NONE;
            }
            self.unacknowledged += 1;
        }
        if !stream.has_output() && stream.open_state != OpenState::Unsent {
            stream.is_scheduled = false;
            return Payload::NONE;
        }
        let payload = stream.begin_frame(id, self.scheduler.quantum(), out);
        self.queued_bytes -= payload.len();
        if let Some(meter) = &mut self.round_trip_meter {
            meter.handle_sent();
        }
        // A writer is woken for a whole frame, not for each small turn on a slow line.
        if stream.room(max_unsent) > 0 && stream.unsent.len() + MAX_PAYLOAD_BYTES <= max_unsent {
            stream.wake_writer(id, &mut self.events);
        }
        let has_more = stream.has_output();
        stream.is_scheduled = has_more;
        self.scheduler.handle_frame(id, lane, &mut stream.share, payload.len(), has_more);
        if stream.resets_after_data && !has_more {
            self.reset(crate::StreamId(id));
        } else if stream.is_released && stream.send_state == HalfState::Finished {
            self.remove_stream(id);
        }
        payload
    }
}
