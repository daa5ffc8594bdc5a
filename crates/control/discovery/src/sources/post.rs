//! Sends reports to an HTTP server.

use std::sync::Arc;
use std::time::Duration;

use evenkeel_config::ServiceUrl;
use evenkeel_state::Registry;
use hyper::body::Bytes;
use hyper::{Request, StatusCode};
use tokio::sync::Mutex;

use super::remote_service::{NameResolver, RemoteService};
use crate::dns::client_cache::DnsClientCache;

/// A server that takes reports by `POST`.
pub struct PostClient {
    service: RemoteService,
}

/// Why a report was not accepted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PostError {
    /// A short description.
    pub why: String,
    /// Whether a retry may succeed.
    pub is_temporary: bool,
    /// The header `Retry-After`.
    pub retry_after: Option<String>,
    /// The body of the response, if there is one.
    pub body: Vec<u8>,
}

impl PostClient {
    /// Does not connect yet.
    pub fn new(endpoint: &ServiceUrl, registry: Arc<Registry>) -> Self {
        let names = NameResolver::new(registry, Arc::new(Mutex::new(DnsClientCache::new())));
        Self { service: RemoteService::of(endpoint, names) }
    }

    /// Sends one report to this path, and returns the body of the response. Of several headers
    /// with one name, the last one counts.
    ///
    /// # Errors
    /// Why the server has not accepted it.
    pub async fn send(
        &self,
        path: &str,
        headers: impl Iterator<Item = (&str, &str)>,
        body: Bytes,
        timeout: Duration,
    ) -> Result<Bytes, PostError> {
        let lost = |why| PostError { why, is_temporary: true, retry_after: None, body: Vec::new() };
        let mut request = Request::post(path);
        for (name, value) in headers {
            if let Some(earlier) = request.headers_mut() {
                earlier.remove(name);
            }
            request = request.header(name, value);
        }
        let sending = async { self.service.client().await?.request(request, body, timeout).await };
        let reply = tokio::time::timeout(timeout, sending).await;
        let reply =
            reply.unwrap_or_else(|_| Err("it did not respond in time".to_owned())).map_err(lost)?;
        let status = reply.status;
        let retry_after = reply.header("retry-after").map(str::to_owned);
        // The status alone tells whether the report was accepted.
        let body = reply.body().await.unwrap_or_default();
        match status {
            status if status.is_success() => Ok(body),
            status => Err(PostError {
                why: format!("it responded with status {status}"),
                retry_after,
                body: body.into(),
                // As the specification of OTLP says.
                is_temporary: matches!(
                    status,
                    StatusCode::TOO_MANY_REQUESTS
                        | StatusCode::BAD_GATEWAY
                        | StatusCode::SERVICE_UNAVAILABLE
                        | StatusCode::GATEWAY_TIMEOUT
                ),
            }),
        }
    }
}
