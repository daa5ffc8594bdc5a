//! Probes of the gRPC health service.

use std::net::TcpStream;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use evenkeel_types::Reason;
use h2::RecvStream;
use h2::server::SendResponse;
use http::{HeaderMap, Request, Response};

use super::harness::Harness;
use super::origin::{Origin, hold};

const SERVING: &[u8] = &[0, 0, 0, 0, 2, 8, 1];
const NOT_SERVING: &[u8] = &[0, 0, 0, 0, 2, 8, 2];

/// How the server responds to each call.
#[derive(Debug, Clone, Copy)]
enum ServerBehavior {
    /// With this message, and status 0 in the trailers.
    Message(&'static [u8]),
    /// With this status in the head, and no message.
    Status(&'static str),
    /// With this message, but without a status.
    WithoutStatus(&'static [u8]),
    /// Like a server that does not speak gRPC, with this HTTP status.
    Http(u16),
}

/// An HTTP/2 server, and the requests it has received.
#[expect(clippy::disallowed_types, reason = "the server of a test is no part of the data plane")]
fn server(behavior: ServerBehavior) -> (Origin, Arc<Mutex<Vec<Request<Bytes>>>>) {
    let requests = Arc::new(Mutex::new(Vec::new()));
    let journal = Arc::clone(&requests);
    let serve = move |stream: TcpStream| {
        stream.set_nonblocking(true).unwrap();
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async {
            let stream = tokio::net::TcpStream::from_std(stream).unwrap();
            let Ok(mut connection) = h2::server::handshake(stream).await else { return };
            while let Some(Ok((request, respond))) = connection.accept().await {
                tokio::spawn(send_response(request, respond, behavior, Arc::clone(&journal)));
            }
        });
    };
    (Origin::new(serve), requests)
}

async fn send_response(
    request: Request<RecvStream>,
    mut respond: SendResponse<Bytes>,
    behavior: ServerBehavior,
    journal: Arc<Mutex<Vec<Request<Bytes>>>>,
) {
    let (head, mut body) = request.into_parts();
    let mut all = Vec::new();
    while let Some(Ok(piece)) = body.data().await {
        all.extend(piece);
    }
    journal.lock().unwrap().push(Request::from_parts(head, all.into()));
    let mut head = Response::new(());
    head.headers_mut().insert("content-type", "application/grpc+proto".parse().unwrap());
    match behavior {
        ServerBehavior::Message(message) => {
            let mut stream = respond.send_response(head, false).unwrap();
            stream.send_data(Bytes::from_static(message), false).unwrap();
            stream
                .send_trailers(HeaderMap::from_iter([(
                    "grpc-status".parse().unwrap(),
                    "0".parse().unwrap(),
                )]))
                .unwrap();
        }
        ServerBehavior::WithoutStatus(message) => {
            let mut stream = respond.send_response(head, false).unwrap();
            stream.send_data(Bytes::from_static(message), true).unwrap();
        }
        ServerBehavior::Status(status) => {
            head.headers_mut().insert("grpc-status", status.parse().unwrap());
            respond.send_response(head, true).unwrap();
        }
        ServerBehavior::Http(status) => {
            *head.status_mut() = status.try_into().unwrap();
            head.headers_mut().clear();
            respond.send_response(head, true).unwrap();
        }
    }
}

/// The first health state of a target with this check, and its reason.
async fn first_state(origin: &Origin, health: &str) -> (&'static str, Reason) {
    let lines = "interval = \"20s\"\ntimeout = \"20s\"\nrise = 1\nfall = 1";
    let pool = format!(
        "targets = [\"{}\"]\n[pool.POOL.health]\ncheck = \"grpc\"\n{lines}\n{health}",
        origin.addr
    );
    Harness::new(&[("p", pool)]).first_state().await
}

const UP: (&str, Reason) = ("up", Reason::ProbeSucceeded);

fn down(reason: Reason) -> (&'static str, Reason) {
    ("down", reason)
}

#[tokio::test]
async fn service_status_maps_to_state_and_reason() {
    for (behavior, expected) in [
        (ServerBehavior::Message(SERVING), UP),
        (ServerBehavior::Message(NOT_SERVING), down(Reason::ProbeNotServing)),
        // `UNKNOWN` is 0, which protobuf omits.
        (ServerBehavior::Message(&[0; 5]), down(Reason::ProbeNotServing)),
        (ServerBehavior::Status("5"), down(Reason::ProbeUnknownService)),
        (ServerBehavior::Status("12"), down(Reason::ProbeUnimplemented)),
        (ServerBehavior::Status("14"), down(Reason::ProbeFailed)),
        (ServerBehavior::Status("0"), down(Reason::ProbeFailed)),
        (ServerBehavior::Message(b"all is well"), down(Reason::ProbeFailed)),
        (ServerBehavior::Message(&[b'x'; 5000]), down(Reason::ProbeFailed)),
        (ServerBehavior::WithoutStatus(SERVING), down(Reason::ProbeFailed)),
        (ServerBehavior::Http(404), down(Reason::ProbeStatus)),
        (ServerBehavior::Http(200), down(Reason::ProbeFailed)),
    ] {
        assert_eq!(first_state(&server(behavior).0, "").await, expected, "{behavior:?}");
    }
}

#[tokio::test]
async fn target_without_http2_is_down() {
    let http1 = Origin::http("HTTP/1.1 400 Bad Request\r\n\r\n");
    assert_eq!(first_state(&http1, "").await, down(Reason::ProbeFailed));
}

#[tokio::test]
async fn silent_target_times_out() {
    let silent = Origin::new(hold);
    let health = "interval = \"500ms\"\ntimeout = \"500ms\"";
    let pool = format!(
        "targets = [\"{}\"]\n[pool.POOL.health]\ncheck = \"grpc\"\nfall = 1\n{health}",
        silent.addr
    );
    assert_eq!(Harness::new(&[("p", pool)]).first_state().await, down(Reason::ProbeTimeout));
}

#[tokio::test]
async fn call_follows_the_configuration() {
    let (origin, requests) = server(ServerBehavior::Message(SERVING));
    assert_eq!(first_state(&origin, "").await, UP);
    assert_eq!(first_state(&origin, "service = \"a.v1.B\"\nhost = \"app.example.com\"").await, UP);
    let requests = requests.lock().unwrap();
    let field =
        |index: usize, name: &str| requests[index].headers()[name].to_str().unwrap().to_owned();
    let uri = |authority: &str| format!("http://{authority}/grpc.health.v1.Health/Check");
    assert_eq!(requests[0].uri().to_string(), uri(&origin.addr.to_string()));
    assert_eq!(requests[1].uri().to_string(), uri("app.example.com"));
    assert_eq!(
        (field(0, "te"), field(0, "content-type")),
        ("trailers".into(), "application/grpc".into())
    );
    assert_eq!(requests[0].body()[..], [0; 5]);
    assert_eq!(requests[1].body()[..], *b"\0\0\0\0\x08\x0a\x06a.v1.B");
}
