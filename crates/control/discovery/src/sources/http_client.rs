//! A minimal HTTP client: one request per connection.

use std::time::Duration;

use evenkeel_config::limits::MAX_FILE_BYTES;
use evenkeel_net::{DialError, connect, connect_tls};
use evenkeel_tls::TlsConnector;
use evenkeel_types::Destination;
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::{Bytes, Incoming};
use hyper::client::conn::http1::{SendRequest, handshake};
use hyper::http::request::Builder;
use hyper::{HeaderMap, Request, StatusCode, header};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::task::AbortHandle;
use tokio::time::timeout;

/// How long a connection may take.
pub(super) const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a response may take, in addition to any long-poll wait.
pub(super) const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);

const CLIENT_USER_AGENT: &str = concat!("evenkeel/", env!("CARGO_PKG_VERSION"));

/// A client for one server.
pub(super) struct HttpClient {
    pub(super) destination: Destination,
    pub(super) peer: Option<TlsConnector>,
    /// The Host header.
    pub(super) host: String,
    pub(super) token: Option<String>,
}

/// A response whose body has not been read yet.
pub(super) struct HttpResponse {
    pub(super) status: StatusCode,
    pub(super) headers: HeaderMap,
    body: Incoming,
    /// Keeps the connection open.
    _sender: SendRequest<Full<Bytes>>,
    _connection: ConnectionGuard,
}

/// Ends the connection when dropped.
struct ConnectionGuard(AbortHandle);

impl Drop for ConnectionGuard {
    fn drop(&mut self) {
        self.0.abort();
    }
}

impl HttpClient {
    /// Sends a GET request, and waits for the response head for at most `wait` plus the connect and
    /// response timeouts.
    ///
    /// # Errors
    /// What went wrong, in one phrase.
    pub(super) async fn get(
        &self,
        path: &str,
        headers: &[(header::HeaderName, String)],
        wait: Duration,
    ) -> Result<HttpResponse, String> {
        let request = Request::get(path).header(header::ACCEPT, "application/json");
        let request =
            headers.iter().fold(request, |request, (name, value)| request.header(name, value));
        self.request(request, Bytes::new(), wait).await
    }

    /// Sends a request with this body, and waits like [`get`](Self::get).
    pub(super) async fn request(
        &self,
        request: Builder,
        body: Bytes,
        wait: Duration,
    ) -> Result<HttpResponse, String> {
        let mut request = request;
        for (name, value) in [(header::HOST, &*self.host), (header::USER_AGENT, CLIENT_USER_AGENT)]
        {
            if request.headers_ref().is_none_or(|own| !own.contains_key(&name)) {
                request = request.header(name, value);
            }
        }
        if let Some(token) = &self.token {
            request = request.header(header::AUTHORIZATION, format!("Bearer {token}"));
        }
        let request = request
            .body(Full::new(body))
            .map_err(|error| format!("the request failed: {error}"))?;
        let lookup_result =
            timeout(CONNECT_TIMEOUT + RESPONSE_TIMEOUT + wait, self.send(request)).await;
        lookup_result.unwrap_or_else(|_| Err("it did not respond in time".to_owned()))
    }

    async fn send(&self, request: Request<Full<Bytes>>) -> Result<HttpResponse, String> {
        let socket =
            connect(&self.destination).await.map_err(|error| describe_dial_error(&error))?;
        match &self.peer {
            None => exchange(socket, request).await,
            Some(peer) => {
                exchange(
                    connect_tls(socket, peer).await.map_err(|error| describe_dial_error(&error))?,
                    request,
                )
                .await
            }
        }
    }
}

/// Encodes a path segment or the value of a query parameter.
pub(super) fn percent_encode(text: &str) -> String {
    let encode = |byte: u8| match byte.is_ascii_alphanumeric() || b"._-".contains(&byte) {
        true => char::from(byte).to_string(),
        false => format!("%{byte:02X}"),
    };
    text.bytes().map(encode).collect()
}

fn describe_dial_error(error: &DialError) -> String {
    error.detail().unwrap_or_else(|| format!("it cannot be reached ({})", error.reason))
}

async fn exchange(
    wire: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    request: Request<Full<Bytes>>,
) -> Result<HttpResponse, String> {
    let failed = |error: hyper::Error| format!("it gave no valid response: {error}");
    let (mut sender, connection) = handshake(TokioIo::new(wire)).await.map_err(failed)?;
    let connection = tokio::spawn(async move { drop(connection.await) });
    let connection = ConnectionGuard(connection.abort_handle());
    let (head, body) = sender.send_request(request).await.map_err(failed)?.into_parts();
    Ok(HttpResponse {
        status: head.status,
        headers: head.headers,
        body,
        _sender: sender,
        _connection: connection,
    })
}

impl HttpResponse {
    /// The value of a header, if it is text.
    pub(super) fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name)?.to_str().ok()
    }

    /// Fails unless the status is 200.
    pub(super) fn require_ok(self) -> Result<Self, String> {
        if self.status == StatusCode::OK {
            Ok(self)
        } else {
            Err(format!("it responded with status {}", self.status))
        }
    }

    /// The whole body.
    pub(super) async fn body(self) -> Result<Bytes, String> {
        let Self { body, _sender, _connection, .. } = self;
        let read = timeout(RESPONSE_TIMEOUT, Limited::new(body, MAX_FILE_BYTES).collect()).await;
        let read = read.map_err(|_| "its response did not finish in time".to_owned())?;
        Ok(read.map_err(|error| format!("its response cannot be read: {error}"))?.to_bytes())
    }

    /// The next chunk of a possibly endless body; `None` at its end.
    pub(super) async fn next_chunk(&mut self) -> Option<Bytes> {
        loop {
            let frame = self.body.frame().await?.ok()?;
            if let Ok(data) = frame.into_data() {
                return Some(data);
            }
        }
    }
}
