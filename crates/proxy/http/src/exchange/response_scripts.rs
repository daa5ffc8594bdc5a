//! Runs `envoy_on_response` before the head of a response is sent, so that a script can wait for the body
//! and still change the head.

use std::mem;
use std::sync::Arc;
use std::time::Duration;

use evenkeel_http_filters::weaken_validators;
use evenkeel_http1::{Framing, Head, Method, Version};
use evenkeel_net::rt::Instant;
use evenkeel_script::Message;

use super::{ConnectionNext, Exchange};
use crate::downstream::client::Downstream;
use crate::fetch::Subrequests;
use crate::filters::{BodyLength, Interrupt, Peer, Phase, ResponseScripts, Waiting, WholeBody};
use crate::message::response::{Response, write_persistence};
use crate::sources::delivery::{DeliveryError, ResponseBody};
use crate::sources::in_memory::{BodyDownload, MemoryBody};
use crate::sources::origin::NotedOrigin;
use crate::upstream::subrequest::SubrequestSender;

impl Exchange<'_> {
    /// Returns `None` if the response is still to be sent from its source.
    pub(super) async fn run_response_scripts(
        &mut self,
        response: &mut Response,
        source: &mut ResponseBody<'_>,
    ) -> Option<ConnectionNext> {
        let own = self.chain().filter(|chain| chain.has(Phase::ResponseScripts));
        let mut scripts = ResponseScripts::take(own, self.view, &mut self.request.filter_state);

        loop {
            let state = &mut self.request.filter_state;
            let earlier = || ResponseScripts::take_earlier(self.view, state, &self.shared.state);
            let current = scripts.take().or_else(earlier)?;

            if let Some(next) = self.run_scripts_of_route(current, response, source).await {
                return Some(next);
            }
        }
    }

    async fn run_scripts_of_route(
        &mut self,
        mut scripts: ResponseScripts<'_>,
        response: &mut Response,
        source: &mut ResponseBody<'_>,
    ) -> Option<ConnectionNext> {
        let mut message = Message { head: mem::take(&mut *response.head), ..Message::default() };
        if scripts.need_request_head() {
            message.request_head.copy_from(&self.request.outgoing);
        }
        if let Some(time) = self.service_time(source) {
            scripts.add_service_time(&mut message.head, time);
        }

        let Self { shared, admitted, view, .. } = *self;
        let sender = &Subrequests { shared, admitted, view, client: self.request.client };
        let timeout = self.timeouts().download();
        let request = self.request.message();
        let download = BodyDownload { client: self.client, source, request, response, timeout };
        let mut peer = ResponsePeer { download, sender, has_read: false };

        let begun = evenkeel_net::rt::Instant::now();
        let result = scripts.run(&mut message, &mut peer).await;
        // The wait for a body that a script reads is the target's time.
        if !peer.has_read {
            self.stats.filter_times.response_scripts += begun.elapsed();
        }

        let has_read = peer.has_read;
        mem::swap(&mut *response.head, &mut message.head);
        let log_fields = scripts.finish(&mut self.request.filter_state, &shared.state);
        self.log_filter_fields(&log_fields);

        if result.is_ok() && !has_read && !message.is_body_changed {
            return None;
        }
        // Boxed: this is as large as a whole delivery, and few scripts need it.
        Some(match result {
            Ok(()) => Box::pin(self.deliver_from_memory(response, source, message, has_read)).await,
            Err(interrupt) => Box::pin(self.end_response(interrupt, source)).await,
        })
    }

    /// How long the target or the cache has taken; `None` for an error or a script's response.
    fn service_time(&self, source: &ResponseBody<'_>) -> Option<Duration> {
        let stats = &self.stats;
        let is_served = stats.reason.is_none() && !stats.first_byte.is_zero();
        if !is_served && !matches!(source, ResponseBody::Pool(_)) {
            return None;
        }

        let of_filters = stats.filter_times.authentication + stats.filter_times.request_scripts;
        Some(stats.first_byte.saturating_sub(of_filters))
    }

    async fn end_response(
        &mut self,
        interrupt: Interrupt,
        source: &ResponseBody<'_>,
    ) -> ConnectionNext {
        if matches!(source, ResponseBody::Pool(pool) if pool.is_request_sent()) {
            // Nothing of the request's body is left to read, so the client can keep its connection.
            self.request.framing = Framing::None;
        }

        match interrupt {
            Interrupt::Reject(reason) => self.reject(reason).await,
            Interrupt::Close(reason) => self.close_with(reason),
            _ => self.handle_client_abort().await,
        }
    }

    /// Sends the body that the scripts have read or made.
    async fn deliver_from_memory(
        &mut self,
        response: &mut Response,
        source: &mut ResponseBody<'_>,
        message: Message,
        has_read: bool,
    ) -> ConnectionNext {
        let mut close = response.close;
        if let ResponseBody::Pool(pool) = source {
            if !has_read {
                pool.discard(&self.request.outgoing, response).await;
            }
            close |= !pool.is_request_sent();
            self.stats.origin = Some(NotedOrigin::Target(Arc::clone(pool.lease.target())));
            pool.release(&self.admitted.live);
        }

        let version = self.request.version;
        let trailers = message.trailers.map(|trailers| *trailers);
        let trailers = trailers.filter(|own| own.has_fields() && version != Version::Http10);
        let body = MemoryBody::new(message.body.unwrap_or_default(), trailers);

        let mut head = mem::replace(&mut response.head, self.shared.buffers.head());
        if message.is_body_changed {
            head.remove_if(|name| DIGESTS.iter().any(|digest| name.is(digest)));
            weaken_validators(&mut head);
        }
        head.remove_if(|name| FRAMING.iter().any(|field| name.is(field)));
        write_persistence(&mut head, close, version);

        let framing = declare_body(&mut head, &body);
        let framing = if self.request.method == Method::Head { Framing::None } else { framing };
        let response = &mut Response::local(head.status(), head, framing, close);
        let source = &mut ResponseBody::Stream(&body, self.shared.buffers.buffer());
        self.deliver(response, source, Instant::now()).await
    }
}

const FRAMING: [&str; 3] = ["connection", "content-length", "transfer-encoding"];
const DIGESTS: [&str; 4] = ["content-digest", "content-md5", "digest", "repr-digest"];

fn declare_body(head: &mut Head, body: &MemoryBody) -> Framing {
    if matches!(head.status(), 204 | 304) {
        return Framing::None;
    }
    if body.trailers.is_some() {
        head.add("transfer-encoding", "chunked");
        return Framing::Chunked;
    }

    head.add_number("content-length", body.bytes.len() as u64);
    Framing::Length(body.bytes.len() as u64)
}

struct ResponsePeer<'d, 's> {
    download: BodyDownload<'d, 's>,
    sender: &'d dyn SubrequestSender,
    has_read: bool,
}

impl Peer for ResponsePeer<'_, '_> {
    fn body_length(&self) -> BodyLength {
        match (self.download.response.framing, &*self.download.source) {
            (Framing::None | Framing::Length(0), _) => BodyLength::None,
            (_, ResponseBody::Whole(..)) => BodyLength::Unstreamed,
            (Framing::Length(length), _) => BodyLength::Known(length),
            _ => BodyLength::Unknown,
        }
    }

    fn read_body(&mut self, max_bytes: usize) -> Waiting<'_, Option<WholeBody>> {
        self.has_read = true;
        Box::pin(async move {
            match self.download.read(max_bytes).await {
                Ok(body) => {
                    Ok(body.map(|body| WholeBody { bytes: body.bytes, trailers: body.trailers }))
                }
                Err(DeliveryError::Client(reason)) => Err(Interrupt::Close(reason)),
                Err(DeliveryError::Source(reason) | DeliveryError::Filter(reason)) => {
                    Err(Interrupt::Reject(reason))
                }
            }
        })
    }

    fn connections(&mut self) -> Option<(&dyn SubrequestSender, &mut Downstream)> {
        Some((self.sender, self.download.client))
    }
}
