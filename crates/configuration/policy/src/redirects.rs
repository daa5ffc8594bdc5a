//! The URLs of key sets, login providers and lists: their redirects, and whether they are local.

use std::sync::Arc;

use evenkeel_tls::{ClientTlsConfig, TlsClient, TrustStore};
use evenkeel_types::TargetAddr;

use evenkeel_schema::prelude::*;
use evenkeel_schema::values::service_url::url;
use evenkeel_schema::values::service_url::{ServiceUrl, ServiceUrlTls};

/// Why a redirect is not followed.
#[derive(Debug, thiserror::Error)]
pub enum RedirectError {
    /// The location is malformed, or has another scheme.
    #[error("it redirects to a location that is not a valid HTTP URL")]
    Invalid,
    /// The redirect leaves TLS for this URL.
    #[error("it redirects from https:// to {0}, which is not secure")]
    Insecure(String),
    /// The server at this URL cannot be verified.
    #[error("it redirects to {0}, but the trusted authorities cannot be read")]
    NoAuthorities(String),
}

/// The URL that a `Location` header refers to (RFC 3986 §5.2). It keeps the token only within
/// the same origin. `tls` applies if the redirect leads from `http://` to `https://`.
///
/// # Errors
/// Why the redirect is not followed, in one phrase.
pub fn redirected_url(
    from: &ServiceUrl,
    location: &str,
    tls: Option<&ServiceUrlTls>,
) -> Result<ServiceUrl, RedirectError> {
    let text = resolve(from, location).ok_or(RedirectError::Invalid)?;
    let (is_secure, address, path) = url(&text).map_err(|_| RedirectError::Invalid)?;
    if !matches!(address, TargetAddr::Ip(_) | TargetAddr::Name { .. }) {
        return Err(RedirectError::Invalid);
    }

    let tls = match from.tls.as_ref().or(tls) {
        Some(tls) if is_secure => Some(tls.clone()),
        None if is_secure => return Err(RedirectError::NoAuthorities(text)),
        _ if from.tls.is_some() => return Err(RedirectError::Insecure(text)),
        _ => None,
    };

    let is_same_origin = address == from.address && is_secure == from.tls.is_some();
    let token = from.token.clone().filter(|_| is_same_origin);
    Ok(ServiceUrl { url: text, address, path, tls, token, token_from: None })
}

/// The TLS settings for redirects of an `http://` URL. Most have none, so authorities that cannot
/// be read are reported only when they are needed.
pub(crate) fn redirect_tls<T: Table, V>(
    reader: &Reader<'_, T>,
    ca: Key<T, V>,
) -> Option<ServiceUrlTls> {
    let ca: Vec<_> = reader.entries(ca).iter().filter_map(Item::text).map(str::to_owned).collect();
    let authorities = if ca.is_empty() {
        reader.cx.authorities().ok()?
    } else {
        let mut store = TrustStore::default();
        for path in &ca {
            store.add(&reader.cx.source().authorities(Some(path)).ok()?).ok()?;
        }
        Arc::new(store)
    };
    let settings = ClientTlsConfig {
        authorities: Some(authorities),
        certificate: None,
        allow_tls12: true,
        protocols: Vec::new(),
    };
    Some(ServiceUrlTls { ca, client: TlsClient::new(settings).ok()? })
}

/// Whether the address is on this machine, so that traffic cannot be intercepted.
pub(crate) fn is_local(address: &TargetAddr) -> bool {
    match address {
        TargetAddr::Ip(address) => address.ip().to_canonical().is_loopback(),
        TargetAddr::Name { host, .. } => &**host == "localhost",
        TargetAddr::Unix(_) | TargetAddr::Agent(_) => true,
    }
}

/// The absolute form of a reference, without its fragment.
fn resolve(base: &ServiceUrl, reference: &str) -> Option<String> {
    let parsed = ::url::Url::parse(&base.url).ok()?;
    let mut target = parsed.join(reference).ok()?;
    target.set_fragment(None);
    if target.origin() != parsed.origin() {
        return Some(target.into());
    }

    // The library drops a default port, but a provider may derive its issuer from the `Host` as written.
    let authority = base.url.split_once("://")?.1.split(['/', '?']).next()?;
    Some(format!("{}://{authority}{}", target.scheme(), &target[::url::Position::BeforePath..]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn locations_are_resolved_against_the_url() {
        let text = "http://id.test:81/a/b?c";
        let (_, address, path) = url(text).unwrap();
        let url = text.to_owned();
        let from = ServiceUrl { url, address, path, tls: None, token: None, token_from: None };
        for (location, expected) in [
            ("/keys?at=http://x#top", Some("http://id.test:81/keys?at=http://x")),
            ("b/", Some("http://id.test:81/a/b/")),
            ("./../../keys", Some("http://id.test:81/keys")),
            ("?d", Some("http://id.test:81/a/b?d")),
            ("//cdn.test/keys", Some("http://cdn.test/keys")),
            ("HTTP://cdn.test/keys", Some("http://cdn.test/keys")),
            ("https://no-authorities.test/", None),
            ("file:///keys.json", None),
            ("http://user:password@cdn.test/", None),
            ("/a b", Some("http://id.test:81/a%20b")),
            ("c/d/..", Some("http://id.test:81/a/c/")),
        ] {
            let to = redirected_url(&from, location, None).ok();
            assert_eq!(to.map(|to| to.url).as_deref(), expected, "{location}");
        }
    }
}
