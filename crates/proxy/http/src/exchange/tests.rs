//! Tests of what happens to a request after a failed attempt.

use evenkeel_http1::{Method, Version};

use super::*;
use crate::body::filter_chain::BodyFilters;
use crate::filters::FilterState;
use crate::fixture::Fixture;
use crate::message::request_context::{RequestClient, RouteMatch};
use evenkeel_test_support::memory::run_virtual;

/// The retry decision, and the response that the client gets, if any.
#[derive(Debug, PartialEq, Eq)]
enum Outcome {
    RetrySameTarget,
    RetryOtherTarget,
    Responded(u16, Reason),
    ClientGone(Reason),
}

/// `is_complete`: the request can be sent again.
fn outcome_of(method: Method, is_complete: bool, error: AttemptError) -> Outcome {
    run_virtual(async {
        let mut scene = Fixture::new();
        let lease = scene.lease();
        let drain = scene.world.drain.signal();
        let view = scene.admitted.view.clone();
        let mut search = TargetSelector::new(scene.pool(), scene.admitted.live.client);
        let mut request = Request {
            method,
            version: Version::Http11,
            framing: Framing::None,
            keep_alive: true,
            is_last: false,
            upgrade: false,
            websocket_accept: None,
            expects_continue: false,
            connection_auth: None,
            prefers_html: false,
            grpc: None,
            response_text: None,
            filter_state: FilterState::default(),
            client: RequestClient::default(),
            route_match: RouteMatch::Default,
            pool_index: 0,
            split_draw: evenkeel_state::SplitDraw::default(),
            affinity_key: None,
            outgoing: scene.shared.buffers.head(),
            body: None,
            body_filters: BodyFilters::default(),
            is_replayable: is_complete,
            trace: None,
            logged: None,
        };
        let now = Instant::now();
        let mut bound = None;
        let mut exchange = Exchange {
            shared: &scene.shared,
            admitted: &scene.admitted,
            view: &view,
            client: &mut scene.client,
            drain: &drain,
            request: &mut request,
            pinned: &mut bound,
            start_offsets: (0, 0),
            started: now,
            ended: now,
            stats: RequestStats::default(),
            fetch: None,
        };
        let outcome = exchange.handle_attempt_error(&mut search, &lease, error).await;
        let status = exchange.stats.status;
        let reason = exchange.stats.reason;
        let received = String::from_utf8(scene.client_end.take()).unwrap();
        match outcome {
            AttemptOutcome::RetrySameTarget => Outcome::RetrySameTarget,
            AttemptOutcome::RetryOtherTarget => Outcome::RetryOtherTarget,
            AttemptOutcome::Done(ConnectionNext::KeepAlive) => {
                assert!(received.starts_with(&format!("HTTP/1.1 {status} ")), "{received}");
                Outcome::Responded(status, reason.unwrap())
            }
            AttemptOutcome::Done(next) => {
                assert_eq!((next, &*received), (ConnectionNext::Close, ""));
                Outcome::ClientGone(reason.unwrap())
            }
        }
    })
}

#[test]
fn retries_only_when_it_is_safe() {
    use AttemptFailure::{Broken, Dial, Invalid, Stale};
    use Method::{Get, Post, Put};
    use Outcome::{ClientGone, Responded, RetryOtherTarget, RetrySameTarget};
    let failed = |failure, is_unread| AttemptError::Target {
        reason: Reason::TargetClosedEarly,
        failure,
        is_unread,
    };
    let responded = || Responded(502, Reason::TargetClosedEarly);
    for (method, is_complete, error, expected) in [
        (Get, true, failed(Broken, false), RetryOtherTarget),
        (Post, true, failed(Broken, false), responded()),
        (Post, true, failed(Broken, true), RetryOtherTarget),
        (Put, false, failed(Broken, true), responded()),
        (Get, true, failed(Stale, false), RetrySameTarget),
        (Post, true, failed(Stale, true), RetrySameTarget),
        (Post, true, failed(Stale, false), responded()),
        (Post, true, failed(Dial, true), RetryOtherTarget),
        (Get, true, failed(Invalid, false), responded()),
        (Get, true, AttemptError::Client(Reason::BodyTimeout), Responded(408, Reason::BodyTimeout)),
        (Get, true, AttemptError::ClientGone(Reason::ClientReset), ClientGone(Reason::ClientReset)),
    ] {
        assert_eq!(
            outcome_of(method, is_complete, error),
            expected,
            "{method:?}, whole: {is_complete}, {error:?}"
        );
    }
}
