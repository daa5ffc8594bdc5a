//! Keeps a slow client from occupying a target, and gives FastCGI servers only whole requests.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use evenkeel_config::DEFAULT_BUFFER_BYTES;
use evenkeel_http1::Framing;
use evenkeel_net::rt::Instant;
use evenkeel_net::{Direction, budget};
use evenkeel_state::Pool;
use evenkeel_types::Reason;

use super::{ConnectionNext, Exchange};
use crate::body::framing::{BodyDecoder, FramingMode};
use crate::body::reader::TransferError;
use crate::body::spool::{Filled, SpooledBody};
use crate::filters::{FilterChain, ReadError, buffering, throttle};
use crate::message::event_stream::is_stream_type;
use crate::message::request::request_limits;
use crate::message::response::Response;
use crate::sources::delivery::ResponseBody;
use crate::sources::origin::NotedOrigin;
use crate::sources::pool::PoolSource;
use crate::upstream::peer_checks::receive_from_client;

impl Exchange<'_> {
    /// The most that may be held of the request's body; `None` if it is not buffered.
    #[inline]
    pub(super) fn request_buffer_limit(&self, pool: &Pool) -> Option<u64> {
        if !self.request.framing.has_body() {
            // The limit also holds for a body that has arrived with its head.
            let length = self.request.body.as_ref()?.len() as u64;
            let config = self.chain().and_then(buffering)?;
            return (config.request && length > config.max_bytes).then_some(config.max_bytes);
        }

        let config = self.chain().and_then(buffering);
        // A gRPC stream may not end before it has had responses.
        let is_wanted = config.is_some_and(|config| config.request) && self.request.grpc.is_none();
        // A script needs the length of a body, and would take a broken one for complete.
        let is_needed = pool.config.protocol.is_cgi()
            && match self.request.framing {
                Framing::Length(length) => config.is_none() && length <= DEFAULT_BUFFER_BYTES,
                framing => framing == Framing::Chunked,
            };
        (is_wanted || is_needed)
            .then(|| config.map_or(DEFAULT_BUFFER_BYTES, |config| config.max_bytes))
    }

    /// Receives the whole body, and then forwards the request with its length.
    pub(super) async fn forward_buffered(
        &mut self,
        pool: &Arc<Pool>,
        max_bytes: u64,
    ) -> ConnectionNext {
        let begun = Instant::now();
        self.stats.enter(evenkeel_outcomes::Phase::Client);
        let body = match self.receive_body(max_bytes).await {
            Ok(body) => body,
            Err(ReadError::Reject(reason)) => return self.reject(reason).await,
            Err(ReadError::Close(reason)) => return self.close_with(reason),
        };
        let elapsed = begun.elapsed();
        self.stats.uploading += elapsed;
        self.stats.client_upload += elapsed;

        let request = &mut self.request;
        request.framing = Framing::None;
        request.outgoing.remove_if(|name| {
            name.is("transfer-encoding") || name.is("trailer") || name.is("expect")
        });
        request.outgoing.set("content-length", body.moved().to_string());

        let whole = request.body.insert(self.shared.buffers.byte_vec());
        self.client.extras.set_spooled(body.into_request(whole, self.shared.buffers.buffer()));
        let next = self.forward(pool).await;
        self.client.extras.set_spooled(None);
        next
    }

    async fn receive_body(&mut self, max_bytes: u64) -> Result<SpooledBody, ReadError> {
        let max_bytes = max_bytes.min(self.request.filter_state.max_body_bytes.unwrap_or(u64::MAX));
        let known_length = match self.request.framing {
            Framing::Length(length) => length,
            _ => self.request.body.as_ref().map_or(0, |body| body.len() as u64),
        };
        if known_length > max_bytes {
            return Err(ReadError::Reject(Reason::BodyTooLarge));
        }
        if self.admitted.worker.is_short_of_memory() {
            return Err(ReadError::Reject(Reason::Overloaded));
        }

        let timeouts = self.timeouts();
        if std::mem::take(&mut self.request.expects_continue) {
            self.client
                .send_continue(&self.shared.buffers, timeouts.write())
                .await
                .map_err(ReadError::Close)?;
        }

        let limits = request_limits(&self.view.http.settings);
        let decoder = self.client.transport.decoder(self.request.framing, &limits, false);
        let body = self.spool(decoder, Direction::Upload, max_bytes);
        let mut limit = throttle(self.chain(), Direction::Upload, || self.client_addr());
        self.request.filter_state.is_body_charged = true;
        loop {
            let before = body.moved();
            let step = receive_from_client(self.client, timeouts, |client, cx| {
                body.poll_fill(cx, &mut client.source())
            });
            let filled = step.await.map_err(ReadError::of_wait)??;
            if let Some(throttle) = &mut limit {
                throttle.pay((body.moved() - before) as usize).await;
                self.stats.throttled = throttle.waited();
            }

            match filled {
                _ if body.moved() > max_bytes => {
                    return Err(ReadError::Reject(Reason::BodyTooLarge));
                }
                Filled::Part => budget::proceed().await,
                Filled::Full => return Err(ReadError::Reject(Reason::BufferFailed)),
                Filled::All => return Ok(body),
            }
        }
    }

    /// The most that may be held of this response's body; `None` if it is not buffered.
    #[inline]
    pub(super) fn response_buffer_limit(
        &self,
        chain: &FilterChain,
        response: &Response,
        pool: &PoolSource<'_>,
    ) -> Option<u64> {
        let config = buffering(chain).filter(|config| config.response)?;

        // A stream occupies its target anyway.
        let is_stream = response.upgrade
            || self.request.grpc.is_some()
            || !pool.is_request_sent()
            || response.head.get("content-type").is_some_and(is_stream_type);
        (response.framing.has_body() && !is_stream).then_some(config.max_bytes)
    }

    /// Sends a response while reading ahead of the client, and frees the target at its end.
    pub(super) async fn deliver_buffered(
        &mut self,
        response: &mut Response,
        pool: &mut PoolSource<'_>,
        max_bytes: u64,
    ) -> ConnectionNext {
        let body = self.spool(pool.decoder(response.framing), Direction::Download, max_bytes);
        pool.lease.set_awaits_head(false);
        self.stats.origin = Some(NotedOrigin::Target(Arc::clone(pool.lease.target())));
        if response.is_close_delimited() {
            response.mode = FramingMode::Reframe { chunked: false };
        }

        // The delivery borrows the originals.
        let buffers = &self.shared.buffers;
        let request = self.request.outgoing.clone();
        let received = Response {
            target_keep_alive: response.target_keep_alive,
            ..Response::local(response.status, buffers.head(), response.framing, false)
        };

        let admitted = self.admitted;
        let fill = |cx: &mut Context<'_>| {
            let filled = body.poll_fill(cx, &mut pool.target.transport.source(pool.recv_buffer));
            match ready!(filled) {
                Ok(Filled::Part | Filled::Full) => return Poll::Pending,
                Ok(Filled::All) => {
                    pool.target.is_repaired = body.is_repaired();
                    pool.finish(&request, &received, None, Instant::now());
                }
                Err(error) => {
                    let reason = pool.target.body_error_reason(error);
                    pool.lease.report_broken_body(&request, reason);
                    body.fail(reason);
                }
            }
            pool.release(&admitted.live);
            Poll::Ready(())
        };
        self.deliver_spooled(response, &body, fill).await
    }

    /// Sends a body that the cache is still receiving, while reading ahead of the client.
    pub(super) async fn deliver_buffered_stream(
        &mut self,
        response: &mut Response,
        source: &mut ResponseBody<'_>,
        max_bytes: u64,
    ) -> ConnectionNext {
        let body = self.spool(source.decoder(response.framing), Direction::Download, max_bytes);
        let fill = |cx: &mut Context<'_>| {
            match ready!(body.poll_fill(cx, &mut source.body())) {
                Ok(Filled::Part | Filled::Full) => return Poll::Pending,
                Ok(Filled::All) => {}
                Err(TransferError::Aborted(reason)) => body.fail(reason),
                Err(_) => body.fail(Reason::Internal),
            }
            Poll::Ready(())
        };
        self.deliver_spooled(response, &body, fill).await
    }

    /// `fill` adds at most one buffer to `body`, and is ready once the body has ended.
    async fn deliver_spooled(
        &mut self,
        response: &mut Response,
        body: &SpooledBody,
        mut fill: impl FnMut(&mut Context<'_>) -> Poll<()>,
    ) -> ConnectionNext {
        let source = &mut ResponseBody::Stream(body, self.shared.buffers.buffer());
        let mut delivery = pin!(self.deliver(response, source, Instant::now()));
        let mut is_filling = true;
        poll_fn(|cx| {
            loop {
                // One buffer at a time, so that nothing piles up before a client that keeps pace.
                let moved = body.moved();
                is_filling = is_filling && fill(cx).is_pending();

                let polled = delivery.as_mut().poll(cx);
                if polled.is_ready() || body.moved() == moved {
                    return polled;
                }
                ready!(budget::poll_proceed(cx));
            }
        })
        .await
    }

    fn spool(&self, decoder: BodyDecoder, direction: Direction, max_bytes: u64) -> SpooledBody {
        SpooledBody::new(
            decoder,
            direction,
            max_bytes,
            &self.admitted.worker,
            self.shared.state.get(),
        )
    }
}
