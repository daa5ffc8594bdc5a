//! OpenID Connect Discovery: where a provider's metadata is, and which issuer it stands for.

const WELL_KNOWN: &str = "/.well-known/";

/// An OpenID provider, whose metadata has the URL of its key set.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OpenId {
    /// The issuer that the URL implies, without and with a final slash. Providers differ in that,
    /// and both have the same metadata.
    pub issuers: [String; 2],
    /// Whether the metadata must name that issuer: unless `issuer` is configured.
    pub verifies_issuer: bool,
}

impl OpenId {
    /// `url` is that of the issuer or of its metadata.
    pub fn new(url: &str, verifies_issuer: bool) -> Self {
        let url = url.split_once('?').map_or(url, |(url, _)| url);
        let issuer = url.split_once(WELL_KNOWN).map_or(url, |(issuer, _)| issuer);
        let issuer = issuer.trim_end_matches('/');
        Self { issuers: [issuer.to_owned(), format!("{issuer}/")], verifies_issuer }
    }
}

/// The path and query of the metadata, for those of the configured URL.
pub(crate) fn metadata_path(configured: &str) -> String {
    let (path, query) = configured.split_at(configured.find('?').unwrap_or(configured.len()));
    if path.contains(WELL_KNOWN) {
        return configured.to_owned();
    }
    format!("{}{WELL_KNOWN}openid-configuration{query}", path.trim_end_matches('/'))
}
