//! A provider that the balancer reaches under another URL than browsers do.

/// Both URLs of such a provider, without a final slash.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct InternalUrl {
    pub(super) public: String,
    pub(super) internal: String,
    /// The provider builds its metadata from `Host`, so the metadata has only internal URLs.
    pub(super) is_in_metadata: bool,
}

impl InternalUrl {
    /// An endpoint of the metadata as the balancer reaches it.
    pub(super) fn for_balancer(&self, url: &str) -> String {
        moved(url, &self.public, &self.internal)
    }

    /// An endpoint of the metadata as browsers reach it.
    pub(super) fn for_browsers(&self, url: &str) -> String {
        if self.is_in_metadata { moved(url, &self.internal, &self.public) } else { url.to_owned() }
    }

    /// Whether the provider may give itself this name, besides the one in its metadata.
    pub(super) fn is_alias(&self, issuer: &str) -> bool {
        self.is_in_metadata && issuer.strip_suffix('/').unwrap_or(issuer) == self.public
    }
}

/// Replaces the prefix `from` of a URL with `to`. Authentik has its endpoints outside of the issuer's
/// path, so there only the origin changes.
fn moved(url: &str, from: &str, to: &str) -> String {
    let own_origin = origin(url);
    if own_origin != origin(from) || own_origin == origin(to) {
        return url.to_owned();
    }

    match url.strip_prefix(from) {
        Some(path) if path.starts_with('/') => format!("{to}{path}"),
        _ => format!("{}{}", origin(to), &url[own_origin.len()..]),
    }
}

fn origin(url: &str) -> &str {
    let end = url.match_indices(['/', '?']).nth(2);
    end.map_or(url, |(at, _)| &url[..at])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_urls_of_the_issuers_origin_move() {
        for (url, expected) in [
            ("https://id.test/sso/token", "http://id:8080/token"),
            ("https://id.test/sso2/token", "http://id:8080/sso2/token"),
            ("https://id.test.example/sso/token", "https://id.test.example/sso/token"),
        ] {
            assert_eq!(moved(url, "https://id.test/sso", "http://id:8080"), expected);
        }
    }
}
