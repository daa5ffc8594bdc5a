//! What an outcome says about its site.

use std::net::IpAddr;

use evenkeel_outcomes::{Outcome, OutcomeClass, Scope};
use evenkeel_types::Reason;

/// Requests with the same outcome.
#[derive(Debug, Clone, Copy)]
pub struct Requests<'r> {
    /// Their route and pool.
    pub scope: &'r Scope,
    /// The client of one of them; `None` for datagrams, failed handshakes and Unix sockets.
    pub client: Option<IpAddr>,
    /// What they got.
    pub outcome: Outcome,
    /// The requests took at least [`SLOW_US`](crate::SLOW_US).
    pub is_slow: bool,
    /// How many they are.
    pub count: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Experience {
    Served,
    /// A redirect, or a connection without a reply. Some sites never do more.
    Inconclusive,
    /// An error that ordinary requests do not get from a working site.
    Failed,
    /// An error that working sites send all day, such as 404.
    Rejected,
    /// A rule of the configuration has rejected the client.
    Denied,
}

impl Experience {
    /// `None` if the outcome says nothing.
    pub(crate) fn of(outcome: Outcome) -> Option<Self> {
        use OutcomeClass as Class;

        Some(match (outcome.class(), outcome.reason) {
            (Class::Cancelled, _) | (_, Reason::Maintenance) => return None,
            (Class::Succeeded, _) => Self::Served,
            (Class::Unknown, _) => Self::Inconclusive,
            // This is a maintenance page that the operator has written.
            (Class::Failed, reason) if is_intended_rejection(reason) => return None,
            (_, reason) if is_intended_rejection(reason) => Self::Denied,
            // The client chooses its own deadline.
            (_, Reason::DeadlineExceeded) => Self::Rejected,
            (Class::Failed, _) | (_, Reason::FileForbidden | Reason::CertificateRejected) => {
                Self::Failed
            }
            (_, Reason::Finished) if outcome.status == 400 => Self::Failed,
            (Class::Rejected, _) => Self::Rejected,
        })
    }
}

/// Returns true if a rule exists in order to reject clients with this reason.
pub const fn is_intended_rejection(reason: Reason) -> bool {
    matches!(
        reason,
        Reason::RateLimited
            | Reason::TooManyConnections
            | Reason::AddressDenied
            | Reason::ClientBanned
            | Reason::CredentialsMissing
            | Reason::CredentialsRefused
            | Reason::LoginRequired
            | Reason::AuthRefused
            | Reason::RouteResponse
            | Reason::ScriptResponded
            | Reason::FilterAnswered
    )
}
