//! Responds to one plain request of a client that is not served: on a port for TLS, as a browser sends it for
//! `name:8443`, or from an address that the listener denies.

use std::future::poll_fn;
use std::rc::Rc;

use evenkeel_http1::{FieldKind, Method, ParseProgress, ParseStatus, RequestHead, parse_request};
use evenkeel_net::{Buffer, Stream, rt};
use evenkeel_state::{CHALLENGE_TIMEOUT, ClientInfo};
use evenkeel_types::Reason;

use super::connection::respond_and_close;
use crate::message::request::request_limits;
use crate::sources::local::{self, LocalResponse, ResponseOptions};
use crate::worker_context::WorkerContext;

/// Redirects to the same URL with `https`, or else rejects the request. `received` are its first
/// bytes. Returns the reason for the end of the connection.
pub(crate) async fn redirect_to_tls(
    shared: Rc<WorkerContext>,
    client_info: ClientInfo,
    stream: Stream,
    mut received: Buffer,
) -> Reason {
    let timeout = client_info.view.http.settings.header_timeout;
    let reading = read_request(&shared, &client_info, &stream, &mut received, location_of);
    let location = rt::timeout(timeout, reading).await.flatten();

    let mut out = LocalResponse::new(&shared.buffers);
    let options = ResponseOptions::closing(&shared.clock);
    let reason = if let Some(location) = location {
        local::write_temporary_redirect(&mut out, &location, options);
        Reason::RouteResponse
    } else {
        local::write_error(&mut out, Reason::PlainHttpOnTls, options);
        Reason::PlainHttpOnTls
    };
    respond_and_close(&shared, &client_info, stream, received, &out, reason).await;
    reason
}

/// Rejects a client that the listener denies, unless it requests a pending challenge.
pub(crate) async fn serve_only_challenge(
    shared: Rc<WorkerContext>,
    client_info: ClientInfo,
    stream: Stream,
) {
    let mut received = shared.buffers.buffer();
    let challenges = &client_info.worker.automatic_certificates.challenges;
    let find = |request: &RequestHead<'_>| challenges.http_path(request.target);
    let reading = read_request(&shared, &client_info, &stream, &mut received, find);
    let response = rt::timeout(CHALLENGE_TIMEOUT, reading).await.flatten();

    let mut out = LocalResponse::new(&shared.buffers);
    let options = ResponseOptions::closing(&shared.clock);
    let reason = if let Some(body) = response {
        local::write_route_response(&mut out, 200, &body, options);
        Reason::RouteResponse
    } else {
        local::write_error(&mut out, Reason::AddressDenied, options);
        Reason::AddressDenied
    };
    respond_and_close(&shared, &client_info, stream, received, &out, reason).await;
}

/// Reads a head, and returns what `find` finds in it.
async fn read_request(
    shared: &WorkerContext,
    client_info: &ClientInfo,
    stream: &Stream,
    received: &mut Buffer,
    find: impl Fn(&RequestHead<'_>) -> Option<String>,
) -> Option<String> {
    let limits = request_limits(&client_info.view.http.settings);
    let mut progress = ParseProgress::new();
    loop {
        {
            let mut scratch = shared.scratch.borrow_mut();
            let parsed = parse_request(received.filled(), &limits, &mut progress, &mut scratch);
            if let ParseStatus::Complete(request) = parsed.ok()? {
                return find(&request);
            }
        }
        if received.is_full() || poll_fn(|cx| stream.poll_read(cx, received)).await.ok()? == 0 {
            return None;
        }
    }
}

/// A program that sends data in plain text should learn of its mistake, and a proxy in front would
/// send the redirected request in plain text again.
fn location_of(request: &RequestHead<'_>) -> Option<String> {
    let proxy_fields = [FieldKind::Forwarded, FieldKind::XForwardedFor, FieldKind::XForwardedProto];
    let is_visit = matches!(request.method, Method::Get | Method::Head)
        && !request.host.is_empty()
        && !proxy_fields.into_iter().any(|kind| request.kinds.has(kind));
    is_visit.then(|| format!("https://{}{}", request.host, request.target))
}
