//! Follows a shared configuration at a URL. The nodes cannot agree on a first one, so each of them
//! has its own trial.

use std::sync::Arc;
use std::time::Duration;

use evenkeel_balance::hash_bytes;
use evenkeel_discovery::RemoteService;
use evenkeel_http_client::{Request, StatusCode, header};
use evenkeel_types::decode_text;
use tokio::time::{Instant, sleep};
use tracing::info;

use super::trial::TrialFailure;
use super::{Node, now_ms};
use crate::copy::Withdrawn;
use crate::document::MAX_CONFIG_BYTES;
use crate::error::StoreError;

/// How soon a text is tried again that the node has rejected.
const RETRY_INTERVAL: Duration = Duration::from_secs(10);

/// The last response.
#[derive(Default)]
struct Fetched {
    text: String,
    etag: Option<String>,
}

impl Node {
    pub(super) async fn fetch_first_from_url(&self) -> Result<(), StoreError> {
        let mut fetched = Fetched::default();
        self.fetch(&mut fetched).await?;

        // A node that has a copy serves that first, and gives a new text its trial afterwards.
        if !self.has_config() && !self.is_withdrawn(&fetched.text) {
            self.accept_text(&fetched.text);
        }
        Ok(())
    }

    pub(super) async fn follow_url(self: Arc<Self>) {
        let mut fetched = Fetched::default();
        let mut rejected: Option<(String, Instant)> = None;

        // The text may have changed while the node was stopped.
        let mut delay = Duration::ZERO;

        while !self.host.is_stopping() {
            sleep(delay).await;
            delay = self.current_settings().interval;

            let error = self.fetch(&mut fetched).await.err().map(|error| error.to_string());
            let has_failed = error.is_some();
            self.set_store_error(error);

            let text = &fetched.text;
            let must_wait =
                |(id, at): &(String, Instant)| *id == id_of(text) && at.elapsed() < RETRY_INTERVAL;
            if has_failed || self.is_withdrawn(text) || rejected.as_ref().is_some_and(must_wait) {
                continue;
            }

            if self.document().is_some_and(|document| document.config == *text) {
                if self.state().withdrawn.take().is_some() {
                    self.reconciled().await;
                }
            } else if !self.try_text(text).await {
                rejected = Some((id_of(text), Instant::now()));
            }
        }
    }

    /// Returns whether the node serves the text.
    async fn try_text(&self, text: &str) -> bool {
        let result = self.try_config(text, self.current_settings().trial).await;
        if let Ok(figures) = &result {
            info!("fleet: a new text has passed its trial: {figures}");
        }
        let failure = result.err();

        let withdrawn = match &failure {
            None => {
                self.accept_text(text);
                None
            }
            Some(TrialFailure::Worse(why)) => Some(Withdrawn { id: id_of(text), why: why.clone() }),
            // Without an `id`, it is tried again.
            Some(other) => Some(Withdrawn { id: String::new(), why: other.to_string() }),
        };
        let is_repeated =
            std::mem::replace(&mut self.state().withdrawn, withdrawn.clone()) == withdrawn;

        let news = withdrawn.filter(|_| !is_repeated).map(|withdrawn| withdrawn.why);
        self.end_trial(news.as_deref()).await;
        failure.is_none()
    }

    fn is_withdrawn(&self, text: &str) -> bool {
        self.state().withdrawn.as_ref().is_some_and(|withdrawn| withdrawn.id == id_of(text))
    }

    fn accept_text(&self, text: &str) {
        let known = self.document().unwrap_or_default();
        if known.config != text {
            let mut next = known.successor(id_of(text), now_ms());
            next.config = text.to_owned();
            self.accept(&Arc::new(next));
        }
    }

    async fn fetch(&self, last: &mut Fetched) -> Result<(), StoreError> {
        let settings = self.current_settings();
        let url = settings.url().ok_or(StoreError::OtherSource)?;
        let failed = |source| StoreError::Http { url: shown(&url.url), source };

        let client =
            RemoteService::new(url, Arc::clone(&self.registry)).client().await.map_err(failed)?;
        let mut request = Request::get(&url.path);
        if let Some(etag) = &last.etag {
            request = request.header(header::IF_NONE_MATCH, etag);
        }
        let response = client.request(request, &[], Default::default(), Duration::ZERO).await;

        let response = response.map_err(failed)?;
        if response.status == StatusCode::NOT_MODIFIED && last.etag.is_some() {
            return Ok(());
        }
        let response = response.require_ok().map_err(failed)?;
        let unusable = |message: &str| StoreError::Unavailable {
            url: shown(&url.url),
            message: message.to_owned(),
        };

        // The beginning of a configuration may be valid without the guards that follow.
        if response.header("content-length").or(response.header("transfer-encoding")).is_none() {
            return Err(unusable("its response has no length, so it may be incomplete"));
        }
        let etag = response.header("etag").map(str::to_owned);
        let body = response.body(MAX_CONFIG_BYTES).await.map_err(failed)?;

        match decode_text(&body) {
            Ok(text) if !text.trim().is_empty() => {
                *last = Fetched { text: text.into_owned(), etag }
            }
            _ => return Err(unusable("its response is empty, or no text")),
        }
        Ok(())
    }
}

fn id_of(text: &str) -> String {
    format!("{:016x}", hash_bytes(text.as_bytes()))
}

/// The query of a signed URL is a secret.
fn shown(url: &str) -> String {
    url.split('?').next().unwrap_or_default().to_owned()
}
