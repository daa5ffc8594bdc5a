//! Parses the request to explain, as the user typed it.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use evenkeel_admin_api::Explain;
use evenkeel_config::{bind_address, with_any_host};
use evenkeel_types::{BindAddr, ClientAddr};

/// Traffic that might arrive at a listener.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum ExplainInput {
    /// A request.
    Http(HttpRequest),
    /// A connection that begins with a TLS hello for this host.
    Tls { host: String, port: u16 },
    /// A connection to this address.
    Tcp(BindAddr),
    /// A datagram to this address.
    Udp(BindAddr),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct HttpRequest {
    /// `None` if only a path was given, so either scheme matches.
    pub(super) is_tls: Option<bool>,
    /// The host as a TLS client would send it in SNI.
    pub(super) host: String,
    /// No host was given, so the head contains [`DEFAULT_HOST`].
    pub(super) is_host_assumed: bool,
    pub(super) port: Option<u16>,
    pub(super) method: String,
    /// The whole request without a body.
    pub(super) head: Vec<u8>,
}

/// The host used when only a path is given. A request without a host would be rejected.
pub(super) const DEFAULT_HOST: &str = "localhost";

const USAGE: &str = "write METHOD URL, such as GET https://example.com/, or tcp :3306, tls example.com:443, udp :53";

impl ExplainInput {
    /// # Errors
    /// What is wrong with it, and what to write.
    pub(super) fn parse(explain: &Explain) -> Result<Self, String> {
        let text = explain.request.trim();
        let (kind, to) =
            text.split_once(' ').ok_or_else(|| format!("{text:?} is not a request; {USAGE}"))?;
        let to = to.trim();
        if text.contains(char::is_control) || to.contains(char::is_whitespace) {
            return Err(format!(
                "{to:?} has a space or a control character; in a URL, write %20 for a space"
            ));
        }
        let address = || bind_address(&with_any_host(to)).map_err(String::from);
        match kind {
            "tcp" => address().map(Self::Tcp),
            "udp" => address().map(Self::Udp),
            "tls" => {
                let to = with_any_host(to);
                let (host, port) = split_port(&to)?;
                Ok(Self::Tls { host: host.to_owned(), port: port.unwrap_or(443) })
            }
            method => HttpRequest::parse(method, to, &explain.headers).map(Self::Http),
        }
    }
}

impl HttpRequest {
    fn parse(method: &str, url: &str, headers: &[String]) -> Result<Self, String> {
        let (is_tls, rest) = match url.split_once("://") {
            Some((scheme, rest)) if scheme.eq_ignore_ascii_case("https") => (Some(true), rest),
            Some((scheme, rest)) if scheme.eq_ignore_ascii_case("http") => (Some(false), rest),
            None if url.starts_with('/') || url == "*" => (None, url),
            _ => return Err(format!("{url:?} is neither a URL nor a path; {USAGE}")),
        };
        // Clients do not send the fragment.
        let rest = rest.split('#').next().unwrap_or_default();
        let (authority, target) = rest.split_at(rest.find(['/', '?', '*']).unwrap_or(rest.len()));
        if authority.contains('@') {
            return Err("a URL must not have a user name; use --header 'authorization: …'".into());
        }
        let slash = if target.is_empty() || target.starts_with('?') { "/" } else { "" };
        let mut head = format!("{method} {slash}{target} HTTP/1.1\r\n");
        let mut host = (!authority.is_empty()).then_some(authority);
        for line in headers {
            let field = line.split_once(':').filter(|_| !line.contains(char::is_control));
            let (name, value) =
                field.ok_or_else(|| format!("{line:?} is not a header; write 'name: value'"))?;
            if name.eq_ignore_ascii_case("host") {
                host = Some(value.trim());
            } else {
                head.push_str(&format!("{name}: {}\r\n", value.trim()));
            }
        }
        let is_host_assumed = host.is_none();
        let host = host.unwrap_or(DEFAULT_HOST);
        if !host.is_empty() {
            head.push_str(&format!("host: {host}\r\n"));
        }
        head.push_str("\r\n");
        let ports = if authority.is_empty() { ("", None) } else { split_port(authority)? };
        let port = ports.1.or(is_tls.map(|is_tls| if is_tls { 443 } else { 80 }));
        let host = ports.0.to_owned();
        let method = method.to_owned();
        Ok(Self { is_tls, host, is_host_assumed, port, method, head: head.into_bytes() })
    }
}

fn split_port(authority: &str) -> Result<(&str, Option<u16>), String> {
    match authority.rsplit_once(':').filter(|(host, _)| !host.contains(':') || host.ends_with(']'))
    {
        None => Ok((authority, None)),
        Some((host, port)) => match port.parse() {
            Ok(port) if port > 0 => Ok((host, Some(port))),
            _ => Err(format!("{port:?} is not a port; ports are 1 to 65535")),
        },
    }
}

/// The client's address.
///
/// # Errors
/// If the text is not an address.
pub(super) fn client(text: &str) -> Result<ClientAddr, String> {
    if text.is_empty() {
        return Ok(ClientAddr::from_socket((Ipv4Addr::LOCALHOST, 0).into()));
    }
    let address =
        text.parse::<SocketAddr>().or_else(|_| text.parse::<IpAddr>().map(|ip| (ip, 0).into()));
    address.map(ClientAddr::from_socket).map_err(|_| {
        format!("{text:?} is not the address of a client; write an IP address, such as 10.1.2.3")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(request: &str, headers: &[&str]) -> Result<ExplainInput, String> {
        let headers = headers.iter().map(|&line| line.to_owned()).collect();
        ExplainInput::parse(&Explain { request: request.into(), headers, ..Explain::default() })
    }

    #[test]
    fn a_request_is_read_as_a_client_would_send_it() {
        for (request, headers, is_tls, port, head) in [
            (
                "GET https://A.example",
                &[][..],
                Some(true),
                Some(443),
                "GET / HTTP/1.1\r\nhost: A.example\r\n\r\n",
            ),
            (
                "GET http://a:81/b?c#d",
                &[],
                Some(false),
                Some(81),
                "GET /b?c HTTP/1.1\r\nhost: a:81\r\n\r\n",
            ),
            ("GET http://a?b", &[], Some(false), Some(80), "GET /?b HTTP/1.1\r\nhost: a\r\n\r\n"),
            (
                "PUT /x",
                &["x-a:1", "Host: b"],
                None,
                None,
                "PUT /x HTTP/1.1\r\nx-a: 1\r\nhost: b\r\n\r\n",
            ),
            (
                "GET http://[::1]:8080/",
                &[],
                Some(false),
                Some(8080),
                "GET / HTTP/1.1\r\nhost: [::1]:8080\r\n\r\n",
            ),
            ("OPTIONS *", &[], None, None, "OPTIONS * HTTP/1.1\r\nhost: localhost\r\n\r\n"),
        ] {
            let Ok(ExplainInput::Http(read)) = read(request, headers) else { panic!("{request}") };
            assert_eq!((read.is_tls, read.port), (is_tls, port), "{request}");
            assert_eq!(String::from_utf8(read.head).unwrap(), head);
        }
        assert_eq!(
            read("tls a.example", &[]),
            Ok(ExplainInput::Tls { host: "a.example".into(), port: 443 })
        );
        assert_eq!(read("tcp :3306", &[]), Ok(ExplainInput::Tcp(BindAddr::Any(3306))));
        assert_eq!(
            read("udp 10.0.0.1:53", &[]),
            Ok(ExplainInput::Udp("10.0.0.1:53".parse().unwrap()))
        );
    }

    #[test]
    fn invalid_input_is_rejected_with_advice() {
        for (request, headers, expected) in [
            ("", &[][..], "write METHOD URL"),
            ("GET", &[], "write METHOD URL"),
            ("GET example.com", &[], "neither a URL nor a path"),
            ("GET ftp://a/", &[], "neither a URL nor a path"),
            ("GET http://a/b c", &[], "%20"),
            ("GET http://a:0/", &[], "not a port"),
            ("GET http://u:p@a/", &[], "authorization"),
            ("GET /", &["x-a"], "'name: value'"),
            ("GET /", &["x-a: b\r\nx-b: c"], "'name: value'"),
            ("tcp [::1]", &[], "port is missing"),
        ] {
            let error = read(request, headers).unwrap_err();
            assert!(error.contains(expected), "{request}: {error}");
        }
        assert!(
            client("10.1.2.3").is_ok()
                && client("[2001:db8::1]:5000").is_ok()
                && client("").is_ok()
        );
        assert!(client("example.com").unwrap_err().contains("IP address"));
    }
}
