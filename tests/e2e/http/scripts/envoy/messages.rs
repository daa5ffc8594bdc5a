//! The clients and targets, and what they see of a message.

#![expect(clippy::disallowed_types, reason = "tests are independent of the data plane")]

use std::collections::BTreeSet;
use std::io::Write as _;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

use aws_lc_rs::hmac;
use bytes::Bytes;
use data_encoding::BASE64URL_NOPAD;
use evenkeel_testkit::{Client, ScriptedServer, ServerConnection, WAIT_TIMEOUT};
use h2::RecvStream;
use h2::client::SendRequest;
use h2::server::SendResponse;
use http::{HeaderMap, Request, Response};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Runtime;

pub(super) const KINDS: [&str; 4] = ["empty", "sized", "chunked", "grpc"];
pub(super) const SECRET: &str = "the-secret-of-the-tokens-0123456789";
const COMPARED_FIELDS: [&str; 4] = ["x-a", "content-type", "grpc-status", "grpc-message"];

pub(super) type Facts = BTreeSet<String>;
type SharedFacts = Arc<Mutex<Facts>>;

pub(super) struct Targets {
    pub(super) http: ScriptedServer,
    pub(super) grpc: SocketAddr,
    /// About the last complete request.
    seen: SharedFacts,
    /// The gRPC target runs only while the gRPC client waits.
    runtime: Runtime,
}

pub(super) struct Clients {
    pub(super) control: Client,
    address: SocketAddr,
    http: Option<Client>,
    bearer: String,
    targets: Targets,
}

impl Targets {
    pub(super) fn start() -> Self {
        let seen = SharedFacts::default();
        let shared = Arc::clone(&seen);
        let http = ScriptedServer::start(move |connection| serve_http(connection, &shared));

        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let listener = runtime.block_on(TcpListener::bind("127.0.0.1:0")).unwrap();
        let grpc = listener.local_addr().unwrap();
        let shared = Arc::clone(&seen);
        runtime.spawn(async move {
            while let Ok((socket, _)) = listener.accept().await {
                tokio::spawn(serve_grpc(socket, Arc::clone(&shared)));
            }
        });
        Self { http, grpc, seen, runtime }
    }
}

impl Clients {
    pub(super) fn new(address: SocketAddr, targets: Targets) -> Self {
        Self { control: Client::connect(address), address, http: None, bearer: bearer(), targets }
    }

    /// Sends a request of this kind, which gets a response of the same kind.
    pub(super) fn exchange(&mut self, kind: &str, case: &str) -> Facts {
        let received = if kind == "grpc" {
            // The connection could time out while it is unused.
            self.http = None;

            let calling = async { tokio::time::timeout(WAIT_TIMEOUT, self.call(case)).await };
            self.targets.runtime.block_on(calling).expect(case).ok()
        } else {
            self.request(kind, case)
        };

        let mut facts = received.unwrap_or_else(|| ["client: cut off".to_owned()].into());
        facts.append(&mut self.targets.seen.lock().unwrap());
        facts
    }

    fn request(&mut self, kind: &str, case: &str) -> Option<Facts> {
        let mut client = self.http.take().unwrap_or_else(|| Client::connect(self.address));
        let fields = format!("host: a.test\r\nauthorization: {}\r\nx-case: {case}", self.bearer);
        client.send(format!("POST /{kind} HTTP/1.1\r\n{fields}\r\n{}", rest_of_message(kind)));

        let response = client.try_response("POST").ok()?;
        self.http = (!response.closes()).then_some(client);
        Some(facts_of("client", &response.status.to_string(), &response.headers, &response.body))
    }

    async fn call(&self, case: &str) -> Result<Facts, h2::Error> {
        let request = Request::post("http://a.test/grpc")
            .header("content-type", "application/grpc")
            .header("te", "trailers")
            .header("authorization", &self.bearer)
            .header("x-case", case)
            .header("x-a", "1");
        let mut sender = connect_grpc(self.address).await.ready().await?;
        let (response, mut upload) = sender.send_request(request.body(()).unwrap(), false)?;
        upload.send_data("text".into(), true)?;

        let (head, body) = response.await?.into_parts();
        read_stream("client", head.status.as_str(), &head.headers, body).await
    }
}

fn rest_of_message(kind: &str) -> &'static str {
    match kind {
        "empty" => "x-a: 1\r\ncontent-length: 0\r\n\r\n",
        "chunked" => "x-a: 1\r\ntransfer-encoding: chunked\r\n\r\n4\r\ntext\r\n0\r\n\r\n",
        _ => "x-a: 1\r\ncontent-length: 4\r\n\r\ntext",
    }
}

/// The path names the kind of the response.
fn serve_http(connection: ServerConnection, seen: &SharedFacts) {
    let mut reader = connection.into_reader();
    while let Ok(head) = reader.head() {
        let mut body = Vec::new();
        let framing = head.request_framing().unwrap();
        if reader.body(framing, &mut |piece| body.extend_from_slice(piece)).is_err() {
            return;
        }

        // The calls of scripts lack this header.
        if head.header("x-case").is_some() {
            *seen.lock().unwrap() = facts_of("target", head.word(1), &head.headers, &body);
        }
        let kind = head.word(1).split(['/', '?']).nth(1).unwrap();
        let response = format!("HTTP/1.1 200 OK\r\n{}", rest_of_message(kind));
        let _ = reader.stream().write_all(response.as_bytes());
    }
}

async fn connect_grpc(address: SocketAddr) -> SendRequest<Bytes> {
    let socket = TcpStream::connect(address).await.unwrap();
    socket.set_nodelay(true).unwrap();

    let (sender, connection) = h2::client::handshake(socket).await.unwrap();
    tokio::spawn(connection);
    sender
}

async fn serve_grpc(socket: TcpStream, seen: SharedFacts) -> Result<(), h2::Error> {
    socket.set_nodelay(true).unwrap();
    let mut connection = h2::server::handshake(socket).await?;
    while let Some(Ok((request, sender))) = connection.accept().await {
        tokio::spawn(serve_call(request, sender, Arc::clone(&seen)));
    }
    Ok(())
}

async fn serve_call(
    request: Request<RecvStream>,
    mut sender: SendResponse<Bytes>,
    seen: SharedFacts,
) -> Result<(), h2::Error> {
    let (head, body) = request.into_parts();
    let path = head.uri.path_and_query().unwrap().as_str();
    let facts = read_stream("target", path, &head.headers, body).await?;
    *seen.lock().unwrap() = facts;

    let response =
        Response::builder().header("content-type", "application/grpc").header("x-a", "1");
    let mut download = sender.send_response(response.body(()).unwrap(), false)?;
    download.send_data("text".into(), false)?;

    let mut trailers = HeaderMap::new();
    trailers.insert("grpc-status", 0_u16.into());
    download.send_trailers(trailers)
}

async fn read_stream(
    side: &str,
    first: &str,
    headers: &HeaderMap,
    mut stream: RecvStream,
) -> Result<Facts, h2::Error> {
    let mut body = Vec::new();
    while let Some(piece) = stream.data().await {
        body.extend_from_slice(&piece?);
    }
    let trailers = stream.trailers().await?.unwrap_or_default();

    let mut fields = Vec::new();
    for (place, map) in [("", headers), (" in the trailers", &trailers)] {
        for (name, value) in map {
            fields.push((name.to_string(), format!("{}{place}", value.to_str().unwrap())));
        }
    }
    Ok(facts_of(side, first, &fields, &body))
}

/// `first` is the path or the status.
fn facts_of(side: &str, first: &str, fields: &[(String, String)], body: &[u8]) -> Facts {
    let mut facts = Facts::from([
        format!("{side}: {first}"),
        format!("{side} body: [{}]", body.escape_ascii()),
    ]);
    for (name, value) in fields.iter().filter(|(name, _)| COMPARED_FIELDS.contains(&name.as_str()))
    {
        facts.insert(format!("{side} {name}: {value}"));
    }
    facts
}

fn bearer() -> String {
    let claims = r#"{"iss":"id","sub":"anna","groups":["a","b"],"exp":9999999999}"#;
    let signed = [r#"{"alg":"HS256"}"#, claims].map(|part| BASE64URL_NOPAD.encode(part.as_bytes()));
    let signed = signed.join(".");

    let signature =
        hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, SECRET.as_bytes()), signed.as_bytes());
    format!("Bearer {signed}.{}", BASE64URL_NOPAD.encode(signature.as_ref()))
}
