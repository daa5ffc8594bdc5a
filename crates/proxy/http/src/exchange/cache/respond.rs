//! Sends a stored response. The route's filters treat it like one that its target has just sent.

use std::cell::RefCell;
use std::ops::Range;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use evenkeel_cache::{BodyCursor, CacheResult, Entry};
use evenkeel_disk::store::SmallObject;
use evenkeel_http_filters::CompressionDecision;
use evenkeel_http1::{Framing, Head, Method, Version};
use evenkeel_net::Pooled;
use evenkeel_net::rt::Instant;
use evenkeel_outcomes::Outcome;
use evenkeel_types::Reason;

use super::CacheQuery;
use crate::body::endpoints::FrameSource;
use crate::body::filter::Frame;
use crate::cache::encoding::add_compressed_form;
use crate::cache::fill::StoredResponse;
use crate::exchange::next_route::Sent;
use crate::exchange::{Exchange, Served};
use crate::files::conditions::Selection;
use crate::filters::{buffering, negotiated_compression};
use crate::message::response::{Response, write_persistence};
use crate::sources::delivery::ResponseBody;
use crate::sources::local::reason_phrase;
use crate::sources::origin::NotedOrigin;
use crate::upstream::leased_response::LeasedResponse;

impl Exchange<'_> {
    /// Whether a response has the client's `If-None-Match`, which the fetch has left out.
    pub(super) fn has_current_copy(&self, response: &Head) -> bool {
        let request = &self.request.outgoing;
        response.status() == 200
            && request.get("if-none-match").is_some()
            && Selection::of_stored(request, response, 0) == Selection::NotModified
    }

    /// Responds with 304 in place of a response that is not stored, and abandons its body.
    pub(super) async fn send_not_modified(&mut self, leased: Box<LeasedResponse>) -> Served {
        let mut head = self.shared.buffers.head();
        head.start_response(304, reason_phrase(304).as_bytes());
        head.append_if(&leased.response.head, |name| {
            !["content-length", "transfer-encoding", "connection"].iter().any(|own| name.is(own))
        });
        drop(leased);

        let mut response = self.frame_stored(head, None);
        let mut body = ResponseBody::Whole(&[], self.shared.buffers.buffer());
        Served::Done(self.deliver(&mut response, &mut body, Instant::now()).await)
    }

    pub(super) async fn send_stored(
        &mut self,
        stored: StoredResponse,
        query: &CacheQuery<'_>,
    ) -> Served {
        let StoredResponse { entry, mut cursor, mut status, own_fields, blocks } = stored;
        let mut head = self.shared.buffers.head();
        let range = select_part(&mut head, &entry, &self.request.outgoing);
        head.append(&own_fields);

        let is_in_blocks = entry.body.is_in_blocks();
        let small =
            if is_in_blocks && blocks.is_none() { self.read_small_body(&entry) } else { None };

        let mut block_reader = None;
        if let Some(range) = range.clone().filter(|_| is_in_blocks && small.is_none()) {
            match Box::pin(self.open_blocks(query, &entry, blocks, range)).await {
                Ok(Some(reader)) => block_reader = Some(reader),
                Ok(None) => {
                    // With its cursor, the client would count as a reader.
                    drop(cursor);
                    if query.has_precondition {
                        return Box::pin(self.forward_for_missing_part(query, &entry)).await;
                    }
                    return Box::pin(self.serve_again(query)).await;
                }
                Err(served) => return served,
            }
        }
        self.count_disk_use(query, &entry, status.result);

        // A target whose attempt has failed must not get the client's later requests.
        let is_fetched = matches!(status.result, CacheResult::Miss | CacheResult::Revalidated);
        let responded = if is_fetched { self.stats.last_target } else { None };
        if let Some(target) = responded.or(query.assigned) {
            self.set_affinity_cookie(query.pool, target, &mut head);
        }

        let now = Instant::now();
        let age = entry.freshness.age(now.into_std()).as_secs();
        if age > 0 || !matches!(status.result, CacheResult::Miss | CacheResult::Revalidated) {
            head.add_number("age", age);
        }
        status.ttl = entry.freshness.lifetime().as_secs().checked_signed_diff(age);
        self.set_cache_status(status);

        if let Some(kept) = self.take_for_next_route(head.status(), Sent::Delivered) {
            let first = Outcome::of_status(head.status());
            return Served::Done(Box::pin(self.hand_over(kept, first)).await);
        }

        let chain = self.chain();
        self.stats.origin = Some(NotedOrigin::Store(Arc::clone(&entry.sender)));
        if let Some(other) =
            chain.and_then(|chain| chain.replacement(&head, &mut self.request.filter_state))
        {
            let served = Box::pin(self.serve(other)).await;
            self.stats.reason.take_if(|reason| *reason == Reason::RouteResponse);
            return served;
        }

        // Filters see only streams.
        let complete = entry.body.complete().or(small.as_deref().map(SmallObject::content));
        let whole = match (&range, complete) {
            (Some(range), Some(bytes)) if !self.has_body_filters() => {
                bytes.get(range.start as usize..range.end as usize)
            }
            (_, Some(_)) if !query.policy.has_custom_filters => {
                self.compressed_form(&entry, &mut head)
            }
            _ => None,
        };
        let length = whole
            .map(|bytes| bytes.len() as u64)
            .or(range.as_ref().map(|range| range.end - range.start));
        let mut response = self.frame_stored(head, length);

        if let Some(range) = range {
            cursor.select(range);
        }
        let in_memory = StoredBody(RefCell::new(cursor));
        let stream =
            block_reader.as_deref().map_or(&in_memory as &dyn FrameSource, |reader| reader);
        let buffer = self.shared.buffers.buffer();
        let mut source = match whole {
            Some(_) if response.framing == Framing::None => ResponseBody::Whole(&[], buffer),
            Some(bytes) => ResponseBody::Whole(bytes, buffer),
            None => ResponseBody::Stream(stream, buffer),
        };

        self.stats.first_byte = now - self.started;

        // A body of unknown length may outgrow the cache, and its target then waits for this client.
        if matches!(response.framing, Framing::Chunked | Framing::UntilClose)
            && let Some(config) = chain.and_then(buffering)
            && config.response
        {
            let delivery =
                self.deliver_buffered_stream(&mut response, &mut source, config.max_bytes);
            return Served::Done(Box::pin(delivery).await);
        }
        Served::Done(self.deliver(&mut response, &mut source, now).await)
    }

    /// Adapts `head` to the stored form that the client accepts. If there is none yet, has it made.
    fn compressed_form<'e>(&self, entry: &'e Arc<Entry>, head: &mut Head) -> Option<&'e [u8]> {
        let (config, accepted) = negotiated_compression(self.chain()?, &self.request.filter_state)?;
        let decision = config.decide(accepted, head);
        let CompressionDecision::Compressed(coding) = decision else { return None };
        if head.status() != entry.head.status() {
            return None;
        }

        if let Some(bytes) = entry.body.encoded(coding) {
            decision.update_head(head);
            head.add_number("content-length", bytes.len() as u64);
            return Some(bytes);
        }

        // A header rule may still prevent compression.
        let mut edited = self.shared.buffers.head();
        edited.copy_from(head);
        self.edit_response(&mut edited, &ResponseBody::Whole(&[], self.shared.buffers.buffer()));

        // Many responses are never asked for again, so the client of the fetch does not count.
        if config.decide(accepted, &edited) == decision && self.stats.attempts == 0 {
            add_compressed_form(
                entry,
                coding,
                config.level,
                &self.admitted.worker.cache,
                &self.shared.state,
            );
        }
        None
    }

    fn frame_stored(&self, mut head: Pooled<Head>, length: Option<u64>) -> Response {
        let status = head.status();
        let framing = match length {
            _ if self.request.method == Method::Head || !has_body(status) => Framing::None,
            Some(length) => Framing::Length(length),
            None if self.request.version == Version::Http10 => Framing::UntilClose,
            None => {
                head.add("transfer-encoding", "chunked");
                Framing::Chunked
            }
        };

        let close =
            !self.request.keep_alive || self.drain.is_draining() || framing == Framing::UntilClose;
        write_persistence(&mut head, close, self.request.version);
        Response::local(status, head, framing, close)
    }
}

/// Writes the head for the request's conditions and range. Returns the part of the body to send; `None`:
/// all of it, whose length is not known yet.
fn select_part(head: &mut Head, entry: &Entry, request: &Head) -> Option<Range<u64>> {
    let length = entry.body.length();
    let total = length.unwrap_or(0);
    let selection = Selection::of_stored(request, &entry.head, total);
    if selection == Selection::Whole {
        head.copy_from(&entry.head);
    } else {
        head.start_response(selection.status(), reason_phrase(selection.status()).as_bytes());
    }

    let range = match selection {
        Selection::Whole => 0..length?,
        Selection::Part(range) => {
            head.append_if(&entry.head, |name| {
                !name.is("content-md5") && !name.is("content-digest")
            });
            head.set("content-range", format!("bytes {}-{}/{total}", range.start, range.end - 1));
            range
        }
        Selection::NotModified => {
            head.append(&entry.head);
            0..0
        }
        Selection::PreconditionFailed | Selection::Unsatisfiable => {
            head.append_if(&entry.head, |name| name.is("date"));
            head.add("content-range", format!("bytes */{total}"));
            0..0
        }
    };

    if has_body(head.status()) {
        head.add_number("content-length", range.end - range.start);
    }
    Some(range)
}

fn has_body(status: u16) -> bool {
    !matches!(status, 204 | 304)
}

#[derive(Debug)]
struct StoredBody(RefCell<BodyCursor>);

impl FrameSource for StoredBody {
    fn poll_frame<'f>(
        &self,
        cx: &mut Context<'_>,
        space: &'f mut [u8],
        _: &'f mut Head,
    ) -> Poll<Result<Frame<'f>, Reason>> {
        let length = ready!(self.0.borrow_mut().poll_read(cx, space))?;
        Poll::Ready(Ok(if length == 0 { Frame::End } else { Frame::Data(&space[..length]) }))
    }
}
