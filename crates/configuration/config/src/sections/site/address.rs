//! The header of a site: `example.com`, `example.com:8443` or `http://example.com`.

use std::net::IpAddr;

use crate::CertificateName;
use evenkeel_schema::diagnostics::value_error::ValueError;

/// A port, and whether it has TLS.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct Port {
    pub(super) number: u16,
    pub(super) has_tls: bool,
}

impl Port {
    pub(super) const HTTP: Self = Self { number: 80, has_tls: false };
    pub(super) const HTTPS: Self = Self { number: 443, has_tls: true };

    pub(super) fn scheme(self) -> &'static str {
        if self.has_tls { "https" } else { "http" }
    }

    /// What follows the host in a URL. Port 0 is not known before it is bound.
    pub(super) fn suffix(self) -> String {
        match self {
            Self::HTTP | Self::HTTPS | Self { number: 0, .. } => String::new(),
            Self { number, .. } => format!(":{number}"),
        }
    }
}

#[derive(Debug)]
pub(super) struct SiteAddress {
    pub(super) host: CertificateName,
    /// `None` if the header names neither a scheme nor a port.
    pub(super) port: Option<Port>,
}

impl SiteAddress {
    pub(super) fn parse(header: &str) -> Result<Self, ValueError> {
        let invalid = |advice: &str| {
            ValueError::new(format!("{header:?} is not the address of a site"), advice)
        };

        let (of_scheme, authority) = match header.split_once("://") {
            None => (None, header),
            Some(("http", rest)) => (Some(Port::HTTP), rest),
            Some(("https", rest)) => (Some(Port::HTTPS), rest),
            Some(_) => {
                return Err(invalid("write http:// for plain HTTP, and no scheme for HTTPS"));
            }
        };
        if authority.contains('/') {
            return Err(invalid(
                "write only the host; a path belongs in `when` of one of its routes",
            ));
        }
        if authority.contains([',', ' ']) {
            return Err(invalid("write one host here, and list the other hosts in `aliases`"));
        }

        let (host, port) = match authority.rsplit_once(':') {
            Some((host, digits)) if !authority.ends_with(']') => {
                let number =
                    digits.parse().map_err(|_| invalid("a port is a number up to 65535"))?;
                let has_tls = of_scheme.map_or(number != Port::HTTP.number, |port| port.has_tls);
                (host, Some(Port { number, has_tls }))
            }
            _ => (authority, of_scheme),
        };

        let host = CertificateName::parse(host)
            .map_err(|error| invalid(&error.advice.unwrap_or_default()))?;
        Ok(Self { host, port })
    }
}

/// The host as URLs and routes write it.
pub(super) fn host_text(host: &CertificateName) -> String {
    match host.ip() {
        Some(IpAddr::V6(address)) => format!("[{address}]"),
        _ => host.to_string(),
    }
}
