//! One connection, from the server's side.
//!
//! [`inbound`] handles the client's frames, and [`outbound`] sends responses. Each request has a
//! [`StreamHandle`] from its head until the caller [releases](Codec::release) it.

mod early_response;
mod inbound;
mod outbound;
#[cfg(test)]
mod tests;

use std::time::Duration;

use crate::flood_limits::FloodLimits;
use crate::flow_control::RecvWindow;
use crate::frame::{
    DEFAULT_WINDOW_SIZE, ENABLE_CONNECT_PROTOCOL, ErrorCode, GOAWAY, INITIAL_WINDOW_SIZE,
    MAX_CONCURRENT_STREAMS, MAX_HEADER_LIST_SIZE, MAX_U31, NO_RFC7540_PRIORITIES, PING, RST_STREAM,
    SETTINGS, WINDOW_UPDATE,
};
use crate::frame_order::FrameValidator;
use crate::handle_set::HandleSet;
use crate::hpack::{Decoder, Encoder};
use crate::output::OutputBuffer;
use crate::scheduler::SendScheduler;
use early_response::DeferredResets;
pub use inbound::Event;

/// Handles beyond the stream limit, for requests that are over for the client but have not been
/// released.
const SPARE_HANDLES: usize = 27;

/// The payload of the PING that follows the first GOAWAY.
const SHUTDOWN_PING_PAYLOAD: &[u8] = b"lastcall";

/// The settings that the server advertises.
#[derive(Debug, Clone, Copy)]
pub struct Settings {
    /// How many bytes of each request's body the client may send before any is read; at least
    /// [`DEFAULT_WINDOW_SIZE`].
    pub stream_window: u32,
    /// The maximum header list size, which counts 32 extra bytes per field. Exceeding four times
    /// this closes the connection.
    pub head_bytes: u32,
    /// Whether extended `CONNECT` (RFC 8441) is allowed.
    pub extended_connect: bool,
    /// The maximum number of concurrent requests. Flood limits scale with it.
    pub max_streams: u16,
}

impl Settings {
    /// The maximum number of [handles](StreamHandle) in use at once.
    pub fn max_handles(&self) -> usize {
        usize::from(self.max_streams) + SPARE_HANDLES
    }
}

/// Identifies a request in progress.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StreamHandle(u32);

impl StreamHandle {
    /// Its number, below [`Settings::max_handles`]. Low ones are used first.
    pub fn index(self) -> usize {
        self.0 as usize
    }
}

/// The state of one connection.
#[derive(Debug)]
pub struct Codec {
    local_settings: Settings,
    order: FrameValidator,
    flood_limits: FloodLimits,
    decoder: Decoder,
    encoder: Encoder,
    output: OutputBuffer,
    /// A head or trailers whose last frame is still to come.
    partial_block: Option<Box<inbound::PartialHeaderBlock>>,
    /// Indexed by handle. Entries whose handle is not in use are marked as reset.
    streams: Vec<StreamState>,
    handles_in_use: HandleSet,
    woken: HandleSet,
    deferred_resets: DeferredResets,
    /// Receive flow control: the connection window, and the stream window that the client has
    /// acknowledged.
    recv_window: RecvWindow,
    window: u32,
    stream_window: u32,
    /// The stream window of SETTINGS that the client has not acknowledged.
    pending_stream_window: Option<u32>,
    is_settings_acked: bool,
    /// Send flow control: the connection window, and the initial window of a stream.
    send_window: u32,
    initial_send_window: u32,
    scheduler: SendScheduler,
    shutdown: ShutdownState,
}

/// `Running` ──leave──▶ `GoAwaySent` ──the client has seen that──▶ `LastStream`; each of them ──error──▶ `Aborted`
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ShutdownState {
    Running,
    GoAwaySent,
    /// This is the last stream that is served.
    LastStream(u32),
    Aborted,
}

#[derive(Debug)]
struct StreamState {
    id: u32,
    arrived: Duration,
    /// The client has not ended its direction.
    is_receiving: bool,
    response: ResponseState,
    /// The response has a 2xx status.
    is_success: bool,
    /// By either side, or with the connection.
    is_reset: bool,
    /// What is missing of the body, if its length was declared.
    remaining_length: Option<u64>,
    recv_window: RecvWindow,
    /// Body bytes that were passed to the caller, but not consumed yet.
    unread: u32,
    /// What the client has added to the stream's send window, less what we have sent.
    send_window_delta: i64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ResponseState {
    Pending,
    Started,
    Ended,
}

impl StreamState {
    /// Whether it counts towards the limit of concurrent streams (RFC 9113 §5.1.2).
    fn is_open(&self) -> bool {
        !self.is_reset && (self.is_receiving || self.response != ResponseState::Ended)
    }
}

impl Codec {
    /// A connection whose [preface](crate::PREFACE) has been read. Our SETTINGS are its first
    /// output.
    pub fn new(local_settings: Settings) -> Self {
        let mut codec = Self {
            local_settings,
            order: FrameValidator::default(),
            flood_limits: FloodLimits::new(local_settings.max_streams),
            decoder: Decoder::default(),
            encoder: Encoder::default(),
            output: OutputBuffer::default(),
            partial_block: None,
            streams: Vec::new(),
            handles_in_use: HandleSet::default(),
            woken: HandleSet::default(),
            deferred_resets: DeferredResets::default(),
            recv_window: RecvWindow::default(),
            window: DEFAULT_WINDOW_SIZE,
            stream_window: DEFAULT_WINDOW_SIZE,
            pending_stream_window: Some(local_settings.stream_window),
            is_settings_acked: false,
            send_window: DEFAULT_WINDOW_SIZE,
            initial_send_window: DEFAULT_WINDOW_SIZE,
            scheduler: SendScheduler::default(),
            shutdown: ShutdownState::Running,
        };
        let entries = [
            (MAX_CONCURRENT_STREAMS, local_settings.max_streams.into()),
            (INITIAL_WINDOW_SIZE, local_settings.stream_window),
            (MAX_HEADER_LIST_SIZE, local_settings.head_bytes),
            (NO_RFC7540_PRIORITIES, 1),
            (ENABLE_CONNECT_PROTOCOL, 1),
        ];
        codec.send_settings(&entries[..4 + usize::from(local_settings.extended_connect)]);
        codec
    }

    /// The bytes to send.
    #[inline]
    pub fn output(&self) -> &[u8] {
        self.output.unsent()
    }

    /// Marks this many bytes of the [output](Self::output) as sent.
    #[inline]
    pub fn sent(&mut self, bytes: usize) {
        let was_full = self.is_output_full();
        self.output.advance(bytes);
        if was_full && !self.is_output_full() {
            self.woken.copy_from(&self.handles_in_use);
        }
    }

    /// The output buffer, while it is empty. The caller may swap in a pooled buffer, and take it
    /// back from an idle connection.
    pub fn output_buffer(&mut self) -> Option<&mut Vec<u8>> {
        self.output.memory()
    }

    /// Whether so much output waits that no frame may be handled, and no head sent.
    pub fn is_output_full(&self) -> bool {
        self.output.is_output_full()
    }

    /// The requests that may have become able to make progress since the last call, by
    /// [`StreamHandle::index`].
    pub fn take_woken(&mut self) -> impl Iterator<Item = usize> {
        std::iter::from_fn(|| self.woken.pop_first())
    }

    /// Whether all handles are in use, so that another request would get `REFUSED_STREAM`.
    #[inline]
    pub fn is_out_of_handles(&self) -> bool {
        self.handles_in_use.first_absent() == self.local_settings.max_handles()
    }

    /// Whether the client has acknowledged our first SETTINGS.
    pub fn is_settings_acked(&self) -> bool {
        self.is_settings_acked
    }

    /// Whether the client has used three quarters of some limit on floods, and should continue on a
    /// new connection.
    #[inline]
    pub fn is_near_flood_limit(&self) -> bool {
        self.flood_limits.is_near_flood_limit()
    }

    /// Announces a new window for all streams, in bytes. Returns `false`, and does nothing, until
    /// the client has acknowledged the previous one.
    pub fn resize_streams(&mut self, window: u32) -> bool {
        let is_free = self.pending_stream_window.is_none();
        if is_free {
            self.pending_stream_window = Some(window);
            self.send_settings(&[(INITIAL_WINDOW_SIZE, window)]);
        }
        is_free
    }

    /// The bytes of all request bodies that have arrived, and have not been consumed.
    #[inline]
    pub fn unread_bytes(&self) -> u32 {
        self.recv_window.unread()
    }

    /// Grows the connection's receive window to `window` bytes. It never shrinks.
    pub fn grow_window(&mut self, window: u32) {
        if window > self.window {
            self.output.frame(WINDOW_UPDATE, 0, 0, &(window - self.window).to_be_bytes());
            self.window = window;
        }
    }

    /// Starts a graceful shutdown. Requests that the client sends before it sees the GOAWAY are
    /// still served (RFC 9113 §6.8).
    pub fn begin_shutdown(&mut self) {
        if self.shutdown == ShutdownState::Running {
            self.shutdown = ShutdownState::GoAwaySent;
            self.go_away(MAX_U31, ErrorCode::None);
            self.output.frame(PING, 0, 0, SHUTDOWN_PING_PAYLOAD);
        }
    }

    /// Whether a graceful shutdown is complete: no request is in progress or can arrive, and all
    /// output has been sent.
    pub fn is_shutdown_complete(&self) -> bool {
        matches!(self.shutdown, ShutdownState::LastStream(_))
            && self.handles_in_use.is_empty()
            && self.deferred_resets.is_empty()
            && self.output().is_empty()
    }

    /// Ends the connection and all its requests at once. With a code, it also sends a GOAWAY.
    pub fn abort(&mut self, code: Option<ErrorCode>) {
        let last = match std::mem::replace(&mut self.shutdown, ShutdownState::Aborted) {
            ShutdownState::Aborted => return,
            ShutdownState::LastStream(last) => last,
            ShutdownState::Running | ShutdownState::GoAwaySent => self.order.latest_stream(),
        };
        if let Some(code) = code {
            self.go_away(last, code);
        }
        self.streams.iter_mut().for_each(|stream| stream.is_reset = true);
        self.woken.copy_from(&self.handles_in_use);
    }

    /// The id of a request's stream.
    pub fn stream_id(&self, handle: StreamHandle) -> u32 {
        self.streams[handle.index()].id
    }

    /// Whether a request's stream was reset, by either side or with the connection.
    pub fn is_reset(&self, handle: StreamHandle) -> bool {
        self.streams[handle.index()].is_reset
    }

    /// Whether the client has not sent the end of a request.
    pub fn is_receiving(&self, handle: StreamHandle) -> bool {
        self.streams[handle.index()].is_receiving
    }

    /// How much of a request body has yet to arrive, if its length was declared.
    pub fn missing_body_bytes(&self, handle: StreamHandle) -> Option<u64> {
        self.streams[handle.index()].remaining_length
    }

    /// Marks this many bytes of a request body as consumed, so that the client may send that much
    /// more.
    pub fn consume_body(&mut self, handle: StreamHandle, bytes: usize) {
        let window = self
            .pending_stream_window
            .map_or(self.stream_window, |new| new.min(self.stream_window));
        let stream = &mut self.streams[handle.index()];
        let bytes = stream.unread.min(u32::try_from(bytes).unwrap_or(u32::MAX));
        stream.unread -= bytes;
        if stream.is_receiving
            && !stream.is_reset
            && let Some(more) = stream.recv_window.release(bytes, window)
        {
            self.output.frame(WINDOW_UPDATE, 0, stream.id, &more.to_be_bytes());
        }

        if stream.is_receiving && bytes > 0 {
            return self.release_connection_window(bytes);
        }

        // The credit for the end of a body shares a write with the end of its response.
        let increment = self.recv_window.release_lazily(bytes, self.window);
        self.send_connection_credit(increment);
    }

    /// Resets a request's stream, unless that is closed.
    pub fn reset(&mut self, handle: StreamHandle, code: ErrorCode) {
        let stream = &mut self.streams[handle.index()];
        if stream.is_open() {
            stream.is_reset = true;
            self.output.frame(RST_STREAM, 0, stream.id, &(code as u32).to_be_bytes());
        }
    }

    /// Ends a request, and frees its handle. If the response is incomplete, the stream is reset
    /// with this code.
    pub fn release(&mut self, handle: StreamHandle, code: ErrorCode) {
        let stream = &self.streams[handle.index()];
        if stream.response != ResponseState::Ended {
            self.reset(handle, code);
        } else if stream.is_open() {
            self.end_upload(handle);
        }
        let stream = &mut self.streams[handle.index()];
        stream.is_reset = true;
        self.scheduler.close(handle.index());
        let unread = std::mem::take(&mut stream.unread);
        self.release_connection_window(unread);
        self.handles_in_use.remove(handle.index());
    }

    /// Returns credit for the connection.
    #[inline]
    fn release_connection_window(&mut self, bytes: u32) {
        let increment = self.recv_window.release(bytes, self.window);
        self.send_connection_credit(increment);
    }

    #[inline]
    fn send_connection_credit(&mut self, increment: Option<u32>) {
        if let Some(more) = increment
            && self.shutdown != ShutdownState::Aborted
        {
            self.output.frame(WINDOW_UPDATE, 0, 0, &more.to_be_bytes());
        }
    }

    fn send_settings(&mut self, entries: &[(u16, u32)]) {
        let bytes =
            |(key, value): &(u16, u32)| key.to_be_bytes().into_iter().chain(value.to_be_bytes());
        self.output.frame(SETTINGS, 0, 0, &entries.iter().flat_map(bytes).collect::<Vec<u8>>());
    }

    fn go_away(&mut self, last: u32, code: ErrorCode) {
        self.output.frame(GOAWAY, 0, 0, [last, code as u32].map(u32::to_be_bytes).as_flattened());
    }
}
