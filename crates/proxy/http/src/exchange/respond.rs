//! The second half of an exchange: every response, whatever its source, goes through
//! [`Exchange::deliver`].

use std::future::poll_fn;
use std::task::{Context, Poll};

use evenkeel_http1::{Framing, Method, Version};
use evenkeel_net::rt::Instant;
use evenkeel_net::{Direction, Stream};
use evenkeel_state::{AttemptClient, ListenerView};
use evenkeel_types::Reason;

use super::{ConnectionNext, Exchange};
use crate::body::endpoints::Message;
use crate::body::transfer::Transfer;
use crate::filters::{Phase, ResponseWatch, challenge_page, error_page, login_page, throttle};
use crate::message::grpc::{error_trailers, is_server_error, status_from_trailers};
use crate::message::request::Request;
use crate::message::response::{Response, UNSENT_HEADER};
use crate::message::target::{BYPASS_DETAIL, REWRITE_DETAIL};
use crate::sources::delivery::{Delivery, DeliveryError, ResponseBody};
use crate::sources::local::{self, ErrorFormat, LocalResponse, ResponseOptions};
use crate::transport::Transport;
use crate::upstream::bad_response::record_body_error;
use crate::upstream::peer_checks::PeerChecks;
use crate::upstream::wait_clock::WaitClock;

impl Exchange<'_> {
    /// Runs the response filters, sends the response, and decides whether the client's connection
    /// can be reused. `begun` is when the head became available.
    pub(super) async fn deliver(
        &mut self,
        response: &mut Response,
        source: &mut ResponseBody<'_>,
        begun: Instant,
    ) -> ConnectionNext {
        if let Some(chain) = self.chain()
            && let ResponseBody::Pool(pool) = source
        {
            let route = || self.request.route_match.route(self.view);
            if (self.stats.origin.is_none() || route().is_some_and(|own| own.policies.internal))
                && let Some(other) =
                    chain.replacement(&response.head, &mut self.request.filter_state)
            {
                return Box::pin(self.replace(response, pool, other)).await;
            }
            if let Some(max_bytes) = self.response_buffer_limit(chain, response, pool) {
                return Box::pin(self.deliver_buffered(response, pool, max_bytes)).await;
            }
        }

        let has_scripts = self.chain().is_some_and(|chain| chain.has(Phase::ResponseScripts));
        if (has_scripts || self.request.filter_state.is_handed_over)
            && let Some(next) = Box::pin(self.run_response_scripts(response, source)).await
        {
            return next;
        }

        self.stats.status = response.status;
        self.edit_response(&mut response.head, source);
        match source {
            ResponseBody::Pool(pool) if response.upgrade => {
                self.record_outcome(Reason::Finished);
                // Boxed, so that it does not enlarge the future of every request.
                return Box::pin(self.relay_upgraded(response, pool)).await;
            }
            // The short texts of the proxy are sent as they are.
            ResponseBody::Whole(..) => {}
            _ => self.filter_response_body(response),
        }
        let mut limit = None;
        if let Some(chain) = self.chain() {
            // A custom filter may have changed it. The target is still judged by its own.
            self.stats.status = response.head.status();
            limit = throttle(Some(chain), Direction::Download, || self.client_addr());
        }
        self.before_sending(response, source);

        let message = Message { head: &response.head, body: source.whole_body() };
        let decoder = source.decoder(response.framing);
        let mut download = Transfer::new(message, decoder, response.mode, &self.shared.buffers);
        download.throttle = limit;
        self.stats.body_offset = self.client.sent_after(message.head);
        self.client.skip_sent_byte(&mut download, message.head);
        if !response.body_filters.is_empty() && response.framing != Framing::None {
            download.set_filters(std::mem::take(&mut response.body_filters), message);
        }
        // Only a reset can signal that a response which ends with the connection was truncated.
        self.client.transport.reset_on_drop(response.is_close_delimited());
        self.client.response_started = true;
        let admitted = self.admitted;
        let mut delivery = Delivery {
            timeouts: self.timeouts(),
            client: self.client,
            source,
            request: self.request.message(),
            response: message,
            download: &mut download,
            clock: WaitClock::new(begun, None),
            checks: PeerChecks::new(self.shared.first_check(begun)),
            has_length: matches!(response.framing, Framing::Length(_)),
            is_grpc: self.request.grpc.is_some(),
        };
        let mut watch = ResponseWatch::new(admitted, begun);
        let delivered = poll_fn(|cx| {
            let polled = delivery.poll(cx);
            if polled.is_ready() {
                return polled;
            }
            let client = &delivery.client.transport;
            admitted.count_bytes(client.received(), client.sent());
            self.stats.note_long_response();
            poll_access(cx, &mut watch, &delivery, self.request, self.view)
        });
        let delivered = delivered.await;
        self.ended = Instant::now();
        if let Some(time) = delivery.clock.client_time(self.ended) {
            self.stats.client_download = time;
        }
        self.note_throttling(source, &download);
        match delivered {
            Ok(()) => self.finish(response, source, &download),
            Err(error) => Box::pin(self.abort(error, response, source, &mut download)).await,
        }
    }

    #[inline]
    fn note_throttling(&mut self, source: &ResponseBody<'_>, download: &Transfer) {
        if download.throttle.is_some() {
            let of_upload = source.upload().map(Transfer::throttled).unwrap_or_default();
            self.stats.throttled += download.throttled() + of_upload;
        }
    }

    /// Acts on the final head of a response.
    #[inline]
    fn before_sending(&mut self, response: &Response, source: &ResponseBody<'_>) {
        if (301..=308).contains(&self.stats.status) {
            self.note_redirect(&response.head);
        }
        self.note_occupied_target(source, response.framing);
        if self.request.is_last {
            self.announce_close(response, source);
        }
    }

    /// Lets the last response share a packet with the FIN. The kernel holds its bytes back until then,
    /// so all of it must be here already.
    fn announce_close(&self, response: &Response, source: &ResponseBody<'_>) {
        let (ResponseBody::Pool(pool), Framing::Length(length)) = (source, response.framing) else {
            return;
        };
        let is_complete =
            pool.target.transport.http1().is_some() && pool.recv_buffer.len() as u64 >= length;

        if is_complete
            && response.close
            && response.body_filters.is_empty()
            && !self.chain().is_some_and(|chain| chain.has(Phase::Bandwidth))
            && let Some(socket) = self.client.transport.http1().and_then(Stream::socket)
        {
            socket.announce_drop();
        }
    }

    #[inline]
    fn finish(
        &mut self,
        response: &Response,
        source: &mut ResponseBody<'_>,
        download: &Transfer,
    ) -> ConnectionNext {
        self.client.transport.reset_on_drop(false);
        let ResponseBody::Pool(pool) = source else {
            return if response.close { ConnectionNext::Linger } else { ConnectionNext::KeepAlive };
        };
        let grpc_trailers = download.trailers().filter(|_| self.request.grpc.is_some());
        let client = || AttemptClient {
            address: self.client_addr().ip(),
            affinity_key: self.request.affinity_key.as_ref(),
        };
        pool.target.is_repaired = download.is_repaired();
        pool.finish_for(client, &self.request.outgoing, response, grpc_trailers, self.ended);
        if self.request.grpc.is_some() {
            let status = grpc_trailers.and_then(status_from_trailers).or(response.grpc_status);
            self.stats.has_grpc_failed = status.is_some_and(is_server_error);
        }
        if !response.close && pool.is_request_sent() {
            ConnectionNext::KeepAlive
        } else if self.request.is_last && self.client.has_no_unread_data() {
            ConnectionNext::Close
        } else {
            ConnectionNext::Linger
        }
    }

    /// Ends a response that has failed, so that the client does not take it for a complete one.
    async fn abort(
        &mut self,
        error: DeliveryError,
        response: &Response,
        source: &ResponseBody<'_>,
        download: &mut Transfer,
    ) -> ConnectionNext {
        let (DeliveryError::Client(reason)
        | DeliveryError::Filter(reason)
        | DeliveryError::Source(reason)) = error;
        let was_error =
            self.stats.reason.replace(reason).is_some_and(|it| it != Reason::RouteResponse);
        if let (DeliveryError::Source(_), ResponseBody::Pool(pool)) = (error, source) {
            self.stats.detail = record_body_error(pool.lease, pool.target, reason);
        }
        if download.moved() == 0 && !was_error && !matches!(error, DeliveryError::Client(_)) {
            // The body has failed from the start and nothing has been sent, so we can still send an
            // error response.
            self.client.transport.reset_on_drop(false);
            return self.reject(reason).await;
        }
        if self.request.grpc.is_some()
            && let Some(trailers) = error_trailers(reason)
            && download.end_with(trailers, self.client.transport.sink())
        {
            let message = Message { head: &response.head, body: source.whole_body() };
            let timeout = self.timeouts().write();
            let _ = self.client.send(download, message, timeout).await;
        }
        if let (DeliveryError::Source(_), Some(stream)) = (error, self.client.transport.http1()) {
            stream.flush_before_reset().await;
        }
        // With a known length or chunks, the client detects an incomplete response by itself. A
        // close-delimited response needs a reset.
        if response.is_close_delimited() { ConnectionNext::Reset } else { ConnectionNext::Close }
    }

    /// Sends a local error response.
    pub(super) async fn reject(&mut self, reason: Reason) -> ConnectionNext {
        self.stats.reason = Some(reason);
        if reason == Reason::BadTarget {
            let is_routed = self.request.route_match.index().is_some();
            self.stats.own_detail = Some(if is_routed { REWRITE_DETAIL } else { BYPASS_DETAIL });
        }
        let status =
            if self.request.grpc.is_some() { 200 } else { self.error_format().status(reason) };
        if let (Reason::DowngradeRequired, None, Transport::Frames(stream)) =
            (reason, self.request.grpc, &self.client.transport)
        {
            stream.require_http1();
            self.stats.status = status;
            return ConnectionNext::Close;
        }
        let is_unserved = matches!(
            reason,
            Reason::NoTarget | Reason::NoMatchingTarget | Reason::BreakerOpen | Reason::NoRoute
        ) || (reason.is_dial_failure()
            && reason != Reason::Loop
            && !reason.is_local_exhaustion());
        let is_unsent =
            is_unserved && !self.stats.may_be_read && self.client.transport.is_tunnelled();
        let state = &self.request.filter_state;
        let mut page =
            login_page(reason, state).or_else(|| error_page(self.chain()?, status, reason, state));
        if reason == Reason::Challenged && self.request.prefers_html {
            page = challenge_page(page.as_deref(), self.chain(), state, &self.admitted.worker);
        }

        let responding = self.send_local_response(status, move |out, options| {
            local::write_error(out, reason, ResponseOptions { page: page.as_deref(), ..options });
            if is_unsent {
                out.head.add(UNSENT_HEADER, reason.as_str());
            }
        });
        // Boxed, because errors can arise at any depth of the request's future.
        Box::pin(responding).await
    }

    /// Sends the response that `write` makes. If the request body has not arrived, the connection
    /// closes instead of waiting for it.
    pub(crate) async fn send_local_response(
        &mut self,
        status: u16,
        write: impl FnOnce(&mut LocalResponse, ResponseOptions<'_>),
    ) -> ConnectionNext {
        let close = !self.request.keep_alive
            || self.drain.is_draining()
            || self.request.framing.has_body()
            || self.request.upgrade;
        self.stats.reason.get_or_insert(Reason::RouteResponse);
        let buffers = &self.shared.buffers;
        let mut made = LocalResponse::new(buffers);
        write(&mut made, self.response_options(close));
        let LocalResponse { head, framing, close, body, stream } = made;
        let mut response = Response::local(status, head, framing, close);
        let begun = Instant::now();
        let mut source = if let Some(stream) = &stream {
            self.stats.first_byte = begun - self.started;
            ResponseBody::Stream(&**stream, buffers.buffer())
        } else {
            // The response may report that the client's deadline has passed.
            self.client.extras.clear_deadline();
            ResponseBody::Whole(&body, buffers.buffer())
        };
        self.deliver(&mut response, &mut source, begun).await
    }

    fn response_options(&self, close: bool) -> ResponseOptions<'_> {
        ResponseOptions {
            clock: &self.shared.clock,
            html: self.request.prefers_html,
            page: None,
            detail: self.stats.own_detail.filter(|_| self.stats.reason == Some(Reason::BadTarget)),
            head_only: self.request.method == Method::Head,
            close,
            is_http10: self.request.version == Version::Http10,
            grpc: self.request.grpc.is_some(),
            grpc_format: self.request.grpc.map(|call| call.format).unwrap_or_default(),
            attempts: self.stats.attempts,
            error_format: self.error_format(),
        }
    }

    pub(super) fn error_format(&self) -> ErrorFormat {
        ErrorFormat::of(self.request.route_match, self.view)
    }
}

/// Fails a waiting response of unknown length once its client has lost access.
#[inline]
fn poll_access(
    cx: &mut Context<'_>,
    watch: &mut ResponseWatch<'_>,
    delivery: &Delivery<'_, '_>,
    request: &Request,
    view: &ListenerView,
) -> Poll<Result<(), DeliveryError>> {
    let request = request.watched(view);
    if delivery.has_length || !ResponseWatch::applies(request) {
        return Poll::Pending;
    }

    let lost = watch.poll(cx, request, delivery.response.head);
    lost.map(|reason| Err(DeliveryError::Client(reason)))
}
