//! The description of an error, for operators.

use evenkeel_http1::ResponseDefect;
use evenkeel_types::Reason;

/// What exactly is wrong with a target, if more is known than the reason.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ErrorDetail {
    /// The named reason.
    pub reason: Reason,
    /// For example "its certificate expired on 2026-01-31".
    pub what: String,
}

impl ErrorDetail {
    /// What is known if a request fails on a connection from the pool, before any byte of a response.
    pub const STALE_CONNECTION: &str = "the target closed a reused connection without a response";

    /// The detail of a response that was rejected for this reason.
    pub fn of_response(reason: Reason, defect: ResponseDefect) -> Self {
        Self { reason, what: defect.advice().to_owned() }
    }

    /// Whether it is about an HTTP response, so that a good response disproves it.
    pub fn is_of_response(&self) -> bool {
        matches!(
            self.reason,
            Reason::BadResponse
                | Reason::AnswerHeadTooLarge
                | Reason::AnswerTooManyHeaders
                | Reason::TargetClosedEarly
                | Reason::TargetReset
        )
    }
}
