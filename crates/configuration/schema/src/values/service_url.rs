//! The URL of an HTTP service that the control plane calls.

use std::borrow::Cow;

use evenkeel_tls::{ClientTlsConfig, TlsClient, TlsConnector};
use evenkeel_types::TargetAddr;

use crate::diagnostics::problem::Position;
use crate::prelude::*;
use crate::values::address;
use crate::values::credentials::url_without_credentials;
use crate::values::secret::{Secret, SecretSource};
use crate::values::tls_client::{authorities, default_server_name};

/// The URL of an HTTP service, with its TLS settings and token.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServiceUrl {
    /// As configured.
    pub url: String,
    /// The server.
    pub address: TargetAddr,
    /// Path and query; begins with a slash.
    pub path: String,
    /// The TLS settings for `https://`.
    pub tls: Option<ServiceUrlTls>,
    /// Sent with each request.
    pub token: Option<Secret>,
    /// Where the token came from.
    pub token_from: Option<SecretSource>,
}

/// How the server of an `https://` URL is verified.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServiceUrlTls {
    /// The CA files; empty: the system's CAs.
    pub ca: Vec<String>,
    /// Built from these settings.
    pub client: TlsClient,
}

impl ServiceUrl {
    /// Another URL with the same scheme and authorities, and without the token.
    pub fn with_url(&self, text: &str) -> Option<Self> {
        let (is_secure, address, path) = url(text).ok()?;
        let tls = self.tls.clone();
        (is_secure == tls.is_some()).then(|| Self {
            url: text.to_owned(),
            address,
            path,
            tls,
            token: None,
            token_from: None,
        })
    }

    /// The URL for messages, without the credentials in its query.
    pub fn shown(&self) -> Cow<'_, str> {
        url_without_credentials(&self.url)
    }

    /// The `Host` of a request. A default port is included only if the URL spells it out.
    pub fn host_header(&self) -> String {
        let written = self.url.split(['/', '?']).nth(2).unwrap_or_default();
        match self.address.authority() {
            Some(with_port) if written.eq_ignore_ascii_case(&with_port) => with_port,
            _ => self.address.host_header(self.url.starts_with("https://")),
        }
    }

    /// The TLS parameters; `None`: no TLS.
    pub fn tls_connector(&self) -> Option<TlsConnector> {
        self.tls.as_ref().map(|tls| tls.client.connector(&default_server_name(&self.address)))
    }
}

/// Reads the service URL in `item`. `ca` is the key that lists the trusted CA files.
pub fn service_url<T: Table, V>(
    reader: &Reader<'_, T>,
    item: &Item<'_>,
    ca: Key<T, V>,
    token: impl FnOnce() -> Option<(Secret, SecretSource)>,
) -> Option<ServiceUrl> {
    let (token, token_from) = token().unzip();
    Some(ServiceUrl { token, token_from, ..service_url_without_token(reader, ca, item)? })
}

/// Reads a service URL, without a token.
pub fn service_url_without_token<T: Table, V>(
    reader: &Reader<'_, T>,
    ca: Key<T, V>,
    item: &Item<'_>,
) -> Option<ServiceUrl> {
    let parts = item.read(url)?;
    of_parts(reader, ca, &item.position, item.text()?, parts)
}

/// Completes the result of [`url`] for `text` with the authorities in `ca`.
pub fn of_parts<T: Table, V>(
    reader: &Reader<'_, T>,
    ca: Key<T, V>,
    position: &Position,
    text: &str,
    (is_secure, address, path): (bool, TargetAddr, String),
) -> Option<ServiceUrl> {
    let tls = match is_secure {
        true => {
            let entries = reader.entries(ca);
            let files: Vec<_> = entries.iter().filter_map(Item::text).collect();
            let read = || authorities(reader, ca, position);
            let trusted = match !files.is_empty() && files.len() == entries.len() {
                true => reader.cx.service_authorities().get_or_read(&files, read),
                false => read(),
            };
            let terms = ClientTlsConfig {
                authorities: Some(trusted?),
                certificate: None,
                allow_tls12: true,
                protocols: Vec::new(),
            };
            let ca = files.into_iter().map(str::to_owned).collect();
            Some(ServiceUrlTls { ca, client: TlsClient::new(terms).ok()? })
        }
        false => None,
    };
    let url = text.to_owned();
    Some(ServiceUrl { url, address, path, tls, token: None, token_from: None })
}

/// Whether a URL has a user or a password. An `@` in its path, as in `/repo@main/`, is none.
pub fn has_credentials(url: &str) -> bool {
    let rest = url.split_once("://").map_or(url, |(_, rest)| rest);
    let authority = rest.split(['/', '?', '#']).next().unwrap_or_default();

    // A password may have a slash, which then seems to end an authority with an invalid port.
    authority.contains('@')
        || rest.contains('@') && address::target(authority).is_err() && authority.contains(':')
}

/// Splits a URL into whether it uses TLS, its server, and its path and query.
pub fn url(text: &str) -> Result<(bool, TargetAddr, String), ValueError> {
    let advice = "write one such as \"http://10.0.0.9:8500/app\"";
    let is_secure = address::url_uses_tls(text)
        .filter(|_| text.starts_with("http://") || text.starts_with("https://"))
        .ok_or_else(|| ValueError::new(format!("{text:?} is not a URL"), advice))?;
    if has_credentials(text) {
        let advice = "remove them, and set `token` if the server needs credentials";
        return Err(ValueError::new("the URL cannot have a user or a password", advice).secret());
    }
    let from = text.find("://").map_or(0, |at| at + 3);
    let (host, path) =
        text.split_at(text[from..].find(['/', '?', '#']).map_or(text.len(), |at| from + at));
    if !path.bytes().all(|b| b.is_ascii_graphic() && b != b'#' && b != b'"') {
        return Err(ValueError::new("the URL has characters that must be written as %XX", advice));
    }
    let path = if path.starts_with('/') { path.to_owned() } else { format!("/{path}") };
    Ok((is_secure, address::target(host)?, path))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_host_header_has_the_port_that_the_url_has() {
        for (text, expected) in [
            ("https://a.test/x:443", "a.test"),
            ("http://a.test?x", "a.test"),
            ("https://[::443]/", "[::443]"),
            ("https://a.test:443/", "a.test:443"),
            ("https://a.test:80/", "a.test:80"),
            ("http://a.test:8080", "a.test:8080"),
        ] {
            let (_, address, path) = url(text).unwrap();
            let url = text.to_owned();
            let parsed =
                ServiceUrl { url, address, path, tls: None, token: None, token_from: None };
            assert_eq!(parsed.host_header(), expected);
        }
    }

    #[test]
    fn urls_are_split() {
        let of = |text| {
            url(text).map(|(tls, at, path)| format!("{tls} {at} {path}")).map_err(|c| c.to_string())
        };
        assert_eq!(of("http://a/x?b=c").unwrap(), "false a:80 /x?b=c");
        assert_eq!(of("https://a.test").unwrap(), "true a.test:443 /");
        assert_eq!(of("http://[::1]:8500?x").unwrap(), "false [::1]:8500 /?x");
        for bad in [
            "a/x",
            "ftp://a/x",
            "http://u:p@a/x",
            "http://a/é",
            "http://a/#x",
            "http:///x",
            "/x",
            "://",
        ] {
            assert!(of(bad).is_err(), "{bad}");
        }
    }
}
