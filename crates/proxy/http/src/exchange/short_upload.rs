//! Gives a short chunked upload a length. WSGI and CGI applications read as many bytes as
//! `Content-Length` says, and so take a chunked body for an empty one.

use std::future::poll_fn;
use std::time::Duration;

use evenkeel_http1::Framing;
use evenkeel_net::rt;

use super::Exchange;
use crate::body::framing::BodyDecoder;
use crate::message::request::request_limits;

/// How long the head waits for the end of its body, which many clients send in packets of their own.
/// A stream is delayed by this much, once.
const MAX_WAIT: Duration = Duration::from_millis(10);

impl Exchange<'_> {
    /// Whether an HTTP/1 client may be sending a short body in chunks.
    #[inline]
    pub(super) fn may_have_short_upload(&self) -> bool {
        let request = &self.request;
        request.framing == Framing::Chunked
            && !self.client.is_stream()
            && !request.expects_continue
            && !request.upgrade
            && request.grpc.is_none()
            && request.outgoing.get("trailer").is_none()
    }

    /// Takes the body into the request if it ends at once, and within the client's buffer. Any other
    /// stays untouched, so that its errors are found as it is forwarded.
    pub(super) async fn take_short_upload(&mut self) {
        let Some(Some((payload, taken))) = rt::timeout(MAX_WAIT, self.receive_chunks()).await
        else {
            return;
        };
        let request = &mut self.request;
        if request.filter_state.max_body_bytes.is_some_and(|max| payload.len() as u64 > max) {
            return;
        }

        self.client.buffer.consume(taken);
        request.framing = Framing::None;
        request.outgoing.remove("transfer-encoding");
        request.outgoing.add_number("Content-Length", payload.len() as u64);
        request.body.insert(self.shared.buffers.byte_vec()).extend_from_slice(&payload);
    }

    /// The payload of a body without trailers, and how many bytes of the buffer that body takes.
    async fn receive_chunks(&mut self) -> Option<(Vec<u8>, usize)> {
        let limits = request_limits(&self.view.http.settings);
        let mut decoder = BodyDecoder::of(Framing::Chunked, &limits, false);
        let mut payload = Vec::new();
        let mut taken = 0;

        while !decoder.is_done() {
            let buffer = &mut self.client.buffer;
            if taken == buffer.len() {
                let stream = self.client.transport.http1()?;
                if buffer.is_full() {
                    return None;
                }

                // The client may hold back its chunks until the head is acknowledged.
                stream.quick_ack();
                let read = poll_fn(|cx| stream.poll_read(cx, buffer)).await;
                read.ok().filter(|length| *length > 0)?;
            }

            let rest = &buffer.filled()[taken..];
            let segment = decoder.next_segment(rest, false).ok()?;
            if segment.trailers.is_some() {
                return None;
            }
            payload.extend_from_slice(&rest[segment.skipped..][..segment.ready]);
            taken += segment.skipped + segment.ready;
        }
        Some((payload, taken))
    }
}
