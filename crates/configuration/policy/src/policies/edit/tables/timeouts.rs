//! `[listener.NAME.route.timeouts]`.

use std::time::Duration;

use evenkeel_schema::prelude::*;

const BEFORE_ROUTING: &str = "it applies before a route is known: set it in [listener.NAME.timeouts]; \
    if the file has only sites, add [listener.https] with bind = \":443\", protocol = \"http\" and tls.automatic = true";

section! {
    /// Replaces timeouts of the listener for the requests of this route. The others stay as they
    /// are in `[listener.NAME.timeouts]`.
    ROUTE_TIMEOUTS: RouteTimeoutsKeys = "listener.NAME.route.timeouts", alone response;
    #[derive(Default)]
    pub struct RouteTimeouts;

    /// Between two reads of a request body.
    pub body: Option<Duration> = inherited_wait();
    /// From the end of the request to the response head, for each attempt.
    pub response: Option<Duration> = inherited_wait();
    /// The longest pause after a response has begun. For WebSocket and other upgraded connections,
    /// it replaces the listener's `idle_timeout`.
    pub stream_idle: Option<Duration> = inherited_wait().zero_is("no limit");
    /// The longest pause in an event stream or a gRPC stream. Without this key, the route's
    /// `stream_idle` or `response` if one is set.
    pub event_idle: Option<Duration> = inherited_wait();
    /// From the request head to the response head, over all attempts and without the upload.
    pub total: Option<Duration> = inherited_wait().zero_is("no limit");
    /// The `grpc-timeout` of a call extends `response` up to this time.
    pub max_grpc: Option<Duration> = inherited_wait().zero_is("it extends nothing");
    /// While the receiver accepts no data.
    pub write: Option<Duration> = inherited_wait();
    /// While a target accepts no data of a request.
    pub send: Option<Duration> = inherited_wait();
    ! header = BEFORE_ROUTING;
    ! keep_alive = BEFORE_ROUTING;
}

impl RouteTimeouts {
    /// These timeouts, with unset ones taken from `outer`.
    pub fn within(&self, outer: &Self) -> Self {
        Self {
            body: self.body.or(outer.body),
            response: self.response.or(outer.response),
            stream_idle: self.stream_idle.or(outer.stream_idle),
            event_idle: self.event_idle.or(outer.event_idle),
            total: self.total.or(outer.total),
            max_grpc: self.max_grpc.or(outer.max_grpc),
            write: self.write.or(outer.write),
            send: self.send.or(outer.send),
        }
    }

    /// Whether the route leaves all of them to the listener.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}
