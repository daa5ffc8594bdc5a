//! Handles the frames of a server (RFC 9113 §6).

use super::response::{ResponseHead, check_field};
use super::{
    ClientCodec, PING_PAYLOAD, PingState, RequestHandle, ResponseState, StreamError, StreamState,
};
use crate::frame::{
    ACK, CONTINUATION, DATA, ENABLE_CONNECT_PROTOCOL, ENABLE_PUSH, END_HEADERS, END_STREAM,
    ErrorCode, FrameHeader, GOAWAY, HAS_PRIORITY, HEADER_TABLE_SIZE, HEADERS, INITIAL_WINDOW_SIZE,
    MAX_CONCURRENT_STREAMS, MAX_FRAME_SIZE, MAX_PAYLOAD_BYTES, MAX_U31, PING, RST_STREAM, SETTINGS,
    WINDOW_UPDATE, read_u31,
};
use crate::frame_order::{check_length, check_stream_id};
use crate::hpack::{FieldIter, FieldList};

/// The connection's receive window. Its credit is returned as data arrives, since the windows of
/// the streams already bound the memory.
pub(super) const CONNECTION_WINDOW: u32 = 32 << 20;
/// A header block that is too large fails only its stream, up to this size of its frames and of its
/// decompressed fields. Beyond that, skipping it costs too much.
const MAX_BLOCK_BYTES: usize = 16 << 20;
/// How much output a server may cause, by PING frames for example, without reading it.
const MAX_REPLY_BYTES: usize = 1 << 20;

const WRONG_LENGTH: &str = "the length of the body differs from `content-length`";

/// What a frame means for the caller.
#[derive(Debug)]
pub enum ResponseEvent<'a> {
    /// Nothing to do, although requests may have been [woken](ClientCodec::take_woken).
    Nothing,
    /// A response head with its status, which is below 200 for an interim one. Names are tokens
    /// without capitals, and values have no control characters except tabs.
    Head(RequestHandle, u16, FieldIter<'a>),
    /// A part of a body, which counts against the stream's window until it is
    /// [read](ClientCodec::consume_body).
    Data(RequestHandle, &'a [u8]),
    /// The trailers of a response.
    Trailers(RequestHandle, FieldIter<'a>),
}

/// A header block that arrives in several frames.
#[derive(Debug)]
pub(super) struct PartialBlock {
    /// The header of its HEADERS frame.
    head: FrameHeader,
    bytes: Vec<u8>,
    frames: usize,
}

impl ClientCodec {
    /// Handles the frame at the start of `bytes`, and returns its length; `None` if it is
    /// incomplete. No frame has more than 16,393 bytes.
    ///
    /// # Errors
    /// The server's connection error. The connection has been [closed](Self::close).
    pub fn handle_frame<'a>(
        &mut self,
        bytes: &'a [u8],
        list: &'a mut FieldList,
    ) -> Result<Option<(usize, ResponseEvent<'a>)>, ErrorCode> {
        let Some((head, rest)) = bytes.split_first_chunk() else { return Ok(None) };
        let head = FrameHeader::of(*head);
        let before = self.output().len();
        let handled = match rest.get(..head.length) {
            _ if self.is_closed => return Ok(None),
            _ if head.length > MAX_PAYLOAD_BYTES => Err(ErrorCode::FrameSize),
            None => return Ok(None),
            Some(_) if self.reply_bytes > MAX_REPLY_BYTES => Err(ErrorCode::EnhanceYourCalm),
            Some(payload) => self.dispatch_frame(&head, payload, list),
        };
        self.reply_bytes += self.output().len() - before;
        let event = handled.inspect_err(|code| {
            if let Some(handle) = self.handle_of(head.stream) {
                self.fail(handle, StreamError::Malformed("an HTTP/2 frame is invalid"));
            }
            self.close(Some(*code));
        })?;
        self.send_queued();
        Ok(Some((FrameHeader::BYTES + head.length, event)))
    }

    fn dispatch_frame<'a>(
        &mut self,
        head: &FrameHeader,
        payload: &'a [u8],
        list: &'a mut FieldList,
    ) -> Result<ResponseEvent<'a>, ErrorCode> {
        self.check_frame(head)?;
        if matches!(head.kind, DATA | HEADERS) && self.ping == PingState::Acknowledged {
            self.ping = PingState::Clear;
        }
        match head.kind {
            DATA => return self.handle_data(head, payload),
            HEADERS => return self.handle_headers(head, payload, list),
            CONTINUATION => return self.handle_continuation(head, payload, list),
            RST_STREAM => {
                if let Some(handle) = self.handle_of(head.stream) {
                    self.fail(handle, StreamError::Reset(ErrorCode::read(payload)));
                }
            }
            SETTINGS if !head.has(ACK) => self.handle_settings(payload)?,
            PING if !head.has(ACK) => self.output.frame(PING, ACK, 0, payload),
            PING if self.ping == PingState::Pending && payload == PING_PAYLOAD => {
                self.ping = PingState::Acknowledged;
            }
            GOAWAY => self.handle_goaway(read_u31(payload), ErrorCode::read(&payload[4..])),
            WINDOW_UPDATE => self.handle_window_update(head.stream, read_u31(payload))?,
            _ => {}
        }
        Ok(ResponseEvent::Nothing)
    }

    /// Checks what the frame's header alone shows.
    fn check_frame(&self, head: &FrameHeader) -> Result<(), ErrorCode> {
        let is_expected = match &self.partial_block {
            Some(partial) => head.kind == CONTINUATION && head.stream == partial.head.stream,
            None => self.has_settings() || (head.kind == SETTINGS && !head.has(ACK)),
        };
        let is_idle =
            head.stream != 0 && (head.stream >= self.next_id || head.stream.is_multiple_of(2));
        if !is_expected
            || (is_idle && matches!(head.kind, DATA | HEADERS | RST_STREAM | WINDOW_UPDATE))
        {
            return Err(ErrorCode::Protocol);
        }
        check_stream_id(head)?;
        check_length(head)
    }

    fn handle_data<'a>(
        &mut self,
        head: &FrameHeader,
        payload: &'a [u8],
    ) -> Result<ResponseEvent<'a>, ErrorCode> {
        let data = head.unpadded(payload)?;
        let length = head.length as u32;
        self.recv_window.consume(length, CONNECTION_WINDOW);
        if let Some(more) = self.recv_window.release(length, CONNECTION_WINDOW) {
            self.output.frame(WINDOW_UPDATE, 0, 0, &more.to_be_bytes());
        }
        let Some(handle) = self.receiving_handle(head.stream) else {
            return Ok(ResponseEvent::Nothing);
        };
        let stream = &mut self.streams[handle.index()];
        if stream.response == ResponseState::Head {
            self.reject(handle, "the body begins before the response head");
        } else if !stream.recv_window.consume(length, stream.window) {
            let error = StreamError::Malformed("the body exceeds the flow-control window");
            self.reset(handle, ErrorCode::FlowControl, error);
        } else if let Err(what) = stream.receive(data.len(), head.has(END_STREAM)) {
            self.reject(handle, what);
        } else {
            self.consume_body(handle, payload.len() - data.len());
            self.woken |= handle.bit();
            return Ok(ResponseEvent::Data(handle, data));
        }
        Ok(ResponseEvent::Nothing)
    }

    fn handle_headers<'a>(
        &mut self,
        head: &FrameHeader,
        payload: &[u8],
        list: &'a mut FieldList,
    ) -> Result<ResponseEvent<'a>, ErrorCode> {
        let priority_bytes = if head.has(HAS_PRIORITY) { 5 } else { 0 };
        let bytes = head.unpadded(payload)?.get(priority_bytes..).ok_or(ErrorCode::Protocol)?;
        if head.has(END_HEADERS) {
            return self.handle_header_block(head, bytes, list);
        }
        self.partial_block = Some(PartialBlock { head: *head, bytes: bytes.to_vec(), frames: 1 });
        Ok(ResponseEvent::Nothing)
    }

    fn handle_continuation<'a>(
        &mut self,
        head: &FrameHeader,
        payload: &[u8],
        list: &'a mut FieldList,
    ) -> Result<ResponseEvent<'a>, ErrorCode> {
        let mut partial = self.partial_block.take().ok_or(ErrorCode::Protocol)?;
        partial.frames += 1;
        partial.bytes.extend_from_slice(payload);
        if partial.bytes.len() + partial.frames * FrameHeader::BYTES > MAX_BLOCK_BYTES {
            return Err(ErrorCode::EnhanceYourCalm);
        }
        if head.has(END_HEADERS) {
            return self.handle_header_block(&partial.head, &partial.bytes, list);
        }
        self.partial_block = Some(partial);
        Ok(ResponseEvent::Nothing)
    }

    /// Decompresses every block, even an unwanted one, since it changes the HPACK table.
    fn handle_header_block<'a>(
        &mut self,
        head: &FrameHeader,
        bytes: &[u8],
        list: &'a mut FieldList,
    ) -> Result<ResponseEvent<'a>, ErrorCode> {
        let max = self.settings.head_bytes as usize;
        let is_whole = self.decoder.decode_or_skip(bytes, list, max, MAX_BLOCK_BYTES)?;
        let Some(handle) = self.receiving_handle(head.stream) else {
            return Ok(ResponseEvent::Nothing);
        };
        if !is_whole {
            self.reset(handle, ErrorCode::Cancel, StreamError::HeadTooLarge);
            return Ok(ResponseEvent::Nothing);
        }
        self.woken |= handle.bit();
        let stream = &mut self.streams[handle.index()];
        let event = stream.receive_fields(handle, list.pairs(), head.has(END_STREAM));
        Ok(event.unwrap_or_else(|what| {
            self.reject(handle, what);
            ResponseEvent::Nothing
        }))
    }

    fn handle_settings(&mut self, payload: &[u8]) -> Result<(), ErrorCode> {
        let mut server = self.server.unwrap_or_default();
        for [a, b, value @ ..] in payload.as_chunks::<6>().0 {
            match (u16::from_be_bytes([*a, *b]), u32::from_be_bytes(*value)) {
                (HEADER_TABLE_SIZE, size) => self.encoder.limit(size as usize),
                (MAX_CONCURRENT_STREAMS, max) => server.max_streams = max,
                (INITIAL_WINDOW_SIZE, size @ ..=MAX_U31) => server.stream_window = size,
                (INITIAL_WINDOW_SIZE, _) => return Err(ErrorCode::FlowControl),
                (ENABLE_PUSH | ENABLE_CONNECT_PROTOCOL, 2..)
                | (MAX_FRAME_SIZE, ..0x4000 | 0x100_0000..) => return Err(ErrorCode::Protocol),
                (ENABLE_CONNECT_PROTOCOL, value) => server.extended_connect = value == 1,
                _ => {}
            }
        }
        self.server = Some(server);
        self.output.frame(SETTINGS, ACK, 0, &[]);
        for handle in self.handles() {
            if self.streams[handle.index()].is_open() && self.overflows(handle) {
                return Err(ErrorCode::FlowControl);
            }
            self.enqueue(handle);
        }
        Ok(())
    }

    fn handle_goaway(&mut self, last: u32, code: ErrorCode) {
        self.goaway = Some(code);
        for handle in self.handles() {
            if self.streams[handle.index()].id > last {
                self.fail(handle, StreamError::Unprocessed(code));
            }
        }
    }

    fn handle_window_update(&mut self, stream: u32, more: u32) -> Result<(), ErrorCode> {
        const INVALID: StreamError = StreamError::Malformed("a WINDOW_UPDATE frame is invalid");
        if stream == 0 {
            if more == 0 {
                return Err(ErrorCode::Protocol);
            }
            let window = Some(self.send_window + more).filter(|window| *window <= MAX_U31);
            self.send_window = window.ok_or(ErrorCode::FlowControl)?;
            self.max_send_window = self.max_send_window.max(self.send_window);
        } else if let Some(handle) = self.handle_of(stream) {
            self.streams[handle.index()].send_window_delta += i64::from(more);
            if more == 0 {
                self.reset(handle, ErrorCode::Protocol, INVALID);
            } else if self.overflows(handle) {
                self.reset(handle, ErrorCode::FlowControl, INVALID);
            }
            self.enqueue(handle);
        }
        Ok(())
    }

    /// Whether a stream's send window exceeds the protocol's maximum.
    fn overflows(&self, handle: RequestHandle) -> bool {
        self.stream_send_window(handle) > i64::from(MAX_U31)
    }

    /// The handle of a stream that has not been reset.
    fn handle_of(&self, id: u32) -> Option<RequestHandle> {
        let index = self.streams.iter().position(|stream| stream.id == id && !stream.is_reset)?;
        Some(RequestHandle(index as u8))
    }

    /// Like `handle_of`, but resets the stream if the server has already ended it.
    fn receiving_handle(&mut self, id: u32) -> Option<RequestHandle> {
        let handle = self.handle_of(id)?;
        if self.is_complete(handle) {
            self.reset(handle, ErrorCode::StreamClosed, StreamError::Closed);
            return None;
        }
        Some(handle)
    }
}

impl StreamState {
    /// Takes a head, or trailers if the final head has arrived.
    fn receive_fields<'a>(
        &mut self,
        handle: RequestHandle,
        fields: FieldIter<'a>,
        end_stream: bool,
    ) -> Result<ResponseEvent<'a>, &'static str> {
        if self.response == ResponseState::Body {
            if !end_stream {
                return Err("the trailers do not end the response");
            }
            fields.clone().try_for_each(|(name, value)| check_field(name, value))?;
            self.receive(0, true)?;
            return Ok(ResponseEvent::Trailers(handle, fields));
        }
        let head = ResponseHead::of(fields, self.kind)?;
        if head.status >= 200 {
            self.remaining_length = head.length;
            self.receive(0, end_stream)?;
        } else if end_stream {
            return Err("an interim response ends the stream");
        }
        Ok(ResponseEvent::Head(handle, head.status, head.fields))
    }

    /// Counts a part of the body, and its end.
    fn receive(&mut self, bytes: usize, end_stream: bool) -> Result<(), &'static str> {
        if let Some(missing) = &mut self.remaining_length {
            let left = missing.checked_sub(bytes as u64);
            *missing = left.filter(|left| *left == 0 || !end_stream).ok_or(WRONG_LENGTH)?;
        }
        self.response = if end_stream { ResponseState::Ended } else { ResponseState::Body };
        Ok(())
    }
}
