//! A URL that lists targets.

use std::time::Duration;

use evenkeel_config::TargetList;
use evenkeel_config::limits::MAX_FILE_BYTES;
use evenkeel_http_client::StatusCode;
use tokio::time::{Instant, sleep_until};

use super::remote_service::{FetchError, ListingResult, RemoteService};

/// How long a server is asked to wait for a change. Shorter than the idle timeouts of intermediate
/// proxies.
const LONG_POLL_WAIT: Duration = Duration::from_secs(45);

/// A URL that is polled for targets.
///
/// With `Prefer: wait=45` (RFC 7240 §4.3), a server may delay its response until the list differs
/// from `If-None-Match`. If it confirms this preference, it is polled again at once.
pub(super) struct HttpSource {
    service: RemoteService,
    interval: Duration,
    etag: Option<String>,
    due: Option<Instant>,
    /// Whether the server supports long polling; `None` until the first attempt.
    supports_long_poll: Option<bool>,
}

/// The shortest time from one request to the next, whatever the server promises.
const MIN_POLL_INTERVAL: Duration = Duration::from_millis(100);

impl HttpSource {
    pub(super) fn new(service: RemoteService, interval: Duration) -> Self {
        Self { service, interval, etag: None, due: None, supports_long_poll: None }
    }

    pub(super) async fn next(&mut self) -> ListingResult {
        loop {
            if let Some(due) = self.due.take() {
                sleep_until(due).await;
            }
            let started = Instant::now();
            let listed = self.fetch().await.map_err(|why| format!("{}: {why}", self.url()))?;
            // Without an ETag, there is nothing to wait for.
            let is_quick = self.etag.is_some() && self.supports_long_poll != Some(false);
            self.due = Some(
                started
                    + if is_quick { self.interval.min(MIN_POLL_INTERVAL) } else { self.interval },
            );
            if let Some(listed) = listed {
                return Ok(listed);
            }
        }
    }

    fn url(&self) -> String {
        self.service.endpoint.as_ref().map(|endpoint| endpoint.shown().into()).unwrap_or_default()
    }

    /// The targets, unless they have not changed.
    async fn fetch(&mut self) -> Result<Option<TargetList>, FetchError> {
        let path = self.service.endpoint.as_ref().map_or("/", |endpoint| &endpoint.path).to_owned();
        let wait = format!("wait={}", LONG_POLL_WAIT.as_secs());
        let headers = match &self.etag {
            Some(etag) => vec![("if-none-match", etag.as_str()), ("prefer", wait.as_str())],
            None => Vec::new(),
        };
        let reply = self.service.client().await?.get(&path, &headers, LONG_POLL_WAIT).await?;
        if self.etag.is_some() {
            self.supports_long_poll = Some(
                reply.header("preference-applied").is_some_and(|applied| applied.contains("wait")),
            );
        }
        if reply.status == StatusCode::NOT_MODIFIED && self.etag.is_some() {
            return Ok(None);
        }
        let reply = reply.require_ok()?;
        let etag = reply.header("etag").map(str::to_owned);
        let listed =
            TargetList::of_json(&reply.body(MAX_FILE_BYTES).await?).map_err(String::from)?;
        // Store the ETag only after parsing succeeds, so that an unreadable list is sent again.
        self.etag = etag;
        Ok(Some(listed))
    }
}
