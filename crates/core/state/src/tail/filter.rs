//! Which requests a watcher wants.

use std::net::IpAddr;
use std::ops::RangeInclusive;
use std::time::Duration;

use evenkeel_route::{Request, RouteConditions};

use super::text::RedactedText;

/// Conditions that must all be met. The default matches every request.
#[derive(Debug, Default)]
pub struct TailFilter {
    /// Host, path and client, as in a route.
    pub conditions: RouteConditions,
    /// The status must be in one of these; empty: any.
    pub statuses: Vec<RangeInclusive<u16>>,
    /// The least total time.
    pub min_duration: Duration,
}

impl TailFilter {
    pub(super) fn matches(&self, request: &TailCandidate<'_>) -> bool {
        let has_status = self.statuses.is_empty()
            || self.statuses.iter().any(|range| range.contains(&request.status));
        has_status && request.total >= self.min_duration && self.conditions.matches(request)
    }
}

/// What filters see of a request. Its text is redacted, or they could be used to guess credentials.
#[derive(Debug)]
pub struct TailCandidate<'r> {
    /// Method, host and path.
    pub text: &'r RedactedText<'r>,
    /// `None` on a Unix socket.
    pub client: Option<IpAddr>,
    /// The response's status.
    pub status: u16,
    /// How long it took.
    pub total: Duration,
}

impl Request for TailCandidate<'_> {
    fn host(&self) -> &str {
        self.text.host
    }

    fn path(&self) -> &str {
        &self.text.path
    }

    fn query(&self) -> &'static str {
        ""
    }

    fn method(&self) -> &str {
        self.text.method
    }

    fn has_header(&self, _name: &str, _fits: &dyn Fn(&[u8]) -> bool) -> bool {
        false
    }

    fn client(&self) -> Option<IpAddr> {
        self.client
    }
}
