//! What a protocol other than HTTP/1 implements to carry requests to targets.

use std::task::{Context, Poll};

use evenkeel_net::{Buffer, Stream};

use crate::transport::FrameStream;
use crate::upstream::read_failure::ReadFailure;

/// One request and its response. It gets the request as a head and frames, and yields the response
/// as the same, so that attempts, retries, filters and logs do not depend on the protocol.
///
/// Dropping it cancels an incomplete request, and leaves its connection to the protocol's own pool.
pub(crate) trait TargetStream: FrameStream {
    /// The connection that carries it.
    fn connection(&self) -> &Stream;

    /// Moves the heads that have arrived to `buffer`, as HTTP/1 text for the strict parser.
    fn poll_heads(
        &self,
        cx: &mut Context<'_>,
        buffer: &mut Buffer,
    ) -> Poll<Result<(), ReadFailure>>;

    /// Whether the target has reported that it did not process the request, so that a retry is safe.
    fn is_unprocessed(&self) -> bool;

    /// Keeps further requests off its connection, if that is shared.
    fn retire_connection(&self) {}
}
