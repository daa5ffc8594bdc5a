//! Finds out why a target's response was unusable, and records it for the operator.

use std::sync::Arc;

use evenkeel_http1::{HeadRules, ResponseDefect};
use evenkeel_state::{ErrorDetail, Lease};
use evenkeel_types::Reason;

use crate::message::response::ResponseContext;
use crate::upstream::connection::Upstream;

/// Records why no usable head has arrived, if more can be said than the reason. `unparsed` is what
/// the target has sent instead.
#[cold]
pub(crate) fn record_head_error(
    lease: &Lease,
    target: &Upstream,
    reason: Reason,
    unparsed: &[u8],
    context: &ResponseContext,
) -> Option<Arc<ErrorDetail>> {
    let defect = match reason {
        Reason::BadResponse | Reason::AnswerHeadTooLarge | Reason::AnswerTooManyHeaders => {
            if lease.pool().config.protocol.is_cgi() && unparsed.is_empty() {
                return Some(lease.set_response_error(reason, ResponseDefect::FastCgi));
            }
            target.defect.unwrap_or_else(|| head_defect(unparsed, context))
        }
        Reason::TargetClosedEarly | Reason::TargetReset => {
            if unparsed.is_empty() {
                silence(lease, target)?
            } else {
                ResponseDefect::of_protocol(unparsed)?
            }
        }
        _ => return None,
    };
    Some(lease.set_response_error(reason, defect))
}

/// Records why a body was rejected; `None` if it has failed for another reason.
#[cold]
pub(crate) fn record_body_error(
    lease: &Lease,
    target: &Upstream,
    reason: Reason,
) -> Option<Arc<ErrorDetail>> {
    let defect = match target.defect {
        Some(ResponseDefect::Syntax(cause)) => {
            ResponseDefect::of_body(cause, lease.pool().config.lenient)
        }
        // Only streams report this from a read.
        _ if reason == Reason::BadResponse && lease.pool().config.protocol.is_cgi() => {
            ResponseDefect::FastCgi
        }
        _ if reason == Reason::BadResponse => ResponseDefect::Http2Message,
        _ => return None,
    };
    Some(lease.set_response_error(reason, defect))
}

fn head_defect(unparsed: &[u8], context: &ResponseContext) -> ResponseDefect {
    let rules =
        HeadRules { limits: context.limits, request: context.request, lenient: context.lenient };
    // If the parser accepts the bytes, the WebSocket check or the HTTP/2 codec has rejected them.
    let is_websocket = context.websocket_accept.is_some() && !unparsed.is_empty();
    let otherwise =
        if is_websocket { ResponseDefect::WebSocket } else { ResponseDefect::Http2Message };
    ResponseDefect::of_head(unparsed, rules).unwrap_or(otherwise)
}

/// Many TLS and HTTP/2 servers close the connection without a word if they get plain HTTP/1. So does
/// a server that crashes, which is the likely cause once the target has responded to any request.
fn silence(lease: &Lease, target: &Upstream) -> Option<ResponseDefect> {
    let stream = &target.transport;
    let is_suspect = lease.pool().config.protocol.requires_http1()
        && !target.reused
        && !stream.is_tunnelled()
        && !lease.target().live.has_responded();
    match lease.target().peer {
        Some(_) => is_suspect.then_some(ResponseDefect::SilentAfterTls),
        None => (is_suspect && stream.received() == 0).then_some(ResponseDefect::Silent),
    }
}
