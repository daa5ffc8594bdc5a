//! Sends the requests of a provider, within its rate limit, and keeps its secrets out of errors.

use std::sync::atomic::{AtomicI64, Ordering::Relaxed};
use std::time::{Duration, SystemTime};

use data_encoding::BASE64;
use evenkeel_config::{DnsChallenge, ServiceUrl};
use evenkeel_http_client::Bytes;
use evenkeel_types::percent::encode_component;
use http::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE};
use http::{Method, Request, Response, StatusCode};
use serde_json::Value;
use tokio::time::sleep;

use super::error::ApiError;
use crate::clock::{unix_time, wall_time};
use crate::error::printable;
use crate::network::{Reply, SendError};
use crate::retry_after::retry_after;
use crate::schedule::{DAY, MINUTE};

/// If a rate limit lasts longer, in seconds, the attempt fails, so that it holds up no other.
const MAX_WAIT: i64 = 90;
/// For status 429 without a time.
const DEFAULT_WAIT: i64 = MINUTE;
const JSON: &str = "application/json";

pub(crate) trait HttpSender: Sync {
    /// A response is a success, whatever its status.
    fn exchange<'r>(
        &'r self,
        url: &'r ServiceUrl,
        request: Request<Bytes>,
    ) -> Reply<'r, Response<Bytes>, SendError>;
}

/// The rate limit of one API.
#[derive(Default)]
pub(super) struct Pace {
    /// In seconds since 1970.
    blocked_until: AtomicI64,
}

/// The API of one issuer.
pub(super) struct Api<'a> {
    pub(super) sender: &'a dyn HttpSender,
    pub(super) dns: &'a DnsChallenge,
    pub(super) endpoint: &'a ServiceUrl,
    pub(super) interval: Duration,
    pub(super) pace: &'a Pace,
}

pub(super) struct ApiRequest {
    pub(super) method: Method,
    /// What follows the endpoint, with the query.
    pub(super) path: String,
    pub(super) authorization: Option<String>,
    pub(super) body: Option<Value>,
}

pub(super) struct ApiResponse {
    pub(super) status: StatusCode,
    pub(super) text: String,
    /// Null if the body is not JSON.
    pub(super) json: Value,
}

impl Api<'_> {
    /// The content of `token`.
    pub(super) fn token(&self) -> &str {
        self.dns.api_token.as_ref().map_or("", |token| &token.0)
    }

    /// The content of `secret`.
    pub(super) fn secret(&self) -> &str {
        self.dns.key.as_ref().map_or("", |secret| &secret.0)
    }

    /// `user` and `secret`, as Basic authentication sends them.
    pub(super) fn basic_credentials(&self) -> Option<String> {
        let user = self.dns.user.as_ref()?;
        Some(BASE64.encode(format!("{user}:{}", self.secret()).as_bytes()))
    }

    /// Status 429, redirects and server errors are errors here. The provider handles all others.
    pub(super) async fn send(&self, request: ApiRequest) -> Result<ApiResponse, ApiError> {
        self.wait_for_rate_limit().await?;

        let text = format!("{}{}", self.endpoint.url.trim_end_matches('/'), request.path);
        let url = self.endpoint.with_url(&text).ok_or(ApiError::InvalidRequest)?;
        let request = http_request(&text, request).map_err(|_| ApiError::InvalidRequest)?;
        let response = self.sender.exchange(&url, request).await;
        sleep(self.interval).await;

        let response =
            response.map_err(|error| ApiError::Unreachable(self.redact(&error.to_string())))?;
        let status = response.status();
        if status == StatusCode::TOO_MANY_REQUESTS {
            let seconds = requested_wait(&response).unwrap_or(DEFAULT_WAIT).clamp(0, DAY);
            // One more second, since the current one has begun.
            self.pace.blocked_until.store(unix_time() + seconds + 1, Relaxed);
            return Err(rate_limited(seconds));
        }

        if status.is_server_error() {
            return Err(ApiError::Unavailable(status));
        }
        if status.is_redirection() {
            return Err(ApiError::Redirected(status));
        }

        let text = String::from_utf8_lossy(response.body()).into_owned();
        Ok(ApiResponse { status, json: serde_json::from_str(&text).unwrap_or_default(), text })
    }

    /// The usual meaning of a status. `message` is the provider's own text.
    pub(super) fn rejection(&self, status: StatusCode, message: &str) -> ApiError {
        let detail = self.detail(status, message);
        match status {
            StatusCode::UNAUTHORIZED => ApiError::Credentials(detail),
            StatusCode::FORBIDDEN => ApiError::Permission(detail),
            _ => ApiError::Rejected(detail),
        }
    }

    /// A provider's message as part of one log line.
    pub(super) fn detail(&self, status: StatusCode, message: &str) -> String {
        // An error page of a gateway may repeat the request in any encoding.
        match message.trim() {
            message if message.is_empty() || message.starts_with('<') => {
                format!("status {}", status.as_u16())
            }
            message => format!("status {}: {}", status.as_u16(), self.redact(message)),
        }
    }

    fn redact(&self, text: &str) -> String {
        let basic = self.basic_credentials().unwrap_or_default();
        let secrets = [basic.as_str(), self.token(), self.secret()];

        let mut text = text.to_owned();
        for secret in secrets.into_iter().filter(|secret| !secret.is_empty()) {
            text = text.replace(secret, "***").replace(&encode_component(secret), "***");
        }
        printable(&text)
    }

    async fn wait_for_rate_limit(&self) -> Result<(), ApiError> {
        let seconds = self.pace.blocked_until.load(Relaxed) - unix_time();
        if seconds > MAX_WAIT + 1 {
            return Err(rate_limited(seconds));
        }

        sleep(Duration::from_secs(seconds.max(0).cast_unsigned())).await;
        Ok(())
    }
}

impl ApiResponse {
    /// The list under a key of the body. A missing one must not be taken for an empty one.
    pub(super) fn list(&self, key: &str) -> Result<&[Value], ApiError> {
        self.json[key].as_array().map(Vec::as_slice).ok_or(ApiError::InvalidResponse)
    }
}

/// An id in a response, which may be a number or a string, as a segment of a path.
pub(super) fn id_of(object: &Value) -> Result<String, ApiError> {
    match &object["id"] {
        Value::Number(id) => Ok(id.to_string()),
        // With an empty id or with dots, a request would address the whole list or its zone.
        Value::String(id) if !id.trim_matches('.').is_empty() => Ok(encode_component(id)),
        _ => Err(ApiError::InvalidResponse),
    }
}

fn http_request(url: &str, request: ApiRequest) -> http::Result<Request<Bytes>> {
    let mut head = Request::builder().method(request.method).uri(url).header(ACCEPT, JSON);
    if let Some(authorization) = request.authorization {
        head = head.header(AUTHORIZATION, authorization);
    }

    match request.body {
        Some(body) => head.header(CONTENT_TYPE, JSON).body(body.to_string().into()),
        None => head.body(Bytes::new()),
    }
}

fn rate_limited(seconds: i64) -> ApiError {
    ApiError::RateLimited { seconds, is_brief: seconds <= MAX_WAIT }
}

/// In seconds. DigitalOcean and Porkbun may give only the time at which their limit is reset.
fn requested_wait(response: &Response<Bytes>) -> Option<i64> {
    let reset = |name: &str| {
        let time: i64 = response.headers().get(name)?.to_str().ok()?.trim().parse().ok()?;
        Some(time.saturating_sub(unix_time())).filter(|seconds| *seconds >= 0)
    };

    retry_after(response.headers(), SystemTime::UNIX_EPOCH + wall_time())
        .or_else(|| reset("ratelimit-reset"))
        .or_else(|| reset("x-ratelimit-reset"))
}
