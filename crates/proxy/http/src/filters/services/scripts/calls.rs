//! `httpCall`: sends a script's request as a subrequest.

use std::rc::Rc;
use std::time::Duration;

use evenkeel_http1::{Head, Method};
use evenkeel_net::rt::Instant;
use evenkeel_script::{HttpCall, SERVICE_TIME_HEADER, WholeMessage};
use evenkeel_state::Limit;
use evenkeel_types::Reason;

use super::instances::Instances;
use crate::body::endpoints::Message;
use crate::filters::services::subrequest::SUBREQUEST_MARK;
use crate::upstream::subrequest::{Subrequest, SubrequestSender};

/// How many calls of a worker may be in progress without a script that waits for them.
const MAX_ASYNCHRONOUS_CALLS: usize = 256;
/// How the marks of all listeners begin.
const MARK_PREFIX: &[u8] = b"_ek";

/// Adds the fields that are the proxy's. `cause` is the head of the client's request.
pub(super) fn complete(call: &mut HttpCall, cause: &Head) {
    let WholeMessage { head, body } = &mut call.request;
    if !body.is_empty() || matches!(head.method(), "POST" | "PUT" | "PATCH") {
        head.add_number("content-length", body.len() as u64);
    }
    if call.names_client && head.get("x-forwarded-for").is_none() {
        head.append_if(cause, |name| name.is("x-forwarded-for"));
    }

    // The pool may lead back to this script, so the marks are passed on until there are too many.
    let parts = cause.get_all("forwarded").flat_map(|value| value.windows(MARK_PREFIX.len()));
    let marks = parts.filter(|part| *part == MARK_PREFIX).map(|_| format!("by={SUBREQUEST_MARK}"));
    head.add_with("forwarded", |out| out.extend(marks.collect::<Vec<_>>().join(", ").bytes()));
}

/// As in Envoy, a failure is a response of the proxy.
pub(super) async fn send(
    sender: &dyn SubrequestSender,
    call: &HttpCall,
    max_bytes: usize,
) -> WholeMessage {
    let begun = Instant::now();
    match sender.send(subrequest(call, max_bytes)).await {
        Ok(received) => {
            let mut head = Head::clone(&received.response.head);
            set_service_time(&mut head, begun.elapsed());
            WholeMessage { head, body: received.body }
        }
        Err(reason) => failure(reason),
    }
}

/// Sends a call that no script waits for. A slow pool must not fail requests, so one too many is dropped.
pub(super) fn send_and_discard(
    sender: &dyn SubrequestSender,
    call: &HttpCall,
    max_bytes: usize,
    instances: &Instances,
) {
    if Rc::strong_count(&instances.permits) <= MAX_ASYNCHRONOUS_CALLS {
        sender.send_and_discard(subrequest(call, max_bytes), Rc::clone(&instances.permits));
    } else if let Some(worker) = instances.worker() {
        worker.report_limit(Limit::ScriptCalls);
    }
}

pub(super) fn set_service_time(head: &mut Head, time: Duration) {
    head.remove(SERVICE_TIME_HEADER);
    head.add_number(SERVICE_TIME_HEADER, time.as_millis() as u64);
}

pub(super) fn failure(reason: Reason) -> WholeMessage {
    let mut head = Head::default();
    head.start_response(if reason == Reason::RequestTimeout { 504 } else { 503 }, b"");
    head.add("content-type", "text/plain");
    head.add("x-evenkeel-reason", reason.as_str());
    WholeMessage { head, body: reason.meaning().into() }
}

fn subrequest(call: &HttpCall, max_response_bytes: usize) -> Subrequest<'_> {
    let WholeMessage { head, body } = &call.request;
    Subrequest {
        pool: &call.pool,
        method: Method::from_bytes(head.method().as_bytes()),
        message: Message { head, body },
        timeout: call.timeout,
        max_response_bytes,
        is_safe: false,
    }
}
