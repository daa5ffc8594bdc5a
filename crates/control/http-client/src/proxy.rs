//! Chooses the proxy for an `https://` server from `HTTPS_PROXY` and `NO_PROXY`.

use evenkeel_types::TargetAddr;
use hyper::Uri;
use hyper::http::uri::Authority;
use hyper_util::client::proxy::matcher::Matcher;

use crate::tunnel::Tunnel;

/// The values of both variables; empty if unset.
pub struct ProxySettings {
    url: String,
    exceptions: String,
}

/// The way to one server through a proxy.
pub struct Proxy {
    /// Where the proxy listens.
    pub address: TargetAddr,
    /// What it is asked for.
    pub tunnel: Tunnel,
}

/// `HTTPS_PROXY` cannot be used. The message does not quote the value, which may have a password.
#[derive(Debug, thiserror::Error)]
#[error("HTTPS_PROXY must be http://[USER:PASSWORD@]HOST[:PORT], or NO_PROXY must name the server")]
pub struct InvalidProxy;

impl ProxySettings {
    /// Reads the variables. A name in upper case takes precedence, unless its value is empty.
    pub fn from_environment() -> Self {
        let read = |names: [&str; 2]| {
            let value = names.into_iter().filter_map(std::env::var_os).find(|one| !one.is_empty());
            value.unwrap_or_default().to_string_lossy().trim().to_owned()
        };
        Self {
            url: read(["HTTPS_PROXY", "https_proxy"]),
            exceptions: read(["NO_PROXY", "no_proxy"]),
        }
    }

    /// The proxy for a server; `None` for a direct connection.
    ///
    /// # Errors
    /// If the server needs the proxy, and its URL is invalid. A direct connection could bypass a
    /// policy.
    pub fn proxy_for(&self, server: &TargetAddr) -> Result<Option<Proxy>, InvalidProxy> {
        let Some(uri) = https_uri(server) else { return Ok(None) };
        if self.url.is_empty() || self.is_exception(&uri) {
            return Ok(None);
        }

        // A proxy on another machine would connect to itself.
        match self.parse(&uri, server) {
            Some(proxy) if is_loopback(&proxy.address) => Ok(Some(proxy)),
            _ if is_loopback(server) => Ok(None),
            proxy => proxy.map(Some).ok_or(InvalidProxy),
        }
    }

    /// Whether `NO_PROXY` names the host of a URL.
    pub fn is_exception(&self, server: &Uri) -> bool {
        let hosts: Vec<_> = self.exceptions.split([',', ' ']).map(host_of_entry).collect();
        let matcher = Matcher::builder().all("proxy").no(hosts.join(",")).build_lossy();
        matcher.intercept(server).is_none()
    }

    fn parse(&self, uri: &Uri, server: &TargetAddr) -> Option<Proxy> {
        let proxy = Matcher::builder().https(&self.url).build_lossy().intercept(uri)?;
        if proxy.uri().scheme_str() != Some("http") {
            return None;
        }

        let authority = proxy.uri().authority()?;
        let has_port = authority.as_str() != authority.host();
        let address = if has_port { authority.to_string() } else { format!("{authority}:80") };
        let credentials = proxy.basic_auth().and_then(|value| value.to_str().ok());
        let tunnel =
            Tunnel { authority: server.to_string(), authorization: credentials.map(str::to_owned) };
        Some(Proxy { address: address.parse().ok()?, tunnel })
    }
}

/// `None` for a Unix socket or an agent.
fn https_uri(server: &TargetAddr) -> Option<Uri> {
    match server {
        TargetAddr::Ip(_) | TargetAddr::Name { .. } => format!("https://{server}").parse().ok(),
        TargetAddr::Unix(_) | TargetAddr::Agent(_) => None,
    }
}

/// An entry of `NO_PROXY` without its port, its brackets and a leading `*.`, with which the matcher
/// would never find it.
fn host_of_entry(entry: &str) -> String {
    let entry = entry.strip_prefix("*.").unwrap_or(entry);
    match entry.parse::<Authority>() {
        Ok(authority) => authority.host().trim_matches(['[', ']']).to_owned(),
        Err(_) => entry.to_owned(),
    }
}

fn is_loopback(address: &TargetAddr) -> bool {
    match address {
        TargetAddr::Ip(address) => address.ip().to_canonical().is_loopback(),
        TargetAddr::Name { host, .. } => {
            host.trim_end_matches('.').rsplit('.').next() == Some("localhost")
        }
        TargetAddr::Unix(_) | TargetAddr::Agent(_) => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn choose(url: &str, exceptions: &str, server: &str) -> Result<Option<Proxy>, InvalidProxy> {
        let settings = ProxySettings { url: url.into(), exceptions: exceptions.into() };
        settings.proxy_for(&server.parse().unwrap())
    }

    #[test]
    fn exceptions_match_whole_labels_and_networks() {
        for (server, direct, proxied) in [
            (
                "ca.example:443",
                "*|example|.example|*.example|a, CA.example.|a ca.example|ca.example:443",
                "|,|.|a.example|ca",
            ),
            ("10.0.0.1:443", "*|10.0.0.1|10.0.0.0/8|10.0.0.1:443", "0.1|10.1.0.0/16"),
            ("[fd00::1]:443", "fd00::1|[fd00::1]|[fd00::1]:443|fd00::/8", "::1"),
        ] {
            let is_direct = |list| choose("proxy:3128", list, server).unwrap().is_none();
            direct.split('|').for_each(|list| assert!(is_direct(list), "{list}"));
            proxied.split('|').for_each(|list| assert!(!is_direct(list), "{list}"));
        }
        for server in ["localhost:443", "127.0.0.2:443", "[::1]:443", "unix:/a"] {
            assert!(choose("proxy:3128", "", server).unwrap().is_none(), "{server}");
        }
    }

    #[test]
    fn a_url_is_understood_or_prevents_the_request() {
        for (url, address, authorization) in [
            ("proxy:3128", "proxy:3128", None),
            ("HTTP://[::1]/", "[::1]:80", None),
            ("http://a:b%40c@proxy:1/", "proxy:1", Some("Basic YTpiQGM=")),
        ] {
            let proxy = choose(url, "", "ca.example:443").unwrap().unwrap();
            assert_eq!(proxy.address.to_string(), address);
            assert_eq!(proxy.tunnel.authority, "ca.example:443");
            assert_eq!(proxy.tunnel.authorization.as_deref(), authorization);
        }

        for url in ["socks5://proxy:1", "https://proxy", "http://", "proxy:99999", "unix:/a"] {
            assert!(choose(url, "", "ca.example:443").is_err(), "{url}");
            assert!(choose(url, "example", "ca.example:443").unwrap().is_none(), "{url}");
        }
    }
}
