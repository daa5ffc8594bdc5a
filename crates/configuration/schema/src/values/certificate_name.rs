//! The name of an automatic certificate.

use std::borrow::Borrow;
use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::sync::Arc;

use ipnet::IpNet;

use crate::diagnostics::value_error::ValueError;

/// The domains that the issuer `local` may certify. No public CA does.
pub const LOCAL_DOMAINS: [&str; 9] =
    ["localhost", "test", "internal", "home.arpa", "lan", "local", "localdomain", "home", "corp"];

/// The networks that the issuer `local` may certify.
pub const LOCAL_NETWORKS: [IpNet; 6] = [
    IpNet::new_assert(IpAddr::V4(Ipv4Addr::new(127, 0, 0, 0)), 8),
    IpNet::new_assert(IpAddr::V4(Ipv4Addr::new(10, 0, 0, 0)), 8),
    IpNet::new_assert(IpAddr::V4(Ipv4Addr::new(172, 16, 0, 0)), 12),
    IpNet::new_assert(IpAddr::V4(Ipv4Addr::new(192, 168, 0, 0)), 16),
    IpNet::new_assert(IpAddr::V6(Ipv6Addr::LOCALHOST), 128),
    IpNet::new_assert(IpAddr::V6(Ipv6Addr::new(0xfc00, 0, 0, 0, 0, 0, 0, 0)), 7),
];

const MAX_NAME_BYTES: usize = 253;
const MAX_LABEL_BYTES: usize = 63;

/// A host name, a wildcard such as `*.example.com`, or an IP address, in canonical form.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct CertificateName(Arc<str>);

impl CertificateName {
    /// `None` if no CA could certify this text.
    pub fn new(text: &str) -> Option<Self> {
        Self::parse(text).ok()
    }

    /// Parses a host name, a wildcard or an IP address.
    pub fn parse(text: &str) -> Result<Self, ValueError> {
        if let Ok(ip) = text.trim_matches(['[', ']']).parse::<IpAddr>() {
            return Ok(Self(ip.to_canonical().to_string().into()));
        }
        let name = Self(text.strip_suffix('.').unwrap_or(text).to_ascii_lowercase().into());
        let is_label = |label: &str| {
            (1..=MAX_LABEL_BYTES).contains(&label.len())
                && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
                && label.trim_matches('-') == label
        };
        let is_number = |label: &str| label.bytes().all(|byte| byte.is_ascii_digit());
        if name.0.len() <= MAX_NAME_BYTES
            && name.base().split('.').all(is_label)
            && !name.0.rsplit('.').next().is_some_and(is_number)
        {
            return Ok(name);
        }
        let advice = if !text.is_ascii() {
            "write an international name in its ASCII form, which begins with xn--"
        } else if text.contains([':', '/']) {
            "write only the host, without a scheme, a port or a path"
        } else {
            "write one name, such as \"example.com\" or \"*.example.com\", or an IP address"
        };
        Err(ValueError::new(format!("{text:?} cannot be the name of a certificate"), advice))
    }

    /// The name as a certificate has it.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// The name without the `*.` of a wildcard.
    pub fn base(&self) -> &str {
        self.0.strip_prefix("*.").unwrap_or(&self.0)
    }

    /// Whether it stands for every host one level below its base.
    pub fn is_wildcard(&self) -> bool {
        self.0.starts_with('*')
    }

    /// The address, if it is one.
    pub fn ip(&self) -> Option<IpAddr> {
        self.0.parse().ok()
    }

    /// Whether it is within [`LOCAL_DOMAINS`] or [`LOCAL_NETWORKS`].
    pub fn is_local(&self) -> bool {
        match self.ip() {
            Some(ip) => LOCAL_NETWORKS.iter().any(|network| network.contains(&ip)),
            None => LOCAL_DOMAINS.iter().any(|domain| self.is_within(domain)),
        }
    }

    /// Whether it is this domain, or at any depth below it.
    pub fn is_within(&self, domain: &str) -> bool {
        self.0.strip_suffix(domain).is_some_and(|front| front.is_empty() || front.ends_with('.'))
    }

    /// The wildcard that is valid for a host.
    pub fn wildcard_of(host: &str) -> Option<String> {
        host.find('.').map(|dot| format!("*{}", &host[dot..]))
    }
}

impl Borrow<str> for CertificateName {
    fn borrow(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for CertificateName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_canonical_and_safe_as_file_names() {
        for (text, canonical, is_local) in [
            ("Example.COM.", "example.com", false),
            ("*.a.test", "*.a.test", true),
            ("NAS.home.arpa.", "nas.home.arpa", true),
            ("myhome.arpa", "myhome.arpa", false),
            ("contest", "contest", false),
            ("[::ffff:10.0.0.1]", "10.0.0.1", true),
            ("2001:DB8:0::1", "2001:db8::1", false),
        ] {
            let name = CertificateName::new(text).unwrap();
            assert_eq!((name.as_str(), name.is_local()), (canonical, is_local));
        }
        for text in ["", "*", "..", "../a", "a.*.b", "_a.b", "-a.b", "a.b:443", "*.0.0.1", "ä.de"]
        {
            assert_eq!(CertificateName::new(text), None, "{text}");
        }
    }
}
