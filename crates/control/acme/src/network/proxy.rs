//! Chooses the proxy for a CA from `HTTPS_PROXY` and `NO_PROXY`.

use std::net::IpAddr;

use data_encoding::BASE64;
use evenkeel_config::{percent_decoded, target_address};
use evenkeel_http_client::Tunnel;
use evenkeel_types::TargetAddr;
use ipnet::IpNet;

/// The values of both variables; empty if unset.
pub(super) struct ProxySettings {
    url: String,
    exceptions: String,
}

pub(super) struct Proxy {
    pub(super) address: TargetAddr,
    pub(super) tunnel: Tunnel,
}

/// Does not quote the value, which may have a password.
#[derive(Debug, thiserror::Error)]
#[error("HTTPS_PROXY must be http://[USER:PASSWORD@]HOST[:PORT], or NO_PROXY must name the CA")]
pub(super) struct InvalidProxy;

impl ProxySettings {
    /// As in curl, the names in lower case take precedence.
    pub(super) fn from_environment() -> Self {
        let read = |names: [&str; 2]| {
            let value = names.into_iter().filter_map(std::env::var_os).find(|one| !one.is_empty());
            value.unwrap_or_default().to_string_lossy().trim().to_owned()
        };
        Self {
            url: read(["https_proxy", "HTTPS_PROXY"]),
            exceptions: read(["no_proxy", "NO_PROXY"]),
        }
    }

    /// `None` for a direct connection.
    pub(super) fn proxy_for(&self, server: &TargetAddr) -> Result<Option<Proxy>, InvalidProxy> {
        let mut exceptions = self.exceptions.split([',', ' ']);
        if self.url.is_empty() || exceptions.any(|entry| is_exception(entry, server)) {
            return Ok(None);
        }

        let proxy = self.parse(server).ok_or(InvalidProxy)?;
        // A proxy on another machine would connect to itself.
        Ok((!is_loopback(server) || is_loopback(&proxy.address)).then_some(proxy))
    }

    fn parse(&self, server: &TargetAddr) -> Option<Proxy> {
        let (scheme, rest) = self.url.split_once("://").unwrap_or(("http", &self.url));
        let (user, authority) = rest.rsplit_once('@').unwrap_or(("", rest));
        let (host, port) = split_port(authority.trim_end_matches('/'));
        if !scheme.eq_ignore_ascii_case("http") || host.contains('/') {
            return None;
        }

        let address = target_address(&format!("{host}:{}", port.unwrap_or(80))).ok()?;
        let authorization = (!user.is_empty()).then(|| {
            let (name, password) = user.split_once(':').unwrap_or((user, ""));
            let credentials = percent_decoded(&format!("{name}:{password}"));
            format!("Basic {}", BASE64.encode(credentials.as_bytes()))
        });
        Some(Proxy { address, tunnel: Tunnel { authority: server.to_string(), authorization } })
    }
}

/// An entry is `*`, a network, or an address or a domain with an optional port.
fn is_exception(entry: &str, server: &TargetAddr) -> bool {
    let (pattern, only_port) = split_port(entry);
    let has_port = |port| only_port.is_none_or(|only| only == port);

    match server {
        _ if entry == "*" => true,
        TargetAddr::Ip(at) if has_port(at.port()) => {
            pattern.trim_matches(['[', ']']).parse::<IpAddr>() == Ok(at.ip())
                || pattern.parse::<IpNet>().is_ok_and(|network| network.contains(&at.ip()))
        }
        TargetAddr::Name { host, port } if has_port(*port) => {
            let dotted = |name: &str| format!(".{}", name.trim_matches('.').to_ascii_lowercase());
            dotted(host).ends_with(&dotted(pattern.trim_start_matches('*')))
        }
        _ => false,
    }
}

fn split_port(text: &str) -> (&str, Option<u16>) {
    if let Some((host, digits)) = text.rsplit_once(':')
        && (host.ends_with(']') || !host.contains(':'))
        && let Ok(port) = digits.parse()
    {
        return (host, Some(port));
    }
    (text, None)
}

fn is_loopback(address: &TargetAddr) -> bool {
    ["localhost", "127.0.0.0/8", "::1"].iter().any(|entry| is_exception(entry, address))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn choose(url: &str, exceptions: &str, server: &str) -> Result<Option<Proxy>, InvalidProxy> {
        let settings = ProxySettings { url: url.into(), exceptions: exceptions.into() };
        settings.proxy_for(&target_address(server).unwrap())
    }

    #[test]
    fn exceptions_match_whole_labels_networks_and_ports() {
        for (server, direct, proxied) in [
            (
                "ca.example:443",
                "*|example|.example|*.example|a, CA.example.|ca.example:443",
                "|,|.|a.example|ca|ca.example:80",
            ),
            ("10.0.0.1:443", "10.0.0.1|10.0.0.0/8|10.0.0.1:443", "0.1|10.1.0.0/16|10.0.0.1:80"),
            ("[fd00::1]:443", "fd00::1|[fd00::1]|[fd00::1]:443|fd00::/8", "::1|[fd00::1]:1"),
        ] {
            let is_direct = |list| choose("proxy:3128", list, server).unwrap().is_none();
            direct.split('|').for_each(|list| assert!(is_direct(list), "{list}"));
            proxied.split('|').for_each(|list| assert!(!is_direct(list), "{list}"));
        }
        assert!(choose("proxy:3128", "", "localhost:443").unwrap().is_none());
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
        }
    }
}
