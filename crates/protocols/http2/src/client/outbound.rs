//! Sends requests.
//!
//! Body data that cannot be sent at once is buffered. Streams with buffered data take turns of one
//! frame, so that each upload makes progress however slowly the server reads.

use std::collections::VecDeque;

use super::response::{RequestKind, is_end_to_end};
use super::{ClientCodec, MAX_REQUESTS, RequestHandle, ResponseState, StreamError, StreamState};
use crate::flow_control::RecvWindow;
use crate::frame::{ErrorCode, MAX_PAYLOAD_BYTES};

/// The pseudo-header fields of a request.
#[derive(Debug, Clone, Copy)]
pub struct RequestLine<'r> {
    /// `:method`
    pub method: &'r str,
    /// `:scheme`
    pub scheme: &'r str,
    /// `:authority`; left out if it is empty.
    pub authority: &'r str,
    /// `:path`
    pub path: &'r str,
    /// `:protocol`, of an extended `CONNECT`.
    pub protocol: Option<&'r str>,
}

impl ClientCodec {
    /// Sends the head of a request, which must be [released](Self::release) in the end.
    /// `end_stream` means that nothing follows. Field names may have capitals, and
    /// connection-specific fields are left out.
    ///
    /// # Errors
    /// [`StreamError::Unprocessed`], if the connection has no room or takes no more requests.
    pub fn send_request<'f>(
        &mut self,
        line: RequestLine<'f>,
        fields: impl Iterator<Item = (&'f [u8], &'f [u8])>,
        end_stream: bool,
    ) -> Result<RequestHandle, StreamError> {
        let in_use = self.handles_in_use.count_ones();
        let open = || self.streams.iter().filter(|stream| stream.is_open()).count();
        let is_full = in_use >= MAX_REQUESTS
            || (in_use >= self.max_streams() && open() >= self.max_streams() as usize);
        if is_full || self.is_closing() {
            return Err(StreamError::Unprocessed(self.goaway.unwrap_or(ErrorCode::None)));
        }
        let id = self.next_id;
        self.next_id += 2;
        let pseudo = [
            (":method", line.method),
            (":scheme", line.scheme),
            (":authority", line.authority),
            (":path", line.path),
            (":protocol", line.protocol.unwrap_or_default()),
        ];
        let all = pseudo
            .into_iter()
            .filter(|(_, value)| !value.is_empty())
            .map(|(name, value)| (name.as_bytes(), value.as_bytes()))
            .chain(fields.filter(|(name, value)| is_end_to_end(name, value)));
        self.output.block(id, end_stream, |out| self.encoder.encode(None, all, out));
        let stream = StreamState {
            id,
            kind: RequestKind::of(line.method),
            response: ResponseState::Head,
            is_sending: !end_stream,
            is_reset: false,
            error: None,
            remaining_length: None,
            recv_window: RecvWindow::default(),
            window: self.settings.stream_window,
            send_window_delta: 0,
            unsent: VecDeque::new(),
            is_queued: false,
        };
        let handle = RequestHandle(self.handles_in_use.trailing_ones() as u8);
        self.handles_in_use |= handle.bit();
        match self.streams.get_mut(handle.index()) {
            Some(old) => *old = stream,
            None => self.streams.push(stream),
        }
        Ok(handle)
    }

    /// Sends a part of a request's body, and buffers what has to wait. The caller bounds that by
    /// [`Self::unsent_bytes`], and is [woken](Self::take_woken) when it shrinks.
    pub fn send_data(&mut self, handle: RequestHandle, data: &[u8]) {
        let room = if self.queue.is_empty() { self.send_capacity(handle) } else { 0 };
        let stream = &mut self.streams[handle.index()];
        if stream.is_reset || !stream.is_sending {
            return;
        }
        let (now, later) =
            data.split_at(if stream.unsent.is_empty() { room.min(data.len()) } else { 0 });
        if !now.is_empty() {
            self.output.data(stream.id, now, false);
            stream.send_window_delta -= now.len() as i64;
            self.send_window -= now.len() as u32;
        }
        stream.unsent.extend(later);
        self.enqueue(handle);
    }

    /// How many bytes of a request's body are buffered.
    pub fn unsent_bytes(&self, handle: RequestHandle) -> usize {
        self.streams[handle.index()].unsent.len()
    }

    /// Ends a request with these trailers, unless it has ended. Returns `false`, and does nothing,
    /// while it has [unsent bytes](Self::unsent_bytes).
    pub fn end_request<'f>(
        &mut self,
        handle: RequestHandle,
        trailers: impl Iterator<Item = (&'f [u8], &'f [u8])>,
    ) -> bool {
        let stream = &mut self.streams[handle.index()];
        if !stream.unsent.is_empty() {
            return false;
        }
        if std::mem::take(&mut stream.is_sending) && !stream.is_reset {
            let mut trailers =
                trailers.filter(|(name, value)| is_end_to_end(name, value)).peekable();
            if trailers.peek().is_some() {
                self.output.block(stream.id, true, |out| self.encoder.encode(None, trailers, out));
            } else {
                self.output.data(stream.id, &[], true);
            }
        }
        true
    }

    /// Queues a stream for a turn, if it has unsent data that its own window allows.
    pub(super) fn enqueue(&mut self, handle: RequestHandle) {
        let has_window = self.stream_capacity(handle) > 0;
        let stream = &mut self.streams[handle.index()];
        if has_window && !stream.unsent.is_empty() && !stream.is_queued {
            stream.is_queued = true;
            self.queue.push_back(handle);
        }
    }

    /// Sends buffered data while the connection has capacity.
    pub(super) fn send_queued(&mut self) {
        while self.connection_capacity() > 0
            && let Some(handle) = self.queue.pop_front()
        {
            let room = self.send_capacity(handle).min(MAX_PAYLOAD_BYTES);
            let stream = &mut self.streams[handle.index()];
            stream.is_queued = false;
            let (front, _) = stream.unsent.as_slices();
            let length = room.min(front.len());
            if length > 0 {
                self.output.data(stream.id, &front[..length], false);
                stream.unsent.drain(..length);
                stream.send_window_delta -= length as i64;
                self.send_window -= length as u32;
                self.woken |= handle.bit();
            }
            self.enqueue(handle);
        }
    }

    /// The stream's send window. New settings can make it negative (RFC 9113 §6.9.2).
    pub(super) fn stream_send_window(&self, handle: RequestHandle) -> i64 {
        i64::from(self.server.unwrap_or_default().stream_window)
            + self.streams[handle.index()].send_window_delta
    }

    #[inline]
    fn send_capacity(&self, handle: RequestHandle) -> usize {
        self.connection_capacity().min(self.stream_capacity(handle))
    }

    fn connection_capacity(&self) -> usize {
        self.output.room().min(self.send_window as usize)
    }

    fn stream_capacity(&self, handle: RequestHandle) -> usize {
        usize::try_from(self.stream_send_window(handle)).unwrap_or(0)
    }
}
