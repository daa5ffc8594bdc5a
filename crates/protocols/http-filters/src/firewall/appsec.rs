//! The protocol of CrowdSec's AppSec component.
//!
//! A request to it has the client's headers and body, and the rest of the request in headers of its
//! own. It responds with 200, with 403 and an action in JSON, or with 401 for a wrong key.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};

use evenkeel_http1::{FieldName, Head};
use serde::Deserialize;

use super::verdict::{InvalidResponse, Verdict};
use crate::header_name::field_name;

const HEADER_PREFIX: &str = "x-crowdsec-appsec-";

/// What AppSec needs to know besides the head of a request.
#[derive(Debug, Clone, Copy)]
pub struct Facts<'a> {
    /// The API key of the bouncer.
    pub key: &'a str,
    /// `None` for a client on a unix socket.
    pub client: Option<IpAddr>,
    /// The client's HTTP version as two digits, such as 11 or 20.
    pub version: u8,
    /// Whether a body follows the head.
    pub has_body: bool,
}

/// The body of a 403.
#[derive(Debug, Default, Deserialize)]
struct Remediation {
    action: String,
    http_status: Option<u16>,
    user_body_content: Option<String>,
    user_headers: Option<BTreeMap<String, Vec<String>>>,
    user_cookies: Option<Vec<String>>,
}

/// Whether a server may take this name for one of the protocol's headers.
pub fn is_own_header(name: FieldName<'_>) -> bool {
    name.truncated(HEADER_PREFIX.len()).is_read_as(HEADER_PREFIX)
}

/// The head that asks AppSec about the request `copy`.
pub fn request(copy: &Head, facts: Facts<'_>) -> Head {
    let mut head = Head::default();
    head.start_request(if facts.has_body { "POST" } else { "GET" }, "/");
    head.append_if(copy, |name| !is_own_header(name));

    // AppSec fails without an address, and a unix socket is local.
    let client = facts.client.unwrap_or(Ipv4Addr::LOCALHOST.into());
    head.add("x-crowdsec-appsec-ip", client.to_canonical().to_string());
    head.add("x-crowdsec-appsec-verb", copy.method());
    head.add("x-crowdsec-appsec-uri", copy.target());
    head.add("x-crowdsec-appsec-host", copy.get("host").unwrap_or_default());
    head.add_number("x-crowdsec-appsec-http-version", facts.version.into());
    head.add("x-crowdsec-appsec-api-key", facts.key);
    if let Some(agent) = copy.get("user-agent") {
        head.add("x-crowdsec-appsec-user-agent", agent);
    }
    head
}

/// Reads a response. A 403 is a rejection even if its action is unknown or its body is malformed.
///
/// # Errors
/// If the status is neither 200 nor 403.
pub fn verdict(status: u16, body: &[u8]) -> Result<Verdict, InvalidResponse> {
    match status {
        200 => Ok(Verdict::Allow),
        401 => Err(InvalidResponse::WrongKey),
        403 => Ok(serde_json::from_slice(body).map_or(Verdict::FORBIDDEN, Remediation::verdict)),
        _ => Err(InvalidResponse::Status(status)),
    }
}

impl Remediation {
    fn verdict(self) -> Verdict {
        if self.action == "challenge" {
            return self.challenge().unwrap_or(Verdict::FORBIDDEN);
        }

        match self.http_status {
            Some(status @ 400..=499) => Verdict::Deny(status),
            _ => Verdict::FORBIDDEN,
        }
    }

    /// `None` if the status or a field cannot be sent.
    fn challenge(self) -> Option<Verdict> {
        let status = self.http_status.filter(|status| (200..600).contains(status))?;
        let mut head = Head::default();
        head.start_response(status, b"");

        let cookies = ("set-cookie".to_owned(), self.user_cookies.unwrap_or_default());
        for (name, values) in self.user_headers.into_iter().flatten().chain([cookies]) {
            let name = field_name(&name).ok()?;
            for value in values {
                if value.contains(char::is_control) {
                    return None;
                }
                head.add(&name, value);
            }
        }

        let body = self.user_body_content.unwrap_or_default().into_bytes();
        Some(Verdict::Challenge { head, body })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn denied_with(body: &str) -> Option<u16> {
        match verdict(403, body.as_bytes()) {
            Ok(Verdict::Deny(status)) => Some(status),
            _ => None,
        }
    }

    #[test]
    fn every_403_that_is_no_valid_challenge_rejects() {
        for (body, status) in [
            (r#"{"action":"ban","http_status":403}"#, 403),
            (r#"{"action":"ban","http_status":418}"#, 418),
            (r#"{"action":"captcha","http_status":200}"#, 403),
            (r#"{"action":"later"}"#, 403),
            (r#"{"action":"challenge","http_status":101}"#, 403),
            (r#"{"action":"challenge","http_status":200,"user_cookies":["a\r\nb: c"]}"#, 403),
            (r#"{"action":"challenge","http_status":200,"user_headers":{"a b":["c"]}}"#, 403),
            ("<html>", 403),
            ("", 403),
        ] {
            assert_eq!(denied_with(body), Some(status), "{body}");
        }
    }

    #[test]
    fn other_statuses_are_no_verdict() {
        assert_eq!(verdict(401, b"").unwrap_err(), InvalidResponse::WrongKey);
        for status in [204, 302, 404, 500] {
            assert_eq!(verdict(status, b"").unwrap_err(), InvalidResponse::Status(status));
        }
    }
}
