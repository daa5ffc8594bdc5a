//! How one request ends, and what it can wait for.
//!
//! This is the one definition of whether a client was served:
//!
//! | Protocol | Served | Unknown | Failed |
//! |---|---|---|---|
//! | HTTP | 101, 2xx and 304 | A redirect | 5xx, or no complete response |
//! | TCP | The target has sent a byte | It has sent none | No connection, or a reset |
//! | UDP | The target has replied | It has not | An error, or an expected reply is missing |
//!
//! An unknown outcome is never a success. It counts against a target or a change only if other
//! targets, or the time before the change, show that such clients are usually served.

use std::ops::{Index, IndexMut};

use evenkeel_types::Reason;

/// The result of a request, a TCP connection or a datagram.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Outcome {
    /// The HTTP status that the client got; 0 if it got none.
    pub status: u16,
    /// Why the request ended.
    pub reason: Reason,
}

/// What an outcome means to the client.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OutcomeClass {
    /// The client was served.
    Succeeded,
    /// Nothing went wrong, but nothing shows that the client was served.
    Unknown,
    /// The client got a 4xx response, was shed in favour of others, or its connection was not accepted
    /// because of what it sent.
    Rejected,
    /// A target or the balancer failed.
    Failed,
    /// The request ended without a response, usually because its client left.
    Cancelled,
}

impl Outcome {
    /// A complete response of a target.
    pub const fn of_status(status: u16) -> Self {
        Self { status, reason: Reason::Finished }
    }

    /// An outcome without an HTTP status.
    pub const fn of_reason(reason: Reason) -> Self {
        Self { status: 0, reason }
    }

    /// Returns true if the client was sent to another URL.
    #[inline]
    pub const fn is_redirect(self) -> bool {
        matches!(self.status, 301..=303 | 307 | 308)
    }

    /// The reason decides before the status, because a response can fail after its head, and gRPC
    /// reports errors with status 200.
    pub fn class(self) -> OutcomeClass {
        match (self.reason, self.status) {
            // The client has stopped reading its response.
            (Reason::WriteTimeout, 1..400) => OutcomeClass::Succeeded,
            (Reason::BackendInvalid, _) => OutcomeClass::Failed,
            (Reason::ChallengeSolved | Reason::Asleep | Reason::Waking, _) => OutcomeClass::Unknown,
            (reason, _) if reason.is_shed() => OutcomeClass::Rejected,
            (reason, _) if reason.is_failure() => OutcomeClass::Failed,
            (reason, _) if reason.is_error() && reason.status() == 503 => OutcomeClass::Failed,
            (reason, _) if reason.is_error() => OutcomeClass::Rejected,
            (_, 500..) => OutcomeClass::Failed,
            (_, 400..) => OutcomeClass::Rejected,
            (Reason::NoReply, _) => OutcomeClass::Unknown,
            _ if self.is_redirect() => OutcomeClass::Unknown,
            (_, 1..) | (Reason::Finished, 0) => OutcomeClass::Succeeded,
            (_, 0) => OutcomeClass::Cancelled,
        }
    }
}

/// What a request spends time on.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Phase {
    /// Checking a password, or waiting for an authentication service.
    Authentication,
    /// Scripts and other filters, with the services that they call.
    Scripts,
    /// Waiting for the disk of the cache.
    Disk,
    /// Waiting until a target has capacity.
    Queue,
    /// Connecting to targets, including TLS.
    Connect,
    /// Waiting for the head of the target's response.
    #[default]
    Target,
    /// Waiting for the client to send or read a body.
    Client,
    /// The worker's own work, and waiting for a saturated worker.
    Worker,
}

impl Phase {
    /// Every phase, in the order of declaration.
    pub const ALL: [Self; 8] = [
        Self::Authentication,
        Self::Scripts,
        Self::Disk,
        Self::Queue,
        Self::Connect,
        Self::Target,
        Self::Client,
        Self::Worker,
    ];

    /// The name shown to users.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Authentication => "authentication",
            Self::Scripts => "scripts",
            Self::Disk => "disk",
            Self::Queue => "queue",
            Self::Connect => "connect",
            Self::Target => "target",
            Self::Client => "client",
            Self::Worker => "worker",
        }
    }
}

/// One number for each phase.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ByPhase([u64; Phase::ALL.len()]);

impl ByPhase {
    /// Adds the numbers of `other`.
    #[inline]
    pub fn add(&mut self, other: &Self) {
        for (sum, more) in self.0.iter_mut().zip(other.0) {
            *sum = sum.saturating_add(more);
        }
    }

    /// The phase with the largest number, apart from [`Phase::Client`].
    pub fn largest(&self) -> Phase {
        let phases = Phase::ALL.into_iter().filter(|phase| *phase != Phase::Client);
        phases.max_by_key(|phase| self[*phase]).unwrap_or_default()
    }

    /// The sum of all phases but [`Phase::Client`], for which the client itself is responsible.
    pub fn without_client(&self) -> u64 {
        self.0.iter().copied().fold(0, u64::saturating_add) - self[Phase::Client]
    }
}

impl Index<Phase> for ByPhase {
    type Output = u64;

    #[inline]
    fn index(&self, phase: Phase) -> &u64 {
        &self.0[phase as usize]
    }
}

impl IndexMut<Phase> for ByPhase {
    #[inline]
    fn index_mut(&mut self, phase: Phase) -> &mut u64 {
        &mut self.0[phase as usize]
    }
}

#[cfg(test)]
mod tests {
    use super::OutcomeClass::{Cancelled, Failed, Rejected, Succeeded, Unknown};
    use super::*;

    #[test]
    fn only_faults_of_targets_and_the_balancer_are_failures() {
        for (status, reason, class) in [
            (200, Reason::ClientReset, Succeeded),
            (200, Reason::WriteTimeout, Succeeded),
            (0, Reason::Finished, Succeeded),
            (304, Reason::Finished, Succeeded),
            (302, Reason::Finished, Unknown),
            (0, Reason::NoReply, Unknown),
            (0, Reason::ClientReset, Cancelled),
            (0, Reason::TlsFailed, Rejected),
            (505, Reason::BadVersion, Rejected),
            (404, Reason::Finished, Rejected),
            (503, Reason::QueueShed, Rejected),
            (503, Reason::QueueTimeout, Failed),
            (204, Reason::ChallengeSolved, Unknown),
            (500, Reason::Finished, Failed),
            (200, Reason::TargetClosedEarly, Failed),
            (200, Reason::AuthFailed, Failed),
        ] {
            assert_eq!(Outcome { status, reason }.class(), class, "{status} {reason}");
        }
    }
}
