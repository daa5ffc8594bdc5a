//! The ways in which a request to the CA fails.

use evenkeel_http_client::Bytes;
use http::Response;
use serde_json::{Value, json};

/// The first segments of the CA's paths.
pub(super) const STEPS: [&str; 10] = [
    "directory",
    "nonce",
    "account",
    "new-order",
    "authorization",
    "challenge",
    "order",
    "finalize",
    "certificate",
    "renewal-info",
];

/// Faults that say nothing about the order.
pub(super) const TRANSIENT: [Fault; 12] = [
    Fault::Refused,
    Fault::Timeout,
    Fault::LostResponse,
    Fault::Truncated,
    Fault::Page(502),
    Fault::Page(403),
    Fault::Problem(500, "serverInternal"),
    Fault::Problem(400, "badNonce"),
    Fault::Problem(404, "malformed"),
    Fault::Problem(403, "orderNotReady"),
    Fault::RetryAfter(503),
    Fault::RetryAfter(429),
];

/// The other errors of RFC 8555 §6.7 and RFC 9773 that a request of ours can get.
pub(super) const REJECTIONS: [&str; 15] = [
    "alreadyReplaced",
    "badCSR",
    "badPublicKey",
    "badSignatureAlgorithm",
    "caa",
    "compound",
    "externalAccountRequired",
    "invalidContact",
    "malformed",
    "rateLimited",
    "rejectedIdentifier",
    "unauthorized",
    "unsupportedContact",
    "unsupportedIdentifier",
    "userActionRequired",
];

/// The errors of a challenge.
pub(super) const VALIDATION_ERRORS: [&str; 7] =
    ["caa", "connection", "dns", "incorrectResponse", "serverInternal", "tls", "unauthorized"];

pub(super) const RETRY_AFTER: i64 = 20;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Fault {
    Refused,
    Timeout,
    /// The request takes effect.
    LostResponse,
    /// The request takes effect.
    Truncated,
    /// HTML from a proxy, with this status.
    Page(u16),
    Problem(u16, &'static str),
    RetryAfter(u16),
}

/// A fault for the next requests of one step.
#[derive(Debug)]
pub(super) struct Injection {
    pub(super) step: &'static str,
    pub(super) fault: Fault,
    pub(super) count: u64,
}

pub(super) fn problem(status: u16, name: &str) -> Value {
    json!({ "type": format!("urn:ietf:params:acme:error:{name}"), "status": status })
}

pub(super) fn response(status: u16, body: &impl ToString) -> Response<Bytes> {
    let head = Response::builder().status(status).header("replay-nonce", "n");
    head.body(body.to_string().into()).unwrap()
}

pub(super) fn rejection(status: u16, name: &str) -> Response<Bytes> {
    response(status, &problem(status, name))
}
