//! A client of the admin API: plain HTTP/1.1 over TCP or a unix socket.
//!
//! One connection serves all calls of a subcommand, and is replaced if the server closes it. No
//! call takes longer than its [`Timeouts`], whatever the server does.

mod error;
mod event_stream;
#[cfg(test)]
mod tests;

use std::io;
use std::time::Duration;

use evenkeel_admin_api::{ErrorBody, NODE_HEADER, OUTLASTS_HEADER, Outlasts, PREFIX, Status};
use evenkeel_http_client::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE, HOST, HeaderValue};
use evenkeel_http_client::{Bytes, Connection, Error, Method, Request, StatusCode};
use evenkeel_telemetry::humanize::cause;
use evenkeel_types::Reason;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::runtime::Runtime;

pub(crate) use error::ApiError;
pub(crate) use event_stream::EventStream;

use crate::api_access::{AdminToken, ApiUrl};
use crate::cli::GlobalArgs;
use crate::output::{self, CliError};

/// The timeouts of one call.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Timeouts {
    /// For connecting, and for reading the state.
    pub(crate) read: Duration,
    /// For a change, which may have to read, check and build a whole configuration.
    pub(crate) change: Duration,
}

/// The API serves reads from memory, so a slow one means that the process is not working. Giving up
/// on a change would not undo it, so that timeout allows for a large reload on a busy machine.
const DEFAULT_TIMEOUTS: Timeouts =
    Timeouts { read: Duration::from_secs(5), change: Duration::from_secs(120) };

/// The maximum response size. The largest response is a busy process's list of connections, at
/// about 200 bytes each.
const MAX_RESPONSE_BYTES: usize = 256 << 20;

/// A client of one process's admin API.
#[derive(Debug)]
pub(crate) struct ApiClient {
    url: ApiUrl,
    token: Option<AdminToken>,
    timeouts: Timeouts,
    /// Another node of the cluster that should handle the requests.
    node: Option<String>,
    connection: Option<Connection>,
    /// What the last change outlasts, if the API has said so.
    outlasts: Option<Outlasts>,
    /// `Some` until dropped.
    runtime: Option<Runtime>,
}

impl ApiClient {
    /// A client for the address and token given by the command line and the environment. Does not
    /// connect yet.
    ///
    /// # Errors
    /// If the address or token in the environment is invalid.
    pub(crate) fn new(global: &GlobalArgs) -> Result<Self, CliError> {
        let url = match global.api.first() {
            Some(url) => url.clone(),
            None => ApiUrl::from_environment().map_err(CliError::usage)?,
        };
        Self::at(url, global)
    }

    /// A client for each `--api`, with the text that precedes its messages if there are several.
    pub(crate) fn for_each_api(global: &GlobalArgs) -> Result<Vec<(Self, String)>, CliError> {
        // The parser drops those before the subcommand if there are some after it.
        let is_api = |word: &std::ffi::OsString| {
            matches!(word.to_string_lossy().split('=').next(), Some("--api" | "--admin-url"))
        };
        if std::env::args_os().filter(is_api).count() > global.api.len() {
            return Err(CliError::usage("write every --api after the subcommand"));
        }

        if global.api.len() < 2 {
            return Ok(vec![(Self::new(global)?, String::new())]);
        }
        let named = |url: &ApiUrl| Ok((Self::at(url.clone(), global)?, format!("{url}: ")));
        global.api.iter().map(named).collect()
    }

    /// Like [`ApiClient::new`], for this address.
    pub(crate) fn at(url: ApiUrl, global: &GlobalArgs) -> Result<Self, CliError> {
        let token = global.token.clone().or_else(AdminToken::from_environment);
        let token = token.or_else(|| AdminToken::of_service(&url));
        if token.as_ref().is_some_and(|token| token.bearer().is_none()) {
            return Err(CliError::usage(
                "the admin token has characters that are not allowed in an HTTP header; see --token and EVENKEEL_ADMIN_TOKEN",
            ));
        }
        Self::with_url(url, token, DEFAULT_TIMEOUTS).map_err(|error| {
            CliError::failed(format!("cannot start the client: {}", cause(&error)))
        })
    }

    /// A client for this address.
    pub(crate) fn with_url(
        url: ApiUrl,
        token: Option<AdminToken>,
        timeouts: Timeouts,
    ) -> io::Result<Self> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        Ok(Self {
            url,
            token,
            timeouts,
            node: None,
            connection: None,
            outlasts: None,
            runtime: Some(runtime),
        })
    }

    /// Directs further requests to this node of the cluster; `None` for the process itself.
    pub(crate) fn set_node(&mut self, node: Option<&impl ToString>) {
        self.node = node.map(ToString::to_string);
    }

    /// Reads the resource at this path.
    ///
    /// # Errors
    /// See [`ApiError`].
    pub(crate) fn read<T: DeserializeOwned>(&mut self, path: &str) -> Result<T, ApiError> {
        let response = self.call(&Method::GET, path, None)?;
        self.decode(&response)
    }

    /// Like [`ApiClient::read`], but a resource that is not found is empty. The running process may
    /// be older than this program, or have removed the resource since it was listed.
    pub(crate) fn read_or_default<T: DeserializeOwned + Default>(
        &mut self,
        path: &str,
    ) -> Result<T, ApiError> {
        match self.read(path) {
            Err(error) if error.is(Reason::NotFound) => Ok(T::default()),
            read => read,
        }
    }

    /// Makes a change, and returns the response body.
    ///
    /// # Errors
    /// See [`ApiError`].
    pub(crate) fn change(&mut self, change: ChangeRequest<'_>) -> Result<Bytes, ApiError> {
        let response = match self.call(&change.method, change.path, change.body.clone()) {
            // It may have waited for an upgrade. Nothing was changed, and a new connection reaches
            // the new process.
            Err(error) if error.is(Reason::Draining) => {
                self.connection = None;
                self.call(&change.method, change.path, change.body)
            }
            done => done,
        }?;

        if self.outlasts == Some(Outlasts::Reload)
            && let Ok(Status { storage_error: Some(why), .. }) =
                self.read(&format!("{PREFIX}/status"))
        {
            output::warning(&output::sanitize(&format!("this will not outlast a restart: {why}")));
        }
        Ok(response)
    }

    /// What the last change outlasts, if the API has said so.
    pub(crate) fn outlasts(&self) -> Option<Outlasts> {
        self.outlasts
    }

    /// Makes a change, and decodes the response.
    ///
    /// # Errors
    /// See [`ApiError`].
    pub(crate) fn submit<T: DeserializeOwned>(
        &mut self,
        change: ChangeRequest<'_>,
    ) -> Result<T, ApiError> {
        let response = self.change(change)?;
        self.decode(&response)
    }

    fn decode<T: DeserializeOwned>(&self, body: &[u8]) -> Result<T, ApiError> {
        serde_json::from_slice(body)
            .map_err(|error| self.invalid_response(&format!("unexpected response body: {error}")))
    }

    fn call(
        &mut self,
        method: &Method,
        path: &str,
        body: Option<String>,
    ) -> Result<Bytes, ApiError> {
        // Taken out for the call, because the future borrows the client.
        let Some(runtime) = self.runtime.take() else {
            return Err(self.unreachable("the client has ended"));
        };
        let is_read = *method == Method::GET;
        let limit = if is_read { self.timeouts.read } else { self.timeouts.change };
        let response = runtime.block_on(async {
            let call = self.send(method, path, body.unwrap_or_default());
            tokio::time::timeout(limit, call).await
        });
        self.runtime = Some(runtime);
        match response {
            Ok(response) => response,
            Err(_) => {
                // Otherwise a late response would be mistaken for that of the next call.
                self.connection = None;
                Err(ApiError::Timeout {
                    url: self.url.clone(),
                    seconds: limit.as_secs_f32(),
                    maybe_done: !is_read,
                })
            }
        }
    }

    async fn send(&mut self, method: &Method, path: &str, body: String) -> Result<Bytes, ApiError> {
        let body = Bytes::from(body);
        let kept = self.connection.take();
        if let Some(connection) = kept.filter(|connection| !connection.is_closed()) {
            match self.exchange(connection, method, path, body.clone()).await {
                // The server closed the connection as the request was sent. Reading can be
                // repeated.
                Err(ApiError::ConnectionClosed { .. }) if *method == Method::GET => {}
                done => return done,
            }
        }
        let limit = self.timeouts.read;
        let connected = tokio::time::timeout(limit, self.connect()).await;
        let late = |_| self.unreachable(&format!("no connection within {} s", limit.as_secs_f32()));
        let connection = connected.map_err(late)??;
        self.exchange(connection, method, path, body).await
    }

    async fn exchange(
        &mut self,
        mut connection: Connection,
        method: &Method,
        path: &str,
        body: Bytes,
    ) -> Result<Bytes, ApiError> {
        let connection_error = |error| self.connection_error(error);
        connection.ready().await.map_err(connection_error)?;
        let request = self.request(method, path, body)?;
        let response = connection.send(request).await.map_err(connection_error)?;
        let status = response.status;
        let word = response.headers.get(OUTLASTS_HEADER);
        let outlasts = word.and_then(|word| Outlasts::parse(word.as_bytes()));
        let (body, connection) =
            response.finish(MAX_RESPONSE_BYTES).await.map_err(connection_error)?;

        if *method != Method::GET {
            self.outlasts = outlasts;
        }
        self.connection = Some(connection);
        if status.is_success() { Ok(body) } else { Err(self.rejection_error(status, &body)) }
    }

    fn request(
        &self,
        method: &Method,
        path: &str,
        body: Bytes,
    ) -> Result<Request<Bytes>, ApiError> {
        let mut request = Request::builder()
            .method(method)
            .uri(format!("{}{path}", self.url.prefix()))
            .header(HOST, self.url.host())
            .header(ACCEPT, HeaderValue::from_static("application/json"));
        if !body.is_empty() {
            let resource = path.split('?').next().and_then(|path| path.strip_prefix(PREFIX));
            let is_config = matches!(resource, Some("/config" | "/fleet/config"));
            let kind = if is_config { "application/toml" } else { "application/json" };
            request = request.header(CONTENT_TYPE, HeaderValue::from_static(kind));
        }
        if let Some(node) = &self.node {
            request = request.header(NODE_HEADER, node);
        }
        if let Some(bearer) = self.token.as_ref().and_then(AdminToken::bearer) {
            request = request.header(AUTHORIZATION, bearer);
        }
        request
            .body(body)
            .map_err(|_| self.unreachable("no valid request can be built from the address"))
    }

    #[expect(clippy::disallowed_types, reason = "a client of its own, not the data plane")]
    async fn connect(&self) -> Result<Connection, ApiError> {
        let unreachable = |error: io::Error| self.unreachable(&cause(&error));
        let connection = match &self.url {
            ApiUrl::Tcp { host, .. } => {
                let stream = tokio::net::TcpStream::connect(host).await;
                Connection::new(stream.map_err(unreachable)?).await
            }
            ApiUrl::Unix(path) => {
                let stream = tokio::net::UnixStream::connect(path).await;
                Connection::new(stream.map_err(unreachable)?).await
            }
        };
        connection.map_err(|error| self.connection_error(error))
    }

    fn rejection_error(&self, status: StatusCode, body: &[u8]) -> ApiError {
        let url = self.url.clone();
        if status == StatusCode::UNAUTHORIZED {
            return ApiError::Unauthorized { url, had_token: self.token.is_some() };
        }
        match serde_json::from_slice::<ErrorBody>(body) {
            Ok(body) => ApiError::Rejected(Box::new(body.error)),
            Err(_) => self.invalid_response(&format!("it responded with {status}")),
        }
    }

    fn unreachable(&self, cause: &str) -> ApiError {
        ApiError::Unreachable { url: self.url.clone(), cause: cause.to_owned() }
    }

    fn connection_error(&self, error: Error) -> ApiError {
        match error {
            Error::NotHttp(_) => self.invalid_response("it does not speak HTTP"),
            Error::Body(error) => {
                self.invalid_response(&format!("its response was cut off: {error}"))
            }
            _ => ApiError::ConnectionClosed { url: self.url.clone() },
        }
    }

    fn invalid_response(&self, cause: &str) -> ApiError {
        ApiError::InvalidResponse { url: self.url.clone(), cause: cause.to_owned() }
    }
}

impl Drop for ApiClient {
    fn drop(&mut self) {
        // Do not wait for a name look-up that hangs.
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

/// A request that changes something.
#[derive(Debug)]
pub(crate) struct ChangeRequest<'p> {
    method: Method,
    path: &'p str,
    body: Option<String>,
}

impl<'p> ChangeRequest<'p> {
    /// Any request.
    pub(crate) fn new(method: Method, path: &'p str, body: Option<String>) -> Self {
        Self { method, path, body }
    }

    /// A POST without a body.
    pub(crate) fn post(path: &'p str) -> Self {
        Self { method: Method::POST, path, body: None }
    }

    /// A PUT of this text.
    pub(crate) fn put(path: &'p str, text: String) -> Self {
        Self { method: Method::PUT, path, body: Some(text) }
    }

    /// A PATCH.
    pub(crate) fn patch(path: &'p str) -> Self {
        Self { method: Method::PATCH, path, body: None }
    }

    /// A DELETE.
    pub(crate) fn delete(path: &'p str) -> Self {
        Self { method: Method::DELETE, path, body: None }
    }

    /// Adds this body.
    pub(crate) fn with_json(self, body: &impl Serialize) -> Self {
        // Cannot fail, as the API's types have only maps with text keys.
        Self { body: serde_json::to_string(body).ok(), ..self }
    }
}
