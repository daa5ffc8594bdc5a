//! Tests of an attempt's outcome for each behaviour of the target and the client.

use evenkeel_http1::{Framing, Head, HeadLimits, Method, RequestInfo};
use tokio::join;

use super::*;
use crate::body::framing::{BodyDecoder, FramingMode};
use crate::fixture::Fixture;
use crate::upstream::connect::{ConnectOptions, Connector};
use evenkeel_test_support::memory::{run_virtual, settle};

const HEAD: &[u8] = b"GET / HTTP/1.1\r\nhost: a.example\r\n\r\n";

/// What happens after the request was sent.
#[derive(Debug, Clone, Copy)]
enum NextEvent {
    /// The target sends this.
    TargetSends(&'static str),
    TargetCloses,
    TargetResets,
    /// The target had closed before, unnoticed.
    TargetAlreadyClosed,
    /// The client sends this, then closes.
    ClientSendsAndCloses(&'static str),
    /// The client sends this, then waits.
    ClientSendsAndStalls(&'static str),
    ClientResets,
}

/// For both sides.
const LIMITS: HeadLimits = HeadLimits { head_bytes: 32 << 10, headers: 200, target_bytes: 0 };

use NextEvent::{
    ClientResets, ClientSendsAndCloses, ClientSendsAndStalls, TargetAlreadyClosed, TargetCloses,
    TargetResets, TargetSends,
};

/// The response status or the error, and the elapsed seconds.
fn outcome(reused: bool, body: Framing, then: NextEvent) -> (Result<u16, AttemptError>, u64) {
    run_virtual(async {
        let mut scene = Fixture::new();
        let lease = scene.lease();
        let drain = scene.world.drain.signal();
        let connector = Connector {
            shared: &scene.shared,
            lease: &lease,
            head: &Head::default(),
            cgi_params: None,
            client: None,
            options: ConnectOptions::default(),
        };
        let mut target = connector.open(lease.destination()).await.unwrap();
        target.reused = reused;
        let (_, far) = scene.world.network.accept().await;
        let mut far = Some(far);
        if matches!(then, TargetAlreadyClosed) {
            far = None;
        }
        let request = Message { head: &Head::from_text(HEAD), body: &[] };
        let decoder = BodyDecoder::of(body, &LIMITS, false);
        let mut upload =
            Transfer::new(request, decoder, FramingMode::PassThrough, &scene.shared.buffers);
        let mut recv_buffer = scene.shared.buffers.buffer();
        let listener = &scene.admitted.view.http.settings;
        let response_ctx = ResponseContext {
            request: RequestInfo { method: Method::Get, upgrade: false },
            limits: LIMITS,
            lenient: false,
            grpc: false,
            version: Version::Http11,
            keep_alive: true,
            websocket_accept: None,
        };
        let context = AttemptContext {
            shared: &scene.shared,
            lease: &lease,
            timeouts: RequestTimeouts { listener, route: None, grpc: None },
            drain: Some(&drain),
            requester: Requester::Client(&mut scene.client),
            request,
            expects_continue: false,
        };
        let clock = WaitClock::new(Instant::now(), None);
        let mut attempt = Attempt::new(context, &mut target, &mut upload, &mut recv_buffer, clock);
        let mut client = Some(scene.client_end);
        let happening = async {
            settle().await;
            assert!(far.as_ref().is_none_or(|far| far.take().starts_with(HEAD)));
            match (then, &far, &client) {
                (TargetSends(text), Some(far), _) => drop(far.write(text.as_bytes()).await),
                (ClientSendsAndCloses(text) | ClientSendsAndStalls(text), _, Some(client)) => {
                    drop(client.write(text.as_bytes()).await);
                }
                _ => {}
            }
            match then {
                TargetCloses => far = None,
                TargetResets => far.take().unwrap().reset(),
                ClientSendsAndCloses(_) => client.as_ref().unwrap().half_close(),
                ClientResets => client.take().unwrap().reset(),
                TargetSends(_) | ClientSendsAndStalls(_) | TargetAlreadyClosed => {}
            }
        };
        let (recv_buffer, ()) =
            join!(attempt.receive_response(&response_ctx, |_, _| ()), happening);
        (recv_buffer.map(|response| response.status), scene.world.now().as_secs())
    })
}

#[test]
fn target_errors_have_the_right_reason_and_retry_class() {
    use AttemptFailure::{Broken, Invalid, Stale, Timeout};
    let failed =
        |reason, failure, is_unread| Err(AttemptError::Target { reason, failure, is_unread });
    for (reused, then, expected, seconds) in [
        (false, TargetSends("HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n"), Ok(200), 0),
        (false, TargetCloses, failed(Reason::TargetClosedEarly, Broken, false), 0),
        (true, TargetCloses, failed(Reason::TargetClosedEarly, Stale, false), 0),
        (false, TargetAlreadyClosed, failed(Reason::TargetClosedEarly, Broken, true), 0),
        (true, TargetAlreadyClosed, failed(Reason::TargetClosedEarly, Stale, true), 0),
        (false, TargetResets, failed(Reason::TargetReset, Broken, false), 0),
        (true, TargetResets, failed(Reason::TargetReset, Stale, false), 0),
        (true, TargetSends("no HTTP\r\n"), failed(Reason::BadResponse, Invalid, false), 0),
        (true, TargetSends("HTTP/1.1 20"), failed(Reason::RequestTimeout, Timeout, false), 60),
        (false, ClientResets, Err(AttemptError::ClientGone(Reason::ClientReset)), 0),
    ] {
        assert_eq!(
            outcome(reused, Framing::None, then),
            (expected, seconds),
            "{then:?}, reused: {reused}"
        );
    }
}

#[test]
fn bad_request_bodies_are_client_errors() {
    for (body, then, expected, seconds) in [
        (
            Framing::Length(4),
            ClientSendsAndCloses("half"),
            // The request is complete, but its client may have left.
            AttemptError::Client(Reason::RequestTimeout),
            60,
        ),
        (
            Framing::Length(9),
            ClientSendsAndCloses("half"),
            AttemptError::ClientGone(Reason::ClientClosed),
            0,
        ),
        (
            Framing::Length(9),
            ClientSendsAndStalls("half"),
            AttemptError::Client(Reason::BodyTimeout),
            30,
        ),
        (Framing::Length(9), ClientResets, AttemptError::ClientGone(Reason::ClientReset), 0),
        (
            Framing::Chunked,
            ClientSendsAndStalls("no size\r\n"),
            AttemptError::Client(Reason::BadChunk),
            0,
        ),
        (
            Framing::Chunked,
            ClientSendsAndStalls("0\r\nno trailer\r\n\r\n"),
            AttemptError::Client(Reason::BadTrailer),
            0,
        ),
    ] {
        assert_eq!(outcome(false, body, then), (Err(expected), seconds), "{body:?} {then:?}");
    }
}
