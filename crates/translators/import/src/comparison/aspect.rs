//! The parts of balancing that a comparison tries one at a time, each with a copy of its own.
//!
//! A copy keeps the directives of its aspect where the original has them, but with values so small
//! that a few requests reach them.

use std::collections::BTreeSet;

use crate::statement::{Line, flattened};
use crate::values::milliseconds;

/// A part of balancing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Aspect {
    /// Cookies, tables and hashes. All servers that have a weight have the same.
    Affinity,
    /// A server with a limit takes one request at a time.
    ServerLimits,
    /// A listener with a limit takes one connection at a time.
    ListenerLimits,
    /// A rate limit admits three requests.
    RateLimits,
    /// Only the rate limits that delay requests remain, with five requests per second.
    Bursts,
    /// Requests have the headers of a TLS proxy in front.
    ForwardedHeaders,
    /// Requests have large bodies. nginx keeps its limits for them.
    Bodies,
    /// Requests are repeated. nginx keeps its caches, in the folder of the copy.
    Caching,
    /// HTTP probes are sent every 100 ms, and each one decides.
    Probes,
    /// The shortest timeout for responses is 200 ms, and all others are an hour.
    Timeouts,
}

/// The names of the headers, cookies and parameters by which the original chooses a server.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SessionNames {
    /// Clients send these.
    pub sent: BTreeSet<String>,
    /// Servers issue these in their first response.
    pub issued: BTreeSet<String>,
}

impl Aspect {
    /// Timeouts come last, since their requests still occupy the servers afterwards.
    pub const ALL: [Self; 10] = [
        Self::Affinity,
        Self::ServerLimits,
        Self::ListenerLimits,
        Self::RateLimits,
        Self::Bursts,
        Self::ForwardedHeaders,
        Self::Bodies,
        Self::Caching,
        Self::Probes,
        Self::Timeouts,
    ];

    /// The name used in reports.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Affinity => "affinity",
            Self::ServerLimits => "limits of servers",
            Self::ListenerLimits => "limits of listeners",
            Self::RateLimits => "rate limits",
            Self::ForwardedHeaders => "forwarded headers",
            Self::Bursts => "bursts",
            Self::Bodies => "large bodies",
            Self::Caching => "repeated requests",
            Self::Probes => "results of probes",
            Self::Timeouts => "timeouts",
        }
    }

    /// Returns true if the original has a directive for this aspect.
    pub(crate) fn is_used(self, lines: &[Line]) -> bool {
        let sections = lines.iter().filter(|line| !line.is("global"));
        sections.flat_map(|section| flattened(section.children())).any(|line| match self {
            Self::Affinity => line.is(
                "cookie, stick, balance source, balance ur*, balance h*, hash, ip_hash, lb_policy",
            ),
            Self::ServerLimits => {
                line.is("server*, default-server")
                    && line
                        .words()
                        .iter()
                        .any(|word| *word == "maxconn" || word.starts_with("max_conns="))
            }
            Self::ListenerLimits => line.is("maxconn"),
            Self::RateLimits => {
                line.is("limit_req")
                    || line.words().iter().any(|word| word.contains("http_req_rate"))
            }
            Self::ForwardedHeaders | Self::Bodies => {
                line.is("proxy_pass, mode http, reverse_proxy")
            }
            Self::Bursts => delays_requests(line),
            Self::Caching => line.is("proxy_cache_path"),
            Self::Probes => line.is("option httpchk"),
            Self::Timeouts => response_timeout_ms(line).is_some(),
        })
    }
}

impl SessionNames {
    /// Reads the original's own words, so that a name which the translation has lost is still sent.
    pub(crate) fn new(lines: &[Line]) -> Self {
        let mut names = Self::default();
        for line in flattened(lines) {
            match line.words()[..] {
                ["cookie", name, ref options @ ..] if options.contains(&"prefix") => {
                    names.issued.insert(name.to_owned());
                }
                ["stick", "store-response", fetch, ..] => names.issued.extend(argument(fetch)),
                ["balance", "url_param", name, ..] | ["lb_policy", "header" | "query", name] => {
                    names.sent.insert(name.to_owned());
                }
                ["stick", _, fetch, ..] | ["balance", "hash", fetch] | ["balance", fetch, ..] => {
                    names.sent.extend(argument(fetch));
                }
                ["hash", key, ..] => {
                    names.sent.extend(key.split('$').filter_map(variable_argument));
                }
                _ => {}
            }
        }

        names.sent.retain(|name| {
            !name.eq_ignore_ascii_case("host")
                && !names.issued.iter().any(|issued| issued.eq_ignore_ascii_case(name))
        });
        names
    }
}

/// Returns true for a `limit_req` that lets requests wait.
pub(crate) fn delays_requests(line: &Line) -> bool {
    let words = line.words();
    line.is("limit_req")
        && words.iter().any(|word| word.starts_with("burst="))
        && !words.contains(&"nodelay")
}

/// The time of a line that limits the wait for a response.
pub(crate) fn response_timeout_ms(line: &Line) -> Option<u64> {
    let ms = match line.words()[..] {
        ["timeout", "server", time] => milliseconds(time, 1)?,
        ["proxy_read_timeout", time] => milliseconds(time, 1_000)?,
        _ => return None,
    };
    // Zero means no limit.
    Some(if ms == 0 { u64::MAX } else { ms })
}

/// The `NAME` of HAProxy's `hdr(NAME)`.
fn argument(fetch: &str) -> Option<String> {
    fetch.split(['(', ')', ',']).nth(1).filter(|name| !name.is_empty()).map(str::to_owned)
}

/// The `NAME` of nginx's `cookie_NAME`.
fn variable_argument(variable: &str) -> Option<String> {
    match variable.trim_matches(|c: char| !c.is_ascii_alphanumeric()).split_once('_')? {
        ("http", name) => Some(name.replace('_', "-")),
        ("cookie" | "arg", name) => Some(name.to_owned()),
        _ => None,
    }
}
