//! CORS: the headers that allow other sites to read a response
//! (<https://fetch.spec.whatwg.org/#http-cors-protocol>).

use std::fmt;
use std::str::FromStr;

use evenkeel_http1::{FieldName, Head};

/// Matches every origin, and is echoed like a named one.
const ANY_ORIGIN: &str = "*://*";
/// The prefix of all CORS header names.
const PREFIX: &str = "access-control-";

const EXPOSE_HEADERS: &str = "access-control-expose-headers";
const PREFLIGHT_VARY: &str = "access-control-request-method, access-control-request-headers";

/// The headers that tell a script why its request failed, and when to repeat it.
const ERROR_HEADERS: [&str; 9] = [
    "grpc-status",
    "grpc-message",
    "grpc-status-details-bin",
    "grpc-retry-pushback-ms",
    "ratelimit",
    "ratelimit-policy",
    "retry-after",
    "www-authenticate",
    "x-evenkeel-reason",
];

/// Which other sites may do what.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Cors {
    /// The sites; empty: all.
    pub origins: Vec<CorsOrigin>,
    /// The methods that scripts may use; empty: all.
    pub methods: Vec<Box<str>>,
    /// The request headers that scripts may set; empty: all.
    pub headers: Vec<Box<str>>,
    /// The response headers that scripts may read, besides the safelisted ones.
    pub expose: Vec<Box<str>>,
    /// Scripts may send cookies and other credentials.
    pub credentials: bool,
    /// How long a browser may cache a preflight response, in seconds.
    pub max_age_s: u64,
}

/// A site: `https://app.example.com`, or `https://*.example.com` for all below `example.com`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CorsOrigin {
    written: Box<str>,
    /// The `https://` before a `*`, and the `.example.com` after it.
    below: Option<(Box<str>, Box<str>)>,
}

/// The text is not a valid origin.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("an origin has a scheme and a host, and nothing after them: https://app.example.com")]
pub struct OriginError;

impl FromStr for CorsOrigin {
    type Err = OriginError;

    fn from_str(text: &str) -> Result<Self, OriginError> {
        if text == ANY_ORIGIN {
            return Ok(Self { written: text.into(), below: None });
        }
        let text = text.to_ascii_lowercase();
        let (scheme, host) = text.split_once("://").ok_or(OriginError)?;
        let (is_below, name) = host.strip_prefix("*.").map_or((false, host), |name| (true, name));
        let is_host = |byte: u8| byte.is_ascii_alphanumeric() || b"-._:[]".contains(&byte);
        if scheme.is_empty() || name.is_empty() || !name.bytes().all(is_host) {
            return Err(OriginError);
        }
        let below = is_below.then(|| (format!("{scheme}://").into(), format!(".{name}").into()));
        Ok(Self { written: text.into(), below })
    }
}

impl fmt::Display for CorsOrigin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.written)
    }
}

impl CorsOrigin {
    fn matches(&self, origin: &[u8]) -> bool {
        let written = self.written.as_bytes();
        let Some((scheme, parent)) = &self.below else {
            // Sandboxed frames and local files send `null`, which names no site.
            let is_any = &*self.written == ANY_ORIGIN && origin != b"null";
            return is_any || origin == written || origin.eq_ignore_ascii_case(written);
        };
        let Some((begin, rest)) = origin.split_at_checked(scheme.len()) else { return false };
        let (host, end) = rest.split_at(rest.len().saturating_sub(parent.len()));
        let is_below = begin.eq_ignore_ascii_case(scheme.as_bytes())
            && end.eq_ignore_ascii_case(parent.as_bytes());
        is_below && !host.is_empty() && !host.iter().any(|byte| b"/@:".contains(byte))
    }
}

/// The preflight request that a browser sends before a script's request.
#[derive(Debug, Clone, Copy)]
pub struct Preflight<'r> {
    /// `Access-Control-Request-Method`
    pub method: &'r str,
    /// `Access-Control-Request-Headers`; empty if there are none.
    pub headers: &'r str,
}

impl Cors {
    /// Whether this field of a target's response is replaced by ours.
    #[inline]
    pub fn replaces(name: FieldName<'_>) -> bool {
        name.begins_with(PREFIX)
    }

    /// Adds the fields for a response to a request from `origin`, if any.
    pub fn add_to(&self, origin: Option<&[u8]>, preflight: Option<Preflight<'_>>, out: &mut Head) {
        let is_same_for_all = self.origins.is_empty() && !self.credentials;
        if !is_same_for_all {
            out.add("vary", "origin");
        }
        if preflight.is_some() {
            out.add("vary", PREFLIGHT_VARY);
        }
        let allowed: &[u8] = match origin {
            // Also without `Origin`: a cache may use this response for a request that has one.
            _ if is_same_for_all => b"*",
            Some(origin) if self.allows_origin(origin) => origin,
            _ => return,
        };
        out.add_with("access-control-allow-origin", |out| out.extend_from_slice(allowed));
        if self.credentials {
            out.add("access-control-allow-credentials", "true");
        }
        add_list(out, EXPOSE_HEADERS, &self.expose, "");
        let Some(requested) = preflight else { return };
        add_list(out, "access-control-allow-methods", &self.methods, requested.method);
        add_list(out, "access-control-allow-headers", &self.headers, requested.headers);
        out.add_number("access-control-max-age", self.max_age_s);
    }

    /// Whether the response to this preflight lets the browser send its request.
    pub fn allows(&self, origin: &[u8], preflight: Preflight<'_>) -> bool {
        let is_in = |list: &[Box<str>], name: &str| {
            list.is_empty()
                || list.iter().any(|one| &**one == "*" || one.eq_ignore_ascii_case(name))
        };
        let is_safelisted = matches!(preflight.method, "GET" | "HEAD" | "POST");
        let mut headers = preflight.headers.split(',').map(str::trim);
        self.allows_origin(origin)
            && (is_safelisted || is_in(&self.methods, preflight.method))
            && headers.all(|name| name.is_empty() || is_in(&self.headers, name))
    }

    #[inline]
    fn allows_origin(&self, origin: &[u8]) -> bool {
        // Browsers write other hosts in Punycode.
        origin.is_ascii()
            && (self.origins.is_empty() || self.origins.iter().any(|one| one.matches(origin)))
    }

    /// Lets scripts read the headers that explain an error, if they may read the response at all.
    /// A gRPC error has the HTTP status 200. `head` must have the fields of [`Cors::add_to`].
    #[inline]
    pub fn expose_error(head: &mut Head) {
        if (400..600).contains(&head.status()) || head.get("grpc-status").is_some() {
            expose_error_headers(head);
        }
    }
}

#[cold]
fn expose_error_headers(head: &mut Head) {
    let value = |name: &str| head.get(name);
    if value("access-control-allow-origin").is_none() {
        return;
    }
    let configured = value(EXPOSE_HEADERS).unwrap_or_default().split(|byte| *byte == b',');
    let mut names: Vec<_> =
        configured.map(<[u8]>::trim_ascii).filter(|name| !name.is_empty()).collect();
    for name in ERROR_HEADERS {
        if value(name).is_some() && !names.contains(&name.as_bytes()) {
            names.push(name.as_bytes());
        }
    }
    let list = names.join(&b", "[..]);
    head.remove(EXPOSE_HEADERS);
    head.add_with(EXPOSE_HEADERS, |out| out.extend(list));
}

/// Adds the allowed list, or what was requested if everything is allowed. Without either, there
/// is no field.
#[inline]
fn add_list(out: &mut Head, name: &str, allowed: &[Box<str>], requested: &str) {
    if allowed.is_empty() && requested.is_empty() {
        return;
    }
    out.add_with(name, |out| {
        out.extend_from_slice(allowed.first().map_or(requested, |first| first).as_bytes());
        for further in allowed.iter().skip(1) {
            out.extend_from_slice(b", ");
            out.extend_from_slice(further.as_bytes());
        }
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    fn open() -> Cors {
        Cors {
            origins: Vec::new(),
            methods: Vec::new(),
            headers: Vec::new(),
            expose: Vec::new(),
            credentials: false,
            max_age_s: 600,
        }
    }

    fn response_headers(cors: &Cors, origin: &str, preflight: Option<Preflight<'_>>) -> String {
        let mut out = Head::default();
        cors.add_to(
            Some(origin.as_bytes()).filter(|origin| !origin.is_empty()),
            preflight,
            &mut out,
        );
        let text = str::from_utf8(out.field_text()).unwrap().replace("access-control-", "");
        text.replace("vary: request-method, request-headers", "vary: both").replace("\r\n", "; ")
    }

    #[test]
    fn allowed_origins_get_cors_headers() {
        let some = Cors {
            origins: vec![
                "https://App.example".parse().unwrap(),
                "https://*.b.example".parse().unwrap(),
            ],
            methods: vec!["GET".into(), "PUT".into()],
            headers: vec!["x-a".into()],
            expose: vec!["x-b".into(), "x-c".into()],
            credentials: true,
            ..open()
        };
        let send = Some(Preflight { method: "PATCH", headers: "x-z" });
        for (cors, origin, preflight, expected) in [
            (&open(), "https://a.example", None, "allow-origin: *; "),
            (
                &open(),
                "https://a.example",
                send,
                "vary: both; allow-origin: *; allow-methods: PATCH; allow-headers: x-z; max-age: 600; ",
            ),
            (&open(), "", None, "allow-origin: *; "),
            (&some, "", None, "vary: origin; "),
            (&some, "https://evil.example", send, "vary: origin; vary: both; "),
            (&some, "http://app.example", None, "vary: origin; "),
            (&some, "https://é.b.example", None, "vary: origin; "),
            (&some, "https://b.example", None, "vary: origin; "),
            (&some, "https://evil.example/.b.example", None, "vary: origin; "),
            (
                &some,
                "https://x.b.example",
                None,
                "vary: origin; allow-origin: https://x.b.example; allow-credentials: true; expose-headers: x-b, x-c; ",
            ),
            (
                &some,
                "https://app.example",
                send,
                "vary: origin; vary: both; allow-origin: https://app.example; allow-credentials: true; \
                 expose-headers: x-b, x-c; allow-methods: GET, PUT; allow-headers: x-a; max-age: 600; ",
            ),
        ] {
            assert_eq!(response_headers(cors, origin, preflight), expected, "{origin}");
        }
    }

    #[test]
    fn only_readable_errors_expose_their_details() {
        for (status, lines, expected) in [
            (429, "@allow-origin: *|Retry-After: 1", Some("retry-after")),
            (200, "@allow-origin: *|Retry-After: 1", None),
            (429, "retry-after: 1", None),
            (404, "@allow-origin: *", None),
            (200, "@allow-origin: *|@expose-headers: a|Grpc-Status: 5", Some("a, grpc-status")),
            (
                200,
                "@allow-origin: *|@expose-headers: grpc-status|grpc-status: 5",
                Some("grpc-status"),
            ),
        ] {
            let text = lines.replace('@', PREFIX).replace('|', "\r\n");
            let mut head = Head::from_text(format!("HTTP/1.1 {status} X\r\n{text}\r\n\r\n"));
            Cors::expose_error(&mut head);
            let exposed = head.get_all(EXPOSE_HEADERS);
            let exposed: Vec<_> = exposed.map(|value| str::from_utf8(value).unwrap()).collect();
            assert_eq!(exposed, expected.as_slice(), "{status} {lines}");
        }
    }

    #[test]
    fn invalid_origins_are_rejected() {
        for text in [
            "",
            "*",
            "app.example",
            "https://",
            "https://a.example/",
            "https://*",
            "https://a b",
            "https://a*.b",
        ] {
            assert!(text.parse::<CorsOrigin>().is_err(), "{text}");
        }
        assert_eq!("HTTP://[::1]:80".parse::<CorsOrigin>().unwrap().to_string(), "http://[::1]:80");
    }
}
