//! Handles the frames of a client (RFC 9113 §6).

use std::time::Duration;

use evenkeel_types::Reason;

use super::early_response::RESET_PING_PAYLOAD;
use super::{
    Codec, ResponseState, SHUTDOWN_PING_PAYLOAD, ShutdownState, StreamHandle, StreamState,
};
use crate::flood_limits::FrameClass;
use crate::flow_control::RecvWindow;
use crate::frame::{
    ACK, CONTINUATION, ConnectionError, DATA, ENABLE_CONNECT_PROTOCOL, ENABLE_PUSH, END_HEADERS,
    END_STREAM, ErrorCode, FrameHeader, HAS_PRIORITY, HEADER_TABLE_SIZE, HEADERS,
    INITIAL_WINDOW_SIZE, MAX_FRAME_SIZE, MAX_PAYLOAD_BYTES, MAX_U31, PING, PRIORITY,
    PRIORITY_UPDATE, RST_STREAM, SETTINGS, WINDOW_UPDATE, read_u31,
};
use crate::frame_order::RemoteStreamState;
use crate::hpack::{FieldIter, FieldList};
use crate::message::{Request, is_valid_field};

/// The maximum number of CONTINUATION frames per head, unless the head size limit needs more. With
/// the default limit, most heads fit into HEADERS.
const MAX_CONTINUATIONS: usize = 5;
/// A request that is cancelled later than this is not part of a flood: the client has waited for a
/// response. This is well below the usual deadlines of gRPC clients, which cancel calls that a slow
/// target does not respond to.
const RAPID_RESET_THRESHOLD: Duration = Duration::from_millis(500);

/// What a frame means for the caller.
#[derive(Debug)]
pub enum Event<'a> {
    /// Nothing to do, although requests may have been [woken](Codec::take_woken).
    Nothing,
    /// A new request, which must be [released](Codec::release) in the end.
    Request(StreamHandle, Request<'a>),
    /// The same, but its head is [too large](super::Settings::head_bytes).
    TooLarge(StreamHandle, Request<'a>),
    /// A stream was reset before it became a request, because it was malformed or exceeded the
    /// stream limit.
    Rejected,
    /// A part of a request's body, which counts against its windows until it is
    /// [read](Codec::consume_body).
    Data(StreamHandle, &'a [u8]),
    /// The trailers of a request.
    Trailers(StreamHandle, FieldIter<'a>),
}

/// The properties of a header block, from its HEADERS frame.
#[derive(Debug, Clone, Copy)]
struct HeaderBlock {
    stream: u32,
    /// The state of the stream before this block.
    prior_state: RemoteStreamState,
    end_stream: bool,
    depends_on_itself: bool,
}

/// A block that arrives in several frames.
#[derive(Debug)]
pub(super) struct PartialHeaderBlock {
    block: HeaderBlock,
    bytes: Vec<u8>,
    continuations: usize,
}

impl Codec {
    /// Handles the frame at the start of `bytes`, and returns its length; `None` if it is
    /// incomplete. No frame has more than 16,393 bytes. `now` is the time since the connection
    /// began.
    ///
    /// # Errors
    /// The client's protocol error. The connection has been [aborted](Self::abort).
    pub fn handle_frame<'a>(
        &mut self,
        bytes: &'a [u8],
        now: Duration,
        list: &'a mut FieldList,
    ) -> Result<Option<(usize, Event<'a>)>, ConnectionError> {
        let Some((head, rest)) = bytes.split_first_chunk() else { return Ok(None) };
        let head = FrameHeader::of(*head);
        let handled = match rest.get(..head.length) {
            _ if head.length > MAX_PAYLOAD_BYTES => Err(ErrorCode::FrameSize.into()),
            Some(payload) if self.shutdown != ShutdownState::Aborted => {
                self.dispatch_frame(&head, payload, now, list)
            }
            _ => return Ok(None),
        };
        let event = handled.inspect_err(|error| self.abort(Some(error.code)))?;
        Ok(Some((FrameHeader::BYTES + head.length, event)))
    }

    fn dispatch_frame<'a>(
        &mut self,
        head: &FrameHeader,
        payload: &'a [u8],
        now: Duration,
        list: &'a mut FieldList,
    ) -> Result<Event<'a>, ConnectionError> {
        self.flood_limits.refill(now);
        let prior_state = self.order.check_frame(head)?;
        match head.kind {
            DATA => return self.handle_data(head, prior_state, payload),
            HEADERS => return self.handle_headers(head, prior_state, payload, now, list),
            CONTINUATION => return self.handle_continuation(head, payload, now, list),
            PRIORITY => self.handle_priority(head.stream, payload),
            PRIORITY_UPDATE => self.handle_priority_update(head.stream, payload),
            RST_STREAM => self.handle_rst_stream(head.stream, now),
            SETTINGS if head.has(ACK) => self.handle_settings_ack(),
            SETTINGS => self.handle_settings(payload),
            PING => self.handle_ping(head, payload),
            WINDOW_UPDATE => self.handle_window_update(head.stream, read_u31(payload)),
            // That includes GOAWAY: it is about the streams of a server, and we open none.
            _ => self.flood_limits.charge(FrameClass::Ignored),
        }
        .map(|()| Event::Nothing)
    }

    fn handle_data<'a>(
        &mut self,
        head: &FrameHeader,
        prior_state: RemoteStreamState,
        payload: &'a [u8],
    ) -> Result<Event<'a>, ConnectionError> {
        let data = head.unpadded(payload)?;
        let end_stream = head.has(END_STREAM);
        let length = head.length as u32;
        if data.is_empty() && !end_stream {
            self.flood_limits.charge(FrameClass::EmptyData)?;
        }
        if !self.recv_window.consume(length, self.window) {
            return Err(ErrorCode::FlowControl.into());
        }
        let Some(handle) = self.receiving_handle(head.stream)? else {
            // The frame was in flight when we closed the stream. For a recent stream, only one
            // END_STREAM can be, so count any others.
            if data.is_empty() && end_stream && prior_state != RemoteStreamState::Open {
                self.flood_limits.charge(FrameClass::EmptyData)?;
            }
            self.release_connection_window(length);
            if end_stream && prior_state == RemoteStreamState::Open {
                self.acknowledge_discarded_upload();
            }
            return Ok(Event::Nothing);
        };
        // While new settings are unacknowledged, the client may use either window, so allow the
        // larger one.
        let window = self
            .pending_stream_window
            .map_or(self.stream_window, |new| new.max(self.stream_window));
        let stream = &mut self.streams[handle.index()];
        stream.unread += length;
        if !stream.recv_window.consume(length, window) {
            return self.reject(head.stream, ErrorCode::FlowControl);
        }
        if !stream.receive(data.len(), end_stream) {
            return self.reject(head.stream, ErrorCode::Protocol);
        }
        self.consume_body(handle, payload.len() - data.len());
        self.woken.insert(handle.index());
        Ok(Event::Data(handle, data))
    }

    fn handle_headers<'a>(
        &mut self,
        head: &FrameHeader,
        prior_state: RemoteStreamState,
        payload: &[u8],
        now: Duration,
        list: &'a mut FieldList,
    ) -> Result<Event<'a>, ConnectionError> {
        let mut bytes = head.unpadded(payload)?;
        let priority = bytes
            .split_off(..if head.has(HAS_PRIORITY) { 5 } else { 0 })
            .ok_or(ErrorCode::Protocol)?;
        let depends_on_itself = read_u31(priority) == head.stream;
        let block = HeaderBlock {
            stream: head.stream,
            prior_state,
            end_stream: head.has(END_STREAM),
            depends_on_itself,
        };
        if head.has(END_HEADERS) {
            return self.handle_header_block(block, bytes, now, list);
        }
        self.partial_block =
            Some(Box::new(PartialHeaderBlock { block, bytes: bytes.to_vec(), continuations: 0 }));
        Ok(Event::Nothing)
    }

    fn handle_continuation<'a>(
        &mut self,
        head: &FrameHeader,
        payload: &[u8],
        now: Duration,
        list: &'a mut FieldList,
    ) -> Result<Event<'a>, ConnectionError> {
        let mut partial = self.partial_block.take().ok_or(ErrorCode::Protocol)?;
        if partial.continuations
            == MAX_CONTINUATIONS
                .max((self.local_settings.head_bytes as usize).div_ceil(MAX_PAYLOAD_BYTES))
        {
            return Err(ConnectionError::flood(Reason::ContinuationFlood));
        }
        partial.continuations += 1;
        partial.bytes.extend_from_slice(payload);
        if head.has(END_HEADERS) {
            return self.handle_header_block(partial.block, &partial.bytes, now, list);
        }
        self.partial_block = Some(partial);
        Ok(Event::Nothing)
    }

    /// Decompresses every block, even an unwanted one, since it changes the HPACK table.
    fn handle_header_block<'a>(
        &mut self,
        block: HeaderBlock,
        bytes: &[u8],
        now: Duration,
        list: &'a mut FieldList,
    ) -> Result<Event<'a>, ConnectionError> {
        let max = self.local_settings.head_bytes as usize;
        self.decoder.decode(bytes, list, max.saturating_mul(4))?;
        let fields = list.pairs();
        let is_too_large = list.size() > max && list.size_with_joined_cookies() > max;
        match block.prior_state {
            RemoteStreamState::Idle => self.open_stream(block, fields, is_too_large, now),
            _ => self.handle_trailers(block, (!is_too_large).then_some(fields)),
        }
    }

    fn open_stream<'a>(
        &mut self,
        block: HeaderBlock,
        fields: FieldIter<'a>,
        is_too_large: bool,
        now: Duration,
    ) -> Result<Event<'a>, ConnectionError> {
        self.flood_limits.on_stream_opened();
        if !self.can_accept_stream() {
            self.send_reset(block.stream, ErrorCode::RefusedStream);
            // Until the client has our settings, it does not know the limit.
            if self.is_settings_acked {
                self.flood_limits.charge(FrameClass::EarlyReset)?;
            }
            return Ok(Event::Rejected);
        }
        let request = Request::of(fields, self.local_settings.extended_connect)
            .filter(|_| !block.depends_on_itself);
        let mut stream = StreamState {
            id: block.stream,
            arrived: now,
            is_receiving: true,
            response: ResponseState::Pending,
            is_success: false,
            is_reset: false,
            remaining_length: request.as_ref().and_then(|request| request.length),
            recv_window: RecvWindow::default(),
            unread: 0,
            send_window_delta: 0,
        };
        let Some(request) = request.filter(|_| stream.receive(0, block.end_stream)) else {
            return self.reject(block.stream, ErrorCode::Protocol).map(|_| Event::Rejected);
        };
        let handle = StreamHandle(self.handles_in_use.first_absent() as u32);
        self.handles_in_use.insert(handle.index());
        self.scheduler.open(handle.index(), block.stream.into(), request.priority);
        match self.streams.get_mut(handle.index()) {
            Some(old) => *old = stream,
            None => self.streams.push(stream),
        }
        Ok(if is_too_large {
            Event::TooLarge(handle, request)
        } else {
            Event::Request(handle, request)
        })
    }

    fn can_accept_stream(&self) -> bool {
        let max = usize::from(self.local_settings.max_streams);
        let is_at_limit = self.streams.len() >= max
            && self.streams.iter().filter(|stream| stream.is_open()).count() >= max;
        !is_at_limit
            && !self.is_out_of_handles()
            && !matches!(self.shutdown, ShutdownState::LastStream(_))
    }

    /// `fields` is `None` if they are too large.
    fn handle_trailers<'a>(
        &mut self,
        block: HeaderBlock,
        fields: Option<FieldIter<'a>>,
    ) -> Result<Event<'a>, ConnectionError> {
        let Some(handle) = self.receiving_handle(block.stream)? else {
            if block.prior_state != RemoteStreamState::Open || !block.end_stream {
                // These cannot be trailers that were on their way when we ended the stream.
                self.flood_limits.charge(FrameClass::Ignored)?;
            }
            return Ok(Event::Nothing);
        };
        let is_valid = block.end_stream && !block.depends_on_itself;
        match fields.filter(|fields| {
            is_valid && fields.clone().all(|(name, value)| is_valid_field(name, value))
        }) {
            Some(fields) if self.streams[handle.index()].receive(0, true) => {
                self.woken.insert(handle.index());
                Ok(Event::Trailers(handle, fields))
            }
            _ => self.reject(block.stream, ErrorCode::Protocol),
        }
    }

    /// RFC 9218 §7.1.
    fn handle_priority_update(
        &mut self,
        stream: u32,
        payload: &[u8],
    ) -> Result<(), ConnectionError> {
        self.flood_limits.charge(FrameClass::Priority)?;

        let value = payload.get(4..).ok_or(ErrorCode::FrameSize)?;
        let prioritized = read_u31(payload);
        // Even IDs belong to pushed streams, and we push none.
        if stream != 0 || prioritized.is_multiple_of(2) {
            return Err(ErrorCode::Protocol.into());
        }

        self.scheduler.handle_update(prioritized.into(), value);
        Ok(())
    }

    /// The priorities of RFC 7540 are ignored, except for the check of its §5.3.1.
    fn handle_priority(&mut self, stream: u32, payload: &[u8]) -> Result<(), ConnectionError> {
        self.flood_limits.charge(FrameClass::Priority)?;
        if read_u31(payload) == stream {
            self.reject(stream, ErrorCode::Protocol)?;
        }
        Ok(())
    }

    fn handle_rst_stream(&mut self, stream: u32, now: Duration) -> Result<(), ConnectionError> {
        let Some(handle) = self.handle_of(stream) else {
            return self.flood_limits.charge(FrameClass::LateReset);
        };
        let stream = &mut self.streams[handle.index()];
        stream.is_reset = stream.is_open();
        self.woken.insert(handle.index());
        if stream.response == ResponseState::Pending
            && now.saturating_sub(stream.arrived) < RAPID_RESET_THRESHOLD
        {
            // A rapid reset costs us work and the client none.
            self.flood_limits.charge(FrameClass::EarlyReset)?;
        }
        Ok(())
    }

    fn handle_settings_ack(&mut self) -> Result<(), ConnectionError> {
        let Some(window) = self.pending_stream_window.take() else {
            return self.flood_limits.charge(FrameClass::Settings);
        };
        (self.stream_window, self.is_settings_acked) = (window, true);
        Ok(())
    }

    fn handle_settings(&mut self, payload: &[u8]) -> Result<(), ConnectionError> {
        self.flood_limits.charge(FrameClass::Settings)?;
        for [a, b, value @ ..] in payload.as_chunks::<6>().0 {
            match (u16::from_be_bytes([*a, *b]), u32::from_be_bytes(*value)) {
                (HEADER_TABLE_SIZE, size) => self.encoder.limit(size as usize),
                (INITIAL_WINDOW_SIZE, size @ ..=MAX_U31) => self.initial_send_window = size,
                (INITIAL_WINDOW_SIZE, _) => return Err(ErrorCode::FlowControl.into()),
                (ENABLE_PUSH | ENABLE_CONNECT_PROTOCOL, 2..)
                | (MAX_FRAME_SIZE, ..0x4000 | 0x100_0000..) => {
                    return Err(ErrorCode::Protocol.into());
                }
                _ => {}
            }
        }
        if self
            .streams
            .iter()
            .any(|stream| stream.is_open() && stream.overflows(self.initial_send_window))
        {
            return Err(ErrorCode::FlowControl.into());
        }
        self.woken.copy_from(&self.handles_in_use);
        self.output.frame(SETTINGS, ACK, 0, &[]);
        Ok(())
    }

    fn handle_ping(&mut self, head: &FrameHeader, payload: &[u8]) -> Result<(), ConnectionError> {
        if head.has(ACK)
            && self.shutdown == ShutdownState::GoAwaySent
            && payload == SHUTDOWN_PING_PAYLOAD
        {
            // Whatever the client sent before it saw the first GOAWAY has arrived.
            self.shutdown = ShutdownState::LastStream(self.order.latest_stream());
            self.go_away(self.order.latest_stream(), ErrorCode::None);
            return Ok(());
        }
        if head.has(ACK) && !self.deferred_resets.is_empty() && payload == RESET_PING_PAYLOAD {
            self.handle_reset_ping_ack();
            return Ok(());
        }
        self.flood_limits.charge(FrameClass::Ping)?;
        if !head.has(ACK) {
            self.output.frame(PING, ACK, 0, payload);
        }
        Ok(())
    }

    fn handle_window_update(&mut self, stream: u32, more: u32) -> Result<(), ConnectionError> {
        self.flood_limits.charge(FrameClass::WindowUpdate)?;
        if more == 0 {
            return Err(ErrorCode::Protocol.into());
        }
        if stream == 0 {
            let window = Some(self.send_window + more).filter(|window| *window <= MAX_U31);
            self.send_window = window.ok_or(ErrorCode::FlowControl)?;
        } else if let Some(handle) = self.handle_of(stream) {
            self.woken.insert(handle.index());
            self.streams[handle.index()].send_window_delta += i64::from(more);
            if self.streams[handle.index()].overflows(self.initial_send_window) {
                self.reject(stream, ErrorCode::FlowControl)?;
            }
        }
        Ok(())
    }

    /// The handle of a stream that has not been reset.
    fn handle_of(&self, id: u32) -> Option<StreamHandle> {
        self.streams
            .iter()
            .position(|stream| stream.id == id && !stream.is_reset)
            .map(|index| StreamHandle(index as u32))
    }

    /// Like `handle_of`, but fails if the client has already ended the stream.
    fn receiving_handle(&self, id: u32) -> Result<Option<StreamHandle>, ErrorCode> {
        match self.handle_of(id) {
            Some(handle) if !self.is_receiving(handle) => Err(ErrorCode::StreamClosed),
            handle => Ok(handle),
        }
    }

    /// Resets a stream for an error of the client. That counts as if the client had cancelled it
    /// (CVE-2025-8671).
    fn reject(&mut self, stream: u32, code: ErrorCode) -> Result<Event<'static>, ConnectionError> {
        if let Some(handle) = self.handle_of(stream) {
            self.streams[handle.index()].is_reset = true;
            self.woken.insert(handle.index());
        }
        self.send_reset(stream, code);
        self.flood_limits.charge(FrameClass::EarlyReset).map(|()| Event::Nothing)
    }

    pub(super) fn send_reset(&mut self, stream: u32, code: ErrorCode) {
        self.output.frame(RST_STREAM, 0, stream, &(code as u32).to_be_bytes());
    }
}

impl StreamState {
    /// Counts a part of the body, and its end. Returns `false` if that contradicts its declared
    /// length (§8.1.1).
    fn receive(&mut self, bytes: usize, end_stream: bool) -> bool {
        if let Some(missing) = &mut self.remaining_length {
            match missing.checked_sub(bytes as u64) {
                Some(left) if left == 0 || !end_stream => *missing = left,
                _ => return false,
            }
        }
        self.is_receiving = !end_stream;
        true
    }

    /// Whether the send window exceeds the protocol's maximum, given the client's initial window
    /// size `first`.
    fn overflows(&self, first: u32) -> bool {
        i64::from(first) + self.send_window_delta > i64::from(MAX_U31)
    }
}
