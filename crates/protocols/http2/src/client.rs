//! One connection, from the client's side.
//!
//! [`inbound`] handles the server's frames, and [`outbound`] sends requests. Each request has a
//! [`RequestHandle`] from its head until the caller [releases](ClientCodec::release) it.
//!
//! Streams carry the requests of different users, so they are isolated from each other. A malformed
//! response is a stream error (RFC 9113 §8.1.1), frames of cancelled streams are ignored however
//! late they arrive, and an unread response uses none of the connection's window.

mod inbound;
mod outbound;
mod response;
#[cfg(test)]
mod tests;

use std::collections::VecDeque;

use crate::flow_control::RecvWindow;
use crate::frame::{
    DEFAULT_WINDOW_SIZE, ENABLE_PUSH, ErrorCode, GOAWAY, INITIAL_WINDOW_SIZE, MAX_HEADER_LIST_SIZE,
    MAX_U31, PING, PREFACE, RST_STREAM, SETTINGS, WINDOW_UPDATE,
};
use crate::hpack::{Decoder, Encoder};
use crate::output::OutputBuffer;
pub use inbound::ResponseEvent;
pub use outbound::RequestLine;

/// The maximum number of concurrent requests; the server may set a lower limit.
const MAX_REQUESTS: u32 = 100;
const PING_PAYLOAD: &[u8] = b"evenkeel";

/// The settings that the client advertises.
#[derive(Debug, Clone, Copy)]
pub struct ClientSettings {
    /// How many bytes of each response's body the server may send before any is read.
    pub stream_window: u32,
    /// The maximum header list size, which counts 32 extra bytes per field.
    pub head_bytes: u32,
}

/// The server's flow-control windows, in bytes.
#[derive(Debug, Clone, Copy)]
pub struct SendWindows {
    /// The size of the connection's window.
    pub connection: u32,
    /// What is left of it.
    pub available: u32,
    /// The size of each stream's window.
    pub stream: u32,
}

/// Identifies a request in progress.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RequestHandle(u8);

impl RequestHandle {
    /// Its number, below 100. Low ones are used first.
    pub fn index(self) -> usize {
        usize::from(self.0)
    }

    fn bit(self) -> u128 {
        1 << self.0
    }
}

/// Why a request got no complete response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StreamError {
    /// The response violates the protocol. The text says how.
    Malformed(&'static str),
    /// The head or the trailers exceed [`ClientSettings::head_bytes`], or have over 1,024 fields.
    HeadTooLarge,
    /// The server has reset the stream.
    Reset(ErrorCode),
    /// The request was not sent, or a GOAWAY with this code excludes it (§8.7).
    Unprocessed(ErrorCode),
    /// The server has closed the connection in an orderly way.
    Closed,
    /// The connection has failed.
    Broken,
}

/// The state of one connection.
#[derive(Debug)]
pub struct ClientCodec {
    settings: ClientSettings,
    /// `None` until the server's first SETTINGS arrive.
    server: Option<ServerSettings>,
    decoder: Decoder,
    encoder: Encoder,
    output: OutputBuffer,
    /// How much output the server's frames have caused since all output was last sent.
    reply_bytes: usize,
    /// A head or trailers whose last frame is still to come.
    partial_block: Option<inbound::PartialBlock>,
    /// Indexed by handle. Entries whose handle is not in use are marked as reset.
    streams: Vec<StreamState>,
    /// A bit for each handle.
    handles_in_use: u128,
    woken: u128,
    next_id: u32,
    recv_window: RecvWindow,
    send_window: u32,
    /// The largest that it has been, which is about the size that the server keeps it at.
    max_send_window: u32,
    /// The streams with unsent data that their own window allows, in the order of their turns.
    queue: VecDeque<RequestHandle>,
    /// The code of the server's latest GOAWAY.
    goaway: Option<ErrorCode>,
    is_closed: bool,
    ping: PingState,
    resets_sent: u64,
}

#[derive(Debug, Clone, Copy)]
struct ServerSettings {
    max_streams: u32,
    stream_window: u32,
    extended_connect: bool,
}

impl Default for ServerSettings {
    fn default() -> Self {
        Self { max_streams: u32::MAX, stream_window: DEFAULT_WINDOW_SIZE, extended_connect: false }
    }
}

/// What has happened since our last PING.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PingState {
    /// There was none, or HEADERS or DATA have followed its acknowledgement.
    Clear,
    /// It has not been acknowledged.
    Pending,
    /// It has been acknowledged, and neither HEADERS nor DATA have followed.
    Acknowledged,
}

#[derive(Debug)]
struct StreamState {
    id: u32,
    kind: response::RequestKind,
    response: ResponseState,
    /// We have not ended our direction.
    is_sending: bool,
    /// By either side, or with the connection.
    is_reset: bool,
    error: Option<StreamError>,
    /// What is missing of the response's body, if its length was declared.
    remaining_length: Option<u64>,
    recv_window: RecvWindow,
    /// The size of that window.
    window: u32,
    /// What the server has added to the stream's send window, less what we have sent.
    send_window_delta: i64,
    /// The part of the request's body that waits for flow control or for room in the output.
    unsent: VecDeque<u8>,
    is_queued: bool,
}

/// Which part of the response comes next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ResponseState {
    Head,
    Body,
    Ended,
}

impl StreamState {
    /// Whether it counts towards the limit of concurrent streams (§5.1.2).
    fn is_open(&self) -> bool {
        !self.is_reset && (self.is_sending || self.response != ResponseState::Ended)
    }
}

impl ClientCodec {
    /// A new connection. The preface and our SETTINGS are its first output.
    pub fn new(settings: ClientSettings) -> Self {
        let mut output = OutputBuffer::default();
        if let Some(bytes) = output.memory() {
            bytes.extend_from_slice(PREFACE);
        }
        let mut payload = Vec::new();
        for (key, value) in [
            (ENABLE_PUSH, 0),
            (INITIAL_WINDOW_SIZE, settings.stream_window),
            (MAX_HEADER_LIST_SIZE, settings.head_bytes),
        ] {
            payload.extend(key.to_be_bytes());
            payload.extend(value.to_be_bytes());
        }
        output.frame(SETTINGS, 0, 0, &payload);
        let increment = inbound::CONNECTION_WINDOW - DEFAULT_WINDOW_SIZE;
        output.frame(WINDOW_UPDATE, 0, 0, &increment.to_be_bytes());
        Self {
            settings,
            server: None,
            decoder: Decoder::default(),
            encoder: Encoder::default(),
            output,
            reply_bytes: 0,
            partial_block: None,
            streams: Vec::new(),
            handles_in_use: 0,
            woken: 0,
            next_id: 1,
            recv_window: RecvWindow::default(),
            send_window: DEFAULT_WINDOW_SIZE,
            max_send_window: DEFAULT_WINDOW_SIZE,
            queue: VecDeque::new(),
            goaway: None,
            is_closed: false,
            ping: PingState::Clear,
            resets_sent: 0,
        }
    }

    /// The bytes to send.
    pub fn output(&self) -> &[u8] {
        self.output.unsent()
    }

    /// Marks this many bytes of the [output](Self::output) as sent. That may make room for more.
    pub fn sent(&mut self, bytes: usize) {
        self.output.advance(bytes);
        if self.output().is_empty() {
            self.reply_bytes = 0;
            self.send_queued();
        }
    }

    /// The requests that may have become able to make progress since the last call, as one bit per
    /// [`RequestHandle::index`].
    pub fn take_woken(&mut self) -> u128 {
        std::mem::take(&mut self.woken)
    }

    /// Whether the server's first SETTINGS have arrived.
    pub fn has_settings(&self) -> bool {
        self.server.is_some()
    }

    /// How many requests may be in progress at once; 0 until the server's settings arrive.
    pub fn max_streams(&self) -> u32 {
        self.server.map_or(0, |server| server.max_streams.min(MAX_REQUESTS))
    }

    /// The server's windows for request bodies.
    pub fn send_windows(&self) -> SendWindows {
        SendWindows {
            connection: self.max_send_window,
            available: self.send_window,
            stream: self.server.unwrap_or_default().stream_window,
        }
    }

    /// Whether the server allows extended `CONNECT` (RFC 8441).
    pub fn allows_extended_connect(&self) -> bool {
        self.server.is_some_and(|server| server.extended_connect)
    }

    /// Whether it will never take another request.
    pub fn is_closing(&self) -> bool {
        self.is_closed || self.goaway.is_some() || self.next_id > MAX_U31
    }

    /// Whether any stream is open from the server's point of view.
    pub fn has_open_streams(&self) -> bool {
        self.streams.iter().any(StreamState::is_open)
    }

    /// How many streams we have reset.
    pub fn resets_sent(&self) -> u64 {
        self.resets_sent
    }

    /// Sends a PING.
    pub fn ping(&mut self) {
        self.ping = PingState::Pending;
        self.output.frame(PING, 0, 0, PING_PAYLOAD);
    }

    /// What has happened since the last [PING](Self::ping).
    pub fn ping_state(&self) -> PingState {
        self.ping
    }

    /// Why a response will not be completed. Everything before the error has been reported.
    pub fn error(&self, handle: RequestHandle) -> Option<StreamError> {
        self.streams[handle.index()].error
    }

    /// Whether all of a response has arrived.
    pub fn is_complete(&self, handle: RequestHandle) -> bool {
        self.streams[handle.index()].response == ResponseState::Ended
    }

    /// Whether a response has declared its length, and that much data has arrived.
    pub fn has_declared_length(&self, handle: RequestHandle) -> bool {
        self.streams[handle.index()].remaining_length == Some(0)
    }

    /// How many bytes of a response's declared length have not arrived.
    pub fn remaining_length(&self, handle: RequestHandle) -> Option<u64> {
        self.streams[handle.index()].remaining_length
    }

    /// Whether a request's stream was reset, by either side or with the connection.
    pub fn is_reset(&self, handle: RequestHandle) -> bool {
        self.streams[handle.index()].is_reset
    }

    /// Marks this many bytes of a response body as consumed, so that the server may send that much
    /// more.
    pub fn consume_body(&mut self, handle: RequestHandle, bytes: usize) {
        let stream = &mut self.streams[handle.index()];
        let bytes = u32::try_from(bytes).unwrap_or(u32::MAX);
        if stream.response != ResponseState::Ended
            && !stream.is_reset
            && let Some(more) = stream.recv_window.release(bytes, stream.window)
        {
            self.output.frame(WINDOW_UPDATE, 0, stream.id, &more.to_be_bytes());
        }
    }

    /// The size of a response's window.
    #[inline]
    pub fn stream_window(&self, handle: RequestHandle) -> u32 {
        self.streams[handle.index()].window
    }

    /// Adds `more` bytes to the window of one response.
    #[inline]
    pub fn grow_stream_window(&mut self, handle: RequestHandle, more: u32) {
        let stream = &mut self.streams[handle.index()];
        stream.window += more;
        if more > 0 && stream.response != ResponseState::Ended && !stream.is_reset {
            self.output.frame(WINDOW_UPDATE, 0, stream.id, &more.to_be_bytes());
        }
    }

    /// Fails a request whose response is unacceptable, and resets its stream. `what` says why.
    pub fn reject(&mut self, handle: RequestHandle, what: &'static str) {
        self.reset(handle, ErrorCode::Protocol, StreamError::Malformed(what));
    }

    /// Ends a request, and frees its handle. If either direction is incomplete, the stream is
    /// cancelled.
    pub fn release(&mut self, handle: RequestHandle) {
        self.reset(handle, ErrorCode::Cancel, StreamError::Closed);
        self.handles_in_use &= !handle.bit();
        self.woken &= !handle.bit();
    }

    /// The server has closed the connection. The output is dropped, since the caller may retry the
    /// requests in it.
    pub fn handle_eof(&mut self) {
        self.output = OutputBuffer::default();
        let is_orderly = self.goaway.is_none_or(|code| code == ErrorCode::None);
        self.fail_all(if is_orderly { StreamError::Closed } else { StreamError::Broken });
    }

    /// Ends the connection and all its requests at once. With a code, it also sends a GOAWAY.
    pub fn close(&mut self, code: Option<ErrorCode>) {
        if let Some(code) = code.filter(|_| !self.is_closed) {
            self.output.frame(GOAWAY, 0, 0, [0, code as u32].map(u32::to_be_bytes).as_flattened());
        }
        self.fail_all(StreamError::Broken);
    }

    fn fail_all(&mut self, error: StreamError) {
        self.is_closed = true;
        self.handles().for_each(|handle| self.fail(handle, error));
    }

    /// All handles that have ever been used.
    fn handles(&self) -> impl Iterator<Item = RequestHandle> + use<> {
        (0..self.streams.len() as u8).map(RequestHandle)
    }

    /// Like `fail`, and tells the server if the stream is open.
    fn reset(&mut self, handle: RequestHandle, code: ErrorCode, error: StreamError) {
        let stream = &self.streams[handle.index()];
        if stream.is_open() {
            self.output.frame(RST_STREAM, 0, stream.id, &(code as u32).to_be_bytes());
            self.resets_sent += 1;
        }
        self.fail(handle, error);
    }

    /// Closes a stream. A complete response stays valid (§8.1).
    fn fail(&mut self, handle: RequestHandle, error: StreamError) {
        let stream = &mut self.streams[handle.index()];
        if std::mem::replace(&mut stream.is_reset, true) {
            return;
        }
        stream.error = (stream.response != ResponseState::Ended).then_some(error);
        stream.unsent = VecDeque::new();
        if std::mem::take(&mut stream.is_queued) {
            self.queue.retain(|queued| *queued != handle);
        }
        self.woken |= handle.bit();
    }
}
