//! Subrequests of an exchange: forward authentication and external filters run before the request
//! is forwarded, mirroring afterwards.

use std::rc::Rc;
use std::time::Duration;

use evenkeel_config::{ExternalFilter, ForwardAuth, OnFilterError, Subrequests};
use evenkeel_http_filters::RequestEdits;
use evenkeel_http_filters::filter::Decision;
use evenkeel_http1::{Head, Method};
use evenkeel_net::{Pooled, rt};
use evenkeel_state::{PasswordCheck, RouteFilters, uptime};
use evenkeel_types::{PoolName, Reason};

use super::{ConnectionNext, Exchange};
use crate::body::endpoints::Message;
use crate::body::transfer::Transfer;
use crate::filters::{
    AuthSubrequest, BODY_HEADER, PendingSubrequests, named_fields, replace_headers,
};
use crate::message::local_response;
use crate::upstream::subrequest::{Subrequest, SubrequestResponse};

/// The maximum body size of a subrequest response. At most it is an error or login page for the
/// client.
const MAX_RESPONSE_BYTES: usize = 256 << 10;
/// Marks a mirrored request.
const MIRROR_HEADER: &str = "x-evenkeel-mirror";
/// The maximum number of mirrored requests in flight per worker.
const MAX_MIRRORED_REQUESTS: usize = 64;
/// How long to wait for the response to a mirrored request, and how much of it to read before
/// closing the connection instead.
const MIRROR_TIMEOUT: Duration = Duration::from_secs(10);
const MAX_MIRROR_RESPONSE_BYTES: usize = 1 << 20;

impl Exchange<'_> {
    /// Waits until the password is verified. If the client leaves meanwhile, its request is over,
    /// and a check that has not begun is skipped.
    pub(super) async fn await_password(&mut self, check: PasswordCheck) -> Option<ConnectionNext> {
        let first = rt::either(self.client.disconnected(), check.result()).await;
        let rt::Either::Right(result) = first else {
            return Some(self.handle_client_abort().await);
        };
        self.request.filter_state.rejection = result.err();
        None
    }

    /// Calls the route's external services. Returns `None` if the request continues.
    pub(super) async fn run_subrequests(
        &mut self,
        config: &Subrequests,
        pending: PendingSubrequests,
    ) -> Option<ConnectionNext> {
        let PendingSubrequests { auth, mut external } = pending;
        if let (Some(rule), Some(subrequest)) = (&config.forward_auth, auth) {
            match self.authenticate(rule, subrequest).await {
                Err(next) => return Some(next),
                Ok(lines) => {
                    // The external filter gets the user's identity headers, too.
                    let heads = [&mut self.request.outgoing].into_iter().chain(&mut external);
                    heads.for_each(|head| replace_headers(&rule.copy_headers, &lines, head));
                }
            }
        }
        match (&config.external, external) {
            (Some(rule), Some(head)) => self.run_external_filter(rule, head).await.err(),
            _ => None,
        }
    }

    /// Runs the filters of the embedding application. Returns `None` if the request continues.
    pub(super) async fn run_filters(&mut self, parts: &RouteFilters) -> Option<ConnectionNext> {
        let filters = parts.policies.filters.iter().map(|filter| &**filter);
        match self
            .request
            .filter_state
            .custom_filters
            .as_mut()?
            .run_request(filters, &mut self.request.outgoing)
        {
            Decision::Pass => None,
            Decision::Respond { status: status @ 200..=599, body } => {
                self.stats.reason = Some(Reason::FilterAnswered);
                Some(
                    self.send_local_response(status, |out, options| {
                        local_response::write_route_response(out, status, &body, options);
                    })
                    .await,
                )
            }
            Decision::Respond { .. } => Some(self.reject(Reason::FilterFailed).await),
        }
    }

    /// Returns the fields that identify the user to the target.
    async fn authenticate(
        &mut self,
        auth: &ForwardAuth,
        subrequest: AuthSubrequest,
    ) -> Result<Head, ConnectionNext> {
        let shared = self.shared;
        let AuthSubrequest { head, cache_key } = subrequest;
        let cached = cache_key.as_ref().and_then(|cache_key| {
            let permits = shared.auth_cache.borrow();
            let mut fields = Head::default();
            fields.add_lines(permits.find(cache_key, uptime())?);
            Some(fields)
        });
        if let Some(lines) = cached {
            return Ok(lines);
        }
        let received = match self
            .send_subrequest(
                &auth.pool,
                Method::Get,
                Message { head: &head, body: &[] },
                auth.timeout,
            )
            .await?
        {
            Some(received) => received,
            None => return Err(self.reject(Reason::AuthFailed).await),
        };
        if !(200..300).contains(&received.response.status) {
            return Err(self.forward_subrequest_response(received, Reason::AuthRefused).await);
        }
        self.forward_set_cookie(&received);
        let lines = named_fields(&received.response.head, &auth.copy_headers);
        if let (Some(cache_key), Some(cache)) = (cache_key, &auth.cache) {
            shared.auth_cache.borrow_mut().add(
                &cache_key,
                lines.field_text(),
                uptime() + cache.ttl,
            );
        }
        Ok(lines)
    }

    /// Lets an external filter edit the request or respond to it.
    async fn run_external_filter(
        &mut self,
        external: &ExternalFilter,
        mut head: Pooled<Head>,
    ) -> Result<(), ConnectionNext> {
        let (body, is_complete) = self.peek_body(external.body_bytes as usize).await?;
        head.add(BODY_HEADER, if is_complete { "whole" } else { "part" });
        head.add_number("content-length", body.len() as u64);
        let message = Message { head: &head, body: &body };
        let received =
            self.send_subrequest(&external.pool, Method::Post, message, external.timeout).await?;
        let read = received.and_then(|received| {
            Some((RequestEdits::read(&received.response.head).ok()?, received))
        });
        let Some((edits, received)) = read
            .filter(|(edits, received)| edits.is_local_response || received.response.status < 500)
        else {
            return match external.on_error {
                OnFilterError::Pass => Ok(()),
                OnFilterError::Reject => Err(self.reject(Reason::FilterFailed).await),
            };
        };
        if edits.is_local_response || received.response.status >= 300 {
            return Err(self.forward_subrequest_response(received, Reason::FilterAnswered).await);
        }
        self.forward_set_cookie(&received);
        replace_headers(&edits.removed, &edits.added, &mut self.request.outgoing);
        Ok(())
    }

    /// Returns `Ok(None)` if there is no valid response. If the client disconnects meanwhile, its
    /// request ends.
    async fn send_subrequest(
        &mut self,
        pool: &PoolName,
        method: Method,
        message: Message<'_>,
        timeout: Duration,
    ) -> Result<Option<SubrequestResponse>, ConnectionNext> {
        let worker = &self.admitted.worker;
        let client = self.client_addr();
        let subrequest = Subrequest { shared: self.shared, worker, client, pool, method, message };
        match rt::either(subrequest.send(timeout, MAX_RESPONSE_BYTES), self.client.disconnected())
            .await
        {
            rt::Either::Left(received) => Ok(received.ok()),
            rt::Either::Right(()) => Err(self.handle_client_abort().await),
        }
    }

    /// Forwards `Set-Cookie` to the client, so that the service can renew a session.
    fn forward_set_cookie(&mut self, received: &SubrequestResponse) {
        let cookies = named_fields(&received.response.head, &["set-cookie"]);
        if cookies.has_fields() {
            let lines = self
                .request
                .filter_state
                .response_headers
                .get_or_insert_with(|| self.shared.buffers.head());
            lines.append(&cookies);
        }
    }

    /// Sends the response of an external service to the client.
    async fn forward_subrequest_response(
        &mut self,
        received: SubrequestResponse,
        reason: Reason,
    ) -> ConnectionNext {
        self.stats.reason = Some(reason);
        let SubrequestResponse { response, body } = received;
        self.send_local_response(response.status, |out, options| {
            local_response::write_subrequest_response(
                out,
                response.status,
                &response.head,
                &body,
                options,
            );
        })
        .await
    }

    /// Mirrors a request after its own target has responded, if the route selected it for
    /// mirroring.
    #[inline]
    pub(super) fn mirror(&self, sent: &Transfer) {
        if self.request.filter_state.is_mirrored {
            self.send_mirror(sent);
        }
    }

    #[cold]
    fn send_mirror(&self, sent: &Transfer) {
        let cell = self.admitted.counters();
        let shared = self.shared.this.upgrade();
        let worker = &self.admitted.worker;
        let mirror = self
            .request
            .route_match
            .filters(self.view)
            .and_then(|parts| parts.policies.subrequests.mirror.as_ref());
        let is_free = Rc::strong_count(&self.shared.mirrors_in_flight) <= MAX_MIRRORED_REQUESTS
            && !worker.is_short_of_memory();
        let is_possible = is_free && !self.request.upgrade;
        let body = if is_possible { sent.copy_payload(self.request.message()) } else { None };
        let (Some(shared), Some(mirror), Some(body)) = (shared, mirror, body) else {
            return cell.mirror_skipped.add(1);
        };
        cell.mirrored.add(1);
        let mut head = self.request.outgoing.clone();
        head.remove_if(|name| name.is_read_as(MIRROR_HEADER));
        head.add(MIRROR_HEADER, "1");
        let worker = Rc::clone(worker);
        let pool = mirror.pool.clone();
        let method = self.request.method;
        let client = self.client_addr();
        let copy = Rc::clone(&shared.mirrors_in_flight);
        let task = async move {
            let subrequest = Subrequest {
                shared: &shared,
                worker: &worker,
                client,
                pool: &pool,
                method,
                message: Message { head: &head, body: &body },
            };
            subrequest.send_and_discard(MIRROR_TIMEOUT, MAX_MIRROR_RESPONSE_BYTES).await;
        };
        drop(rt::spawn_holding(task, copy));
    }
}
