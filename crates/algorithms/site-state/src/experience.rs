//! What an outcome says about its site.

use std::net::IpAddr;

use evenkeel_outcomes::{Outcome, OutcomeClass, Page, Scope};
use evenkeel_types::Reason;

/// Requests with the same outcome.
#[derive(Debug, Clone, Copy)]
pub struct Requests<'r> {
    /// Their route and pool.
    pub scope: &'r Scope,
    /// The client of one of them; `None` for datagrams, failed handshakes and Unix sockets.
    pub client: Option<IpAddr>,
    /// The page of the same request; `None` for connections, datagrams and long responses.
    pub page: Option<Page>,
    /// What they got.
    pub outcome: Outcome,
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
    /// No target could be reached.
    Unreachable,
}

impl Experience {
    /// `None` if the outcome is no evidence, as with the 404 that working sites send all day.
    pub(crate) fn of(outcome: Outcome) -> Option<Self> {
        use OutcomeClass as Class;

        Some(match (outcome.class(), outcome.reason) {
            (Class::Succeeded, _) | (Class::Unknown, Reason::RouteResponse) => Self::Served,
            // No target has seen the request.
            (_, Reason::ChallengeSolved | Reason::Asleep | Reason::Waking) => return None,
            (Class::Unknown, _) => Self::Inconclusive,
            // The operator has ordered the maintenance, and the client has chosen its deadline.
            (_, Reason::Maintenance | Reason::DeadlineExceeded) => return None,
            (_, reason) if is_intended_rejection(reason) => return None,
            (Class::Failed, reason) if reason == Reason::NoTarget || reason.is_dial_failure() => {
                Self::Unreachable
            }
            (Class::Failed, _) | (_, Reason::FileForbidden) => Self::Failed,
            (_, Reason::Finished) if outcome.status == 400 => Self::Failed,
            (Class::Rejected | Class::Cancelled, _) => return None,
        })
    }
}

/// Returns true for the outcomes that count against a site: our own errors, and the application's
/// 5xx and 400.
pub fn is_failure(outcome: Outcome) -> bool {
    matches!(Experience::of(outcome), Some(Experience::Failed | Experience::Unreachable))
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
            | Reason::FirewallDenied
            | Reason::RouteResponse
            | Reason::ScriptResponded
            | Reason::FilterAnswered
    )
}
