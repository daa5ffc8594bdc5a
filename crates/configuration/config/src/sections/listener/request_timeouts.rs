//! The timeouts that result for a request from its listener and its route.

use std::time::Duration;

use crate::HttpSettings;
use evenkeel_policy::policies::edit::tables::timeouts::RouteTimeouts;

/// The timeouts that apply to one request. [`Duration::MAX`] means that there is no limit.
#[derive(Debug, Clone, Copy)]
pub struct RequestTimeouts<'a> {
    /// The settings of its listener.
    pub listener: &'a HttpSettings,
    /// The timeouts of its route.
    pub route: Option<&'a RouteTimeouts>,
    /// Its `grpc-timeout`.
    pub grpc: Option<Duration>,
}

impl RequestTimeouts<'_> {
    /// The longest pause within the request body.
    #[inline]
    pub fn body(&self) -> Duration {
        self.route.and_then(|route| route.body).unwrap_or(self.listener.body_timeout)
    }

    /// How long a receiver may accept no bytes.
    #[inline]
    pub fn write(&self) -> Duration {
        self.route.and_then(|route| route.write).unwrap_or(self.listener.write_timeout)
    }

    /// How long a client may accept no bytes of the response.
    #[inline]
    pub fn download(&self) -> Duration {
        let of_route = self.route.and_then(|route| route.write);
        of_route.unwrap_or_else(|| self.listener.client_write_timeout())
    }

    /// Whether [`Self::body`] is the default, which does not count delays of the client's line.
    pub fn is_body_default(&self) -> bool {
        self.route.is_none_or(|route| route.body.is_none())
            && self.listener.has_default_body_timeout()
    }

    /// The same for [`Self::download`].
    pub fn is_download_default(&self) -> bool {
        self.route.is_none_or(|route| route.write.is_none())
            && self.listener.has_default_download_timeout()
    }

    /// How long a target may accept no bytes of the request.
    pub fn send(&self) -> Duration {
        let of_route = self.route.and_then(|route| route.send);
        of_route.or(self.listener.send_timeout).unwrap_or_else(|| self.write())
    }

    /// The response timeout, as it is configured.
    #[inline]
    pub fn configured_response(&self) -> Duration {
        self.route.and_then(|route| route.response).unwrap_or(self.listener.response_timeout)
    }

    /// The response timeout, as the deadline of a gRPC call extends it.
    #[inline]
    pub fn response(&self) -> Duration {
        let Some(grpc) = self.grpc else { return self.configured_response() };
        let max = self.route.and_then(|route| route.max_grpc);
        grpc.min(max.unwrap_or(self.listener.max_grpc_timeout)).max(self.configured_response())
    }

    /// The longest pause within the response; `None`: the response timeout applies.
    #[inline]
    pub fn stream_idle(&self) -> Option<Duration> {
        let of_route = self.route.and_then(|route| route.stream_idle);
        of_route.or(self.listener.stream_idle_timeout).map(zero_as_unlimited)
    }

    /// The longest pause within an event stream; `None`: as in other responses.
    pub fn event_idle(&self) -> Option<Duration> {
        let of_route = self.route.and_then(|route| route.stream_idle.or(route.response));
        let inherited = self.listener.event_idle_timeout.filter(|_| of_route.is_none());
        let idle = self.route.and_then(|route| route.event_idle).or(inherited)?;
        Some(if self.grpc.is_some() { idle.max(self.response()) } else { idle })
    }

    /// The time until the response head over all attempts, if it is configured.
    #[inline]
    pub fn total(&self) -> Option<Duration> {
        let of_route = self.route.and_then(|route| route.total);
        of_route.or(self.listener.total_timeout).map(zero_as_unlimited)
    }

    /// The idle timeout after an upgrade, given that of the listener. `None`: no limit.
    pub fn upgraded_idle(&self, of_listener: Option<Duration>) -> Option<Duration> {
        let of_route = self.route.and_then(|route| route.stream_idle);
        of_route.or(of_listener).filter(|idle| !idle.is_zero())
    }
}

fn zero_as_unlimited(timeout: Duration) -> Duration {
    if timeout.is_zero() { Duration::MAX } else { timeout }
}
