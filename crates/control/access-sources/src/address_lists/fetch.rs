//! Fetches the URLs of a list once.

use std::fmt::Display;

use evenkeel_config::{AddressList, AddressRanges, ServiceUrl};
use evenkeel_discovery::NameResolver;
use tokio::task::spawn_blocking;

use super::content::Update;
use crate::document::{self, DocumentError};

const ACCEPT: &str = "text/plain, */*;q=0.1";
/// What CrowdSec's mirror says with status 404 while it bans nobody. A wrong path has another text.
const NO_DECISIONS: &[u8] = b"no decisions available";

pub(super) struct Fetched {
    pub(super) update: Update<AddressRanges>,
    /// How many entries each URL has; `None` if its server has said that there are none.
    pub(super) entries: Vec<Option<usize>>,
}

/// All URLs must work, or a part of the list would be missing.
pub(super) async fn fetch(
    list: &AddressList,
    names: &NameResolver,
) -> Result<Fetched, DocumentError> {
    let mut content = AddressRanges::default();
    let mut skipped = None;
    let mut entries = Vec::new();

    for url in &list.urls {
        let tls = list.redirect_tls.as_ref();
        let body = match document::get(url.clone(), tls, names, ACCEPT, &|_, _| "").await {
            Ok(document) => document.body,
            Err(error) if error.body.trim_ascii() == NO_DECISIONS => {
                entries.push(None);
                continue;
            }
            Err(error) => return Err(DocumentError { message: located(url, &error), ..error }),
        };

        let labels = list.select.clone();
        let parsing = spawn_blocking(move || {
            AddressRanges::parse_published(&body, &labels).map(|own| (content.union(&own), own))
        });
        let parsed = parsing.await.map_err(|error| located(url, error))?;
        let (joined, own) = parsed.map_err(|error| located(url, error))?;

        content = joined;
        skipped = skipped.or(own.skipped().map(|what| located(url, what)));
        entries.push(Some(own.entries()));
    }
    Ok(Fetched { update: Update { content, skipped }, entries })
}

pub(super) fn located(url: &ServiceUrl, what: impl Display) -> String {
    // The query may have a key.
    format!("{}: {what}", url.url.split('?').next().unwrap_or(""))
}
