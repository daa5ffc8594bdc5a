//! Why an attempt has failed, in words for an operator.

use std::time::Instant;

use instant_acme::{Error, Problem};

use crate::clock::unix_time;
use crate::schedule::FailureKind;
use crate::storage::files::StorageError;

const MAX_DETAIL_CHARS: usize = 500;
const PROBLEM_PREFIX: &str = "urn:ietf:params:acme:error:";

/// A failed attempt.
#[derive(Debug, Clone, thiserror::Error)]
#[error("{message}")]
pub(crate) struct OrderError {
    pub(crate) kind: FailureKind,
    pub(crate) message: String,
    /// The CA's `Retry-After`, in seconds since 1970.
    pub(crate) retry_after: Option<i64>,
    pub(crate) is_account_unknown: bool,
}

impl OrderError {
    pub(crate) fn new(kind: FailureKind, message: impl Into<String>) -> Self {
        Self { kind, message: message.into(), retry_after: None, is_account_unknown: false }
    }

    /// For the error of a challenge.
    pub(crate) fn of_validation(problem: &Problem) -> Self {
        match problem_type(problem) {
            "caa" | "serverInternal" => Self { kind: FailureKind::Rejected, ..problem.into() },
            "unauthorized" => Self::new(FailureKind::Validation, describe(WRONG_RESPONSE, problem)),
            _ => Self { kind: FailureKind::Validation, ..problem.into() },
        }
    }
}

const WRONG_RESPONSE: &str = "the CA did not get our response, so the name may lead elsewhere";

impl From<&Problem> for OrderError {
    fn from(problem: &Problem) -> Self {
        use FailureKind::{Rejected, Unavailable, Validation};
        let name = problem_type(problem);
        let (kind, meaning) = match name {
            "connection" => (Validation, "the CA cannot connect; check DNS and the firewall"),
            "dns" => (Validation, "the CA cannot look up the name"),
            "tls" => (Validation, "the CA's TLS handshake failed"),
            "incorrectResponse" => (Validation, WRONG_RESPONSE),
            "caa" => (Rejected, "a CAA record does not allow this CA"),
            "rateLimited" => (Rejected, "a rate limit of the CA is reached"),
            "rejectedIdentifier" | "unsupportedIdentifier" => {
                (Rejected, "the CA does not certify this name")
            }
            "externalAccountRequired" => (Rejected, "the CA requires `eab`"),
            "invalidContact" | "unsupportedContact" => (Rejected, "the CA rejects `email`"),
            "invalidProfile" => (Rejected, "the CA rejects `profile`"),
            "accountDoesNotExist" => (Unavailable, "the CA does not know our account"),
            "badNonce" | "serverInternal" => (Unavailable, "the CA has a temporary error"),
            _ => (Rejected, "the CA rejects the request"),
        };
        let is_account_unknown = name == "accountDoesNotExist";
        Self { is_account_unknown, ..Self::new(kind, describe(meaning, problem)) }
    }
}

impl From<Error> for OrderError {
    fn from(error: Error) -> Self {
        match &error {
            Error::Api(problem) => problem.into(),
            Error::Other(inner) if let Some(own) = inner.downcast_ref::<Self>() => own.clone(),
            Error::Timeout(until) => {
                let wait = until.map(|until| until.saturating_duration_since(Instant::now()));
                let retry_after = wait.map(|wait| unix_time() + wait.as_secs().cast_signed() + 1);
                Self {
                    retry_after,
                    ..Self::new(
                        FailureKind::Unavailable,
                        "the CA has not finished the order in time",
                    )
                }
            }
            _ => Self::new(
                FailureKind::Rejected,
                format!("the CA's response is not valid ACME: {}", printable(&error.to_string())),
            ),
        }
    }
}

impl From<StorageError> for OrderError {
    fn from(error: StorageError) -> Self {
        Self::new(FailureKind::Unavailable, format!("certificates cannot be stored: {error}"))
    }
}

impl From<rcgen::Error> for OrderError {
    fn from(error: rcgen::Error) -> Self {
        Self::new(FailureKind::Rejected, format!("cannot create a key or a certificate: {error}"))
    }
}

impl From<evenkeel_tls::CertificateLoadError> for OrderError {
    fn from(error: evenkeel_tls::CertificateLoadError) -> Self {
        Self::new(FailureKind::Rejected, format!("the new certificate cannot be used: {error}"))
    }
}

fn problem_type(problem: &Problem) -> &str {
    problem.r#type.as_deref().and_then(|name| name.strip_prefix(PROBLEM_PREFIX)).unwrap_or_default()
}

fn describe(meaning: &str, problem: &Problem) -> String {
    let details = problem.subproblems.iter().map(|one| &one.detail);
    let details: Vec<&str> =
        [&problem.detail].into_iter().chain(details).flatten().map(String::as_str).collect();
    if details.is_empty() {
        meaning.to_owned()
    } else {
        format!("{meaning} ({})", printable(&details.join("; ")))
    }
}

/// A CA's text as part of one log line.
fn printable(text: &str) -> String {
    text.chars()
        .take(MAX_DETAIL_CHARS)
        .map(|one| if one.is_control() { ' ' } else { one })
        .collect()
}
