//! Fetches a key set over HTTP, directly or through the metadata of an OpenID provider.

use std::path::{Path, PathBuf};

use evenkeel_config::limits::MAX_SECRET_BYTES;
use evenkeel_config::{
    KeySource, OpenId, Secret, SecretSource, ServiceUrl, redirected_url, unwrap_secret,
};
use evenkeel_discovery::NameResolver;
use evenkeel_disk::WatchedFile;
use evenkeel_http_client::Error;
use evenkeel_types::decode_text;
use serde_json::Value;

use crate::document::{self, Document};
use crate::file::read_changed;

/// The client for one configured URL.
pub(super) struct KeySetClient {
    url: ServiceUrl,
    token_file: Option<PathBuf>,
    names: NameResolver,
}

impl KeySetClient {
    /// The path of a token file starts at `folder`.
    pub(super) fn new(url: &ServiceUrl, folder: &Path, names: NameResolver) -> Self {
        let token_file = match &url.token_from {
            Some(SecretSource::File(path)) => Some(folder.join(path)),
            _ => None,
        };
        Self { url: url.clone(), token_file, names }
    }

    /// The current text of the key set.
    pub(super) async fn fetch(&self, source: &KeySource) -> Result<Vec<u8>, String> {
        let mut url = self.url.clone();
        if let Some(path) = &self.token_file {
            let unusable = |what| format!("the token in {} cannot be used: {what}", path.display());
            url.token = Some(read_token(path).await.map_err(unusable)?);
        }
        let document = self.get(url, source).await?;
        let Some(openid) = &source.openid else { return Ok(document.body) };
        let location = jwks_uri(&document.body, openid)?;
        let located = |what| format!("its `jwks_uri` is {}; {what}", quoted(&location));
        let url = redirected_url(&document.url, &location, source.redirect_tls.as_ref());
        let url = url.map_err(|error| located(error.to_string()))?;
        Ok(self.get(url, source).await.map_err(located)?.body)
    }

    async fn get(&self, url: ServiceUrl, source: &KeySource) -> Result<Document, String> {
        let advice = |url: &ServiceUrl, error: &Error| self.advice(url, error);
        let result =
            document::get_json(url, source.redirect_tls.as_ref(), &self.names, &advice).await;
        result.map_err(|error| error.message)
    }

    /// What to append to the error if the server wants a token and got none.
    fn advice(&self, url: &ServiceUrl, error: &Error) -> &'static str {
        let is_denied =
            matches!(error, Error::Status(status) if matches!(status.as_u16(), 401 | 403));
        match self.url.token_from {
            _ if !is_denied || url.token.is_some() => "",
            Some(_) => {
                "; `token` is not sent to another origin, so set `jwks` to the key set's URL"
            }
            None => "; set `token` if it needs one",
        }
    }
}

async fn read_token(path: &Path) -> Result<Secret, String> {
    let mut file = WatchedFile::new(path.to_owned());
    let read = read_changed(&mut file, MAX_SECRET_BYTES + 1).await;
    let bytes = read.map_err(|error| error.message)?.unwrap_or_default();
    if bytes.len() > MAX_SECRET_BYTES {
        return Err(format!("it is larger than {} KiB", MAX_SECRET_BYTES >> 10));
    }
    let token = unwrap_secret(&decode_text(&bytes).map_err(|error| error.to_string())?);
    if token.is_empty() || !token.bytes().all(|byte| byte.is_ascii_graphic()) {
        return Err("it is empty, or has characters that are not allowed in an HTTP header".into());
    }
    Ok(Secret(token))
}

/// Checks a provider's metadata, and returns the URL of its key set.
fn jwks_uri(body: &[u8], openid: &OpenId) -> Result<String, String> {
    let text = decode_text(body).map_err(|error| error.to_string())?;
    let metadata: Value = serde_json::from_str(&text)
        .map_err(|error| format!("its OpenID configuration is not JSON: {error}"))?;
    if metadata["keys"].is_array() && metadata["jwks_uri"].is_null() {
        return Err("it is a key set; write `jwks` instead of `openid`".into());
    }
    let member = |name: &str| {
        let text = metadata[name].as_str().filter(|text| !text.is_empty());
        text.ok_or_else(|| format!("its OpenID configuration has no `{name}`"))
    };
    if openid.verifies_issuer {
        let issuer = member("issuer")?;
        if openid.issuers.iter().all(|implied| implied != issuer) {
            return Err(format!(
                "it names another issuer, {}; set `issuer` to accept that",
                quoted(issuer)
            ));
        }
    }
    member("jwks_uri").map(str::to_owned)
}

/// A server's text, shortened and escaped for a message.
fn quoted(text: &str) -> String {
    format!("{:?}", format!("{text:.200}"))
}
