//! Gets a key set, the metadata of a provider or a list of addresses, and follows redirects.

use std::time::{Duration, SystemTime};

use evenkeel_config::limits::MAX_FILE_BYTES;
use evenkeel_config::{JsonBudget, ServiceUrl, ServiceUrlTls, redirected_url};
use evenkeel_discovery::{NameResolver, RemoteService};
use evenkeel_http_client::{Bytes, Error, Response, StatusCode, retry_after};
use evenkeel_types::decode_text_lossy;
use tokio::task::JoinError;
use tokio::time::timeout;

const MAX_REDIRECTS: usize = 5;
const MAX_ERROR_BYTES: usize = 256;
const ERROR_BODY_TIMEOUT: Duration = Duration::from_secs(1);
/// Servers such as kube-apiserver respond with 406 unless their type is listed.
const JSON: &str = "application/json, application/jwk-set+json, */*;q=0.1";

/// A response body, and its URL after redirects.
pub(super) struct Document {
    pub(super) url: ServiceUrl,
    pub(super) body: Vec<u8>,
}

/// Why a server or a file has provided no valid content.
#[derive(Debug, Default, thiserror::Error)]
#[error("{message}")]
pub(super) struct DocumentError {
    pub(super) message: String,
    /// How long the server wants to be left alone.
    pub(super) retry_after: Option<Duration>,
    /// The body of the response, if it is short.
    pub(super) body: Bytes,
}

impl From<String> for DocumentError {
    fn from(message: String) -> Self {
        Self { message, ..Self::default() }
    }
}

impl From<JoinError> for DocumentError {
    fn from(_: JoinError) -> Self {
        "an internal error".to_owned().into()
    }
}

/// `redirect_tls` applies to a redirect from `http://` to `https://`. The result of `advice` is appended
/// to an error.
pub(super) async fn get(
    mut url: ServiceUrl,
    redirect_tls: Option<&ServiceUrlTls>,
    names: &NameResolver,
    accept: &str,
    advice: &(dyn Fn(&ServiceUrl, &Error) -> &'static str + Sync),
) -> Result<Document, DocumentError> {
    for redirects in 0..=MAX_REDIRECTS {
        let located = |error: Error| {
            let advice = advice(&url, &error);
            match redirects {
                0 => format!("{error}{advice}"),
                _ => format!("it redirects to {}; {error}{advice}", url.shown()),
            }
        };

        let client = RemoteService::of(&url, names.clone()).client().await.map_err(located)?;
        let reply = client.get(&url.path, &[("accept", accept)], Duration::ZERO).await;
        let reply = reply.map_err(located)?;

        let is_redirect = matches!(reply.status.as_u16(), 301..=303 | 307 | 308);
        let location = if is_redirect { reply.header("location") } else { None };
        let Some(location) = location else {
            if reply.status != StatusCode::OK {
                return Err(DocumentError {
                    message: located(Error::Status(reply.status)),
                    retry_after: retry_after(&reply.headers, SystemTime::now()),
                    body: short_body(reply).await.unwrap_or_default(),
                });
            }

            let body = reply.body(MAX_FILE_BYTES).await.map_err(located)?.into();
            return Ok(Document { url, body });
        };
        url = redirected_url(&url, location, redirect_tls).map_err(|error| error.to_string())?;
    }
    Err(format!("it redirects more than {MAX_REDIRECTS} times").into())
}

/// Like [`get`], for a document that is parsed into a tree.
pub(super) async fn get_json(
    url: ServiceUrl,
    redirect_tls: Option<&ServiceUrlTls>,
    names: &NameResolver,
    advice: &(dyn Fn(&ServiceUrl, &Error) -> &'static str + Sync),
) -> Result<Document, DocumentError> {
    let document = get(url, redirect_tls, names, JSON, advice).await?;
    let fits = JsonBudget::for_messages().spend(decode_text_lossy(&document.body).as_bytes());
    fits.map_err(|error| error.to_string())?;
    Ok(document)
}

async fn short_body(response: Response) -> Option<Bytes> {
    timeout(ERROR_BODY_TIMEOUT, response.body(MAX_ERROR_BYTES)).await.ok()?.ok()
}
