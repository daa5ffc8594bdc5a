//! What is sent, and in which order.

use std::time::Duration;

use crate::frame::{ACK, Frame, Kind};
use crate::stream::{End, Opening};
use crate::unsent::{Payload, Payloads};

use super::Mux;

/// How much room in the tunnel is enough to wake one more writer.
const ROOM_PER_WRITER: usize = 16 * 1024;
/// So much is worth a write: it fills a TLS record.
const GATHERED_BYTES: usize = 16 * 1024;
/// After so long, output no longer waits for more.
const LONGEST_GATHERING: Duration = Duration::from_micros(250);

impl Mux {
    /// Whether [`flush`](Self::flush) would yield anything.
    pub fn has_output(&self) -> bool {
        !self.control.is_empty() || self.pong.is_some() || !self.turns.is_empty()
    }

    /// Whether to let others run before the next flush: several streams have little to send, and more have joined them since this was
    /// last asked. A write, and a TLS record, cost as much as a dozen small messages in it. A single message is never held back,
    /// and nothing is while a frame that concerns the tunnel waits.
    pub fn gathers(&mut self, now: Duration) -> bool {
        let waiting = self.turns.len();
        if waiting < 2
            || self.queued_bytes >= GATHERED_BYTES
            || !self.control.is_empty()
            || self.pong.is_some()
        {
            return false;
        }
        let (since, before) = self.gathering.get_or_insert((now, 0));
        std::mem::replace(before, waiting) < waiting && now < *since + LONGEST_GATHERING
    }

    /// Appends frames to `out`: first those that concern the tunnel, then one of each stream in turn. No further frame begins
    /// once `most` bytes were appended, so that there are at most 16 KiB more.
    pub fn flush(&mut self, out: &mut Vec<u8>, most: usize) {
        self.flush_with(out, most, |_, payload| Err(payload));
    }

    /// Like [`flush`](Self::flush), but large payloads are moved to `apart` instead of being copied. What was there must have been
    /// sent: its memory is used again.
    pub fn flush_apart(&mut self, out: &mut Vec<u8>, apart: &mut Payloads, most: usize) {
        apart.clear(&mut self.spares);
        self.flush_with(out, most, |at, payload| apart.place(at, payload));
    }

    /// `place` takes a payload that belongs behind so many bytes of `out`, or returns it to be copied there.
    fn flush_with(
        &mut self,
        out: &mut Vec<u8>,
        most: usize,
        mut place: impl FnMut(usize, Payload) -> Result<(), Payload>,
    ) {
        self.gathering = None;
        let mut end = out.len().saturating_add(most);
        if let Some(length) = self.pong.take() {
            Frame { kind: Kind::Ping, flags: ACK, stream: 0, length }.write(out);
        }
        out.append(&mut self.control);
        while out.len() < end
            && let Some(id) = self.turns.pop_front()
        {
            let payload = self.take_turn(id, out);
            let length = payload.len();
            match place(out.len(), payload) {
                Ok(()) => end = end.saturating_sub(length),
                Err(payload) => {
                    out.extend_from_slice(&payload);
                    payload.give_back(&mut self.spares);
                }
            }
        }
        self.wake_crowd();
    }

    /// Queues a stream that has something to send.
    pub(super) fn give_turn(&mut self, id: u32) {
        if self.fault.is_none()
            && let Some(stream) = self.streams.get_mut(&id)
            && !std::mem::replace(&mut stream.has_turn, true)
        {
            self.turns.push_back(id);
        }
    }

    /// Writes the header of a stream's next frame, if it has one, and returns the payload.
    fn take_turn(&mut self, id: u32, out: &mut Vec<u8>) -> Payload {
        // It may have been reset in the meantime.
        let Some(stream) = self.streams.get_mut(&id) else { return Payload::NONE };
        if !stream.has_output() && stream.opening != Opening::Unsent {
            stream.has_turn = false;
            return Payload::NONE;
        }
        let payload = stream.begin_frame(id, out);
        self.queued_bytes -= payload.len();
        if stream.room() > 0 {
            stream.wake_writer(id, &mut self.events);
        }
        stream.has_turn = stream.has_output();
        if stream.has_turn {
            self.turns.push_back(id);
        } else if stream.is_released && stream.ours == End::Finished {
            self.forget(id);
        }
        payload
    }

    /// Wakes writers for whom the tunnel had no room: as many as there is room for now, or all if nothing is left to be sent,
    /// after which nobody would come back to them.
    fn wake_crowd(&mut self) {
        let mut room = self.limits.queued_bytes.saturating_sub(self.queued_bytes);
        while (room > 0 || self.queued_bytes == 0)
            && let Some(id) = self.crowd.pop_front()
        {
            let Some(stream) = self.streams.get_mut(&id) else { continue };
            stream.is_crowded = false;
            if stream.writer_waits {
                room = room.saturating_sub(ROOM_PER_WRITER);
                stream.wake_writer(id, &mut self.events);
            }
        }
    }
}
