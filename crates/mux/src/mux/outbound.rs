//! What is sent, and in which order.

use crate::frame::{ACK, Frame, Kind};
use crate::stream::{End, Opening};

use super::Mux;

/// How much room in the tunnel is enough to wake one more writer.
const ROOM_PER_WRITER: usize = 16 * 1024;

impl Mux {
    /// Whether [`flush`](Self::flush) would yield anything.
    pub fn has_output(&self) -> bool {
        !self.control.is_empty() || self.pong.is_some() || !self.turns.is_empty()
    }

    /// Appends frames to `out`: first those that concern the tunnel, then one of each stream in turn. No further frame begins
    /// once `most` bytes were appended, so that there are at most 16 KiB more.
    pub fn flush(&mut self, out: &mut Vec<u8>, most: usize) {
        let end = out.len().saturating_add(most);
        if let Some(length) = self.pong.take() {
            Frame { kind: Kind::Ping, flags: ACK, stream: 0, length }.write(out);
        }
        out.append(&mut self.control);
        while out.len() < end
            && let Some(id) = self.turns.pop_front()
        {
            self.take_turn(id, out);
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

    fn take_turn(&mut self, id: u32, out: &mut Vec<u8>) {
        // It may have been reset in the meantime.
        let Some(stream) = self.streams.get_mut(&id) else { return };
        if !stream.has_output() && stream.opening != Opening::Unsent {
            stream.has_turn = false;
            return;
        }
        let before = stream.unsent.len();
        stream.write_frame(id, out);
        self.queued_bytes -= before - stream.unsent.len();
        if stream.unsent.is_empty() {
            self.spares.take_back(&mut stream.unsent);
        }
        if stream.room() > 0 {
            stream.wake_writer(id, &mut self.events);
        }
        stream.has_turn = stream.has_output();
        if stream.has_turn {
            self.turns.push_back(id);
        } else if stream.is_released && stream.ours == End::Finished {
            self.forget(id);
        }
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
