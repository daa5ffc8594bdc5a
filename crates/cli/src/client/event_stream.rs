//! Reads the admin API's server-sent events, each of which has one `data` line of JSON.

use std::time::Duration;

use evenkeel_http_client::{Bytes, Method, Response};
use serde::de::DeserializeOwned;
use tokio::runtime::Runtime;
use tokio::time::timeout;

use super::{ApiClient, ApiError};

/// The API sends a comment every 15 seconds, so a longer silence means a lost connection.
const IDLE_TIMEOUT: Duration = Duration::from_secs(45);
/// The longest line, and the longest error response.
const MAX_MESSAGE_BYTES: usize = 1 << 20;

/// An open stream.
pub(crate) struct EventStream<'c> {
    client: &'c ApiClient,
    runtime: &'c Runtime,
    response: Response,
    /// The beginning of a line whose end has not arrived.
    partial: Vec<u8>,
}

impl<'c> EventStream<'c> {
    /// Opens the stream at this path, on a new connection.
    pub(crate) fn open(client: &'c ApiClient, path: &str) -> Result<Self, ApiError> {
        let ended = || client.unreachable("the client has ended");
        let runtime = client.runtime.as_ref().ok_or_else(ended)?;

        let limit = client.timeouts.read;
        let response = runtime.block_on(async { timeout(limit, request(client, path)).await });
        let response = response.map_err(|_| ApiError::Timeout {
            url: client.url.clone(),
            seconds: limit.as_secs_f32(),
            maybe_done: false,
        })??;
        Ok(Self { client, runtime, response, partial: Vec::new() })
    }

    /// Waits for more data, and returns the events that it completes; `None` at the stream's end.
    pub(crate) fn read<T: DeserializeOwned>(&mut self) -> Result<Option<Vec<T>>, ApiError> {
        let reading = async { timeout(IDLE_TIMEOUT, self.response.next_chunk()).await };
        let Ok(Some(chunk)) = self.runtime.block_on(reading) else { return Ok(None) };

        let mut events = Vec::new();
        for piece in chunk.split_inclusive(|byte| *byte == b'\n') {
            self.partial.extend_from_slice(piece);
            if self.partial.len() > MAX_MESSAGE_BYTES {
                return Err(self.client.invalid_response("an event is too long"));
            }

            if piece.ends_with(b"\n") {
                if let Some(data) = self.partial.strip_prefix(b"data:") {
                    events.push(self.client.decode(data)?);
                }
                self.partial.clear();
            }
        }
        Ok(Some(events))
    }
}

async fn request(client: &ApiClient, path: &str) -> Result<Response, ApiError> {
    let connection_error = |error| client.connection_error(error);
    let request = client.request(&Method::GET, path, Bytes::new())?;
    let mut connection = client.connect().await?;
    connection.ready().await.map_err(connection_error)?;
    let response = connection.send(request).await.map_err(connection_error)?;

    let status = response.status;
    if !status.is_success() {
        let body = response.body(MAX_MESSAGE_BYTES).await.map_err(connection_error)?;
        return Err(client.rejection_error(status, &body));
    }
    if !response.header("content-type").is_some_and(|kind| kind.starts_with("text/event-stream")) {
        return Err(client.invalid_response("its response is not an event stream"));
    }
    Ok(response)
}
