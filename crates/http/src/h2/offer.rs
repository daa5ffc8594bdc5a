//! The settings of HTTP/2 connections, and the limits of the codec.

use evenkeel_state::ListenerView;
use h2::server::Builder;

use super::children::MOST_STREAMS;
use super::window;

/// How much of an answer the codec buffers.
const SEND_BYTES: usize = 64 * 1024;
/// The codec's allowance for the overhead of small DATA frames that have not been read yet. It counts up to 255 bytes for
/// each, so that this is enough for whatever is read from a connection in a row. Requests then take them over, even if
/// their targets do not read; see [`Asked::gather`](super::asked::Asked::gather).
const DATA_OVERHEAD: usize = 5 << 20;
/// How many streams we may have to reset because of the client's errors, over the life of a connection.
const MOST_BROKEN: usize = 256;
/// How many streams may have been cancelled before we accept them, at once.
const MOST_UNSEEN: usize = 100;

/// A codec for clients of this listener.
pub(super) fn builder(view: &ListenerView) -> Builder {
    let http = &view.http.settings;
    let fields = u32::from(http.max_headers);
    let mut builder = Builder::new();
    builder
        .initial_window_size(window::BODY)
        .max_concurrent_streams(MOST_STREAMS)
        // RFC 9113 §6.5.2 counts 32 bytes of overhead per header. Twice the limit, since what the codec refuses gets neither a
        // reason nor a line in the log.
        .max_header_list_size(2 * http.max_head_bytes + 32 * fields)
        .max_send_buffer_size(SEND_BYTES)
        .max_pending_accept_reset_streams(MOST_UNSEEN)
        .max_local_error_reset_streams(Some(MOST_BROKEN))
        .data_frame_budget(DATA_OVERHEAD);
    if takes_sockets(view) {
        builder.enable_connect_protocol();
    }
    builder
}

/// Whether a WebSocket can be served: that takes a pool.
fn takes_sockets(view: &ListenerView) -> bool {
    view.routes.iter().chain(&view.default).any(|plan| plan.action.pools().next().is_some())
}
