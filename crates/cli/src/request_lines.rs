//! Prints ended requests, one line each, for `tail` and `agent http`.

use std::fmt::Write as _;

use evenkeel_admin_api::{EndedRequest, TailMessage};
use evenkeel_telemetry::humanize::{latency, plural};
use evenkeel_types::Reason;

use crate::color;
use crate::output::{self, CliError, PLAIN, RED, YELLOW, sanitize};

/// How a request is written.
#[derive(Debug, Clone, Copy)]
pub(crate) enum LineFormat {
    Text,
    /// Without route, pool and phases, which say little at an agent.
    Brief,
    Json,
}

/// Prints requests, and warns of missed ones; `false` once the reader has closed the pipe.
pub(crate) fn print(messages: &[TailMessage], format: LineFormat) -> Result<bool, CliError> {
    let is_colored = color::stdout();
    for message in messages {
        match message {
            TailMessage::Request(request) => {
                if !output::print_more(&line(request, format, is_colored))? {
                    return Ok(false);
                }
            }
            TailMessage::Missed { missed } => {
                let count = plural(*missed as usize, "request");
                output::warning(&format!("missed {count}: the output has not kept up"));
            }
        }
    }
    Ok(true)
}

fn line(request: &EndedRequest, format: LineFormat, is_colored: bool) -> String {
    let text = match format {
        LineFormat::Text => summary(request) + &details(request),
        LineFormat::Brief => summary(request),
        LineFormat::Json => {
            return output::terminal_json(&serde_json::to_string(request).unwrap_or_default());
        }
    };

    let (on, off) = match request.status {
        Some(500..) if is_colored => (RED, PLAIN),
        Some(400..) | None if is_colored => (YELLOW, PLAIN),
        _ => ("", ""),
    };
    let time = sanitize(request.time.get(11..23).unwrap_or_default());
    let status = request.status.map_or_else(|| "---".to_owned(), |status| status.to_string());
    format!("{time} {on}{status}{off} {:>8}  {}\n", latency(request.total_us, 1), sanitize(&text))
}

fn summary(request: &EndedRequest) -> String {
    let method = request.method.as_deref().unwrap_or("-");
    let host = request.host.as_deref().unwrap_or_default();
    let path = request.path.as_deref().unwrap_or_default();
    let mut text = format!("{method} {host}{path}");

    if request.reason != Reason::Finished.as_str() {
        let _ = write!(text, " ({})", request.reason);
    }

    // A client that a proxy reports has no port.
    text + "  from " + request.client.strip_suffix(":0").unwrap_or(&request.client)
}

fn details(request: &EndedRequest) -> String {
    let time = |us: u64| (us > 0).then(|| latency(us, 1));
    let mut text = String::new();
    for (name, value) in [
        ("route", request.route.clone()),
        ("pool", request.pool.clone()),
        ("target", request.target.clone()),
        ("cache", cache_result(request)),
        ("attempts", (request.attempts > 1).then(|| request.attempts.to_string())),
        ("queue", time(request.queue_us)),
        ("connect", time(request.connect_us)),
        ("first byte", request.first_byte_us.and_then(time)),
    ] {
        if let Some(value) = value {
            let _ = write!(text, ", {name} {value}");
        }
    }
    text
}

fn cache_result(request: &EndedRequest) -> Option<String> {
    let result = request.cache.as_ref()?;
    Some(match &request.cache_detail {
        Some(detail) => format!("{result} ({detail})"),
        None => result.clone(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_is_one_line_without_control_characters() {
        let request = EndedRequest {
            time: "2026-01-31T23:59:59.999Z".into(),
            client: "10.0.0.9:0".into(),
            method: Some("GET".into()),
            host: Some("a".into()),
            path: Some("/\x1b[2J\n\u{9b}x".into()),
            pool: Some("app".into()),
            attempts: 2,
            status: Some(503),
            reason: "no-target".into(),
            total_us: 1500,
            ..EndedRequest::default()
        };
        assert_eq!(
            line(&request, LineFormat::Text, false),
            "23:59:59.999 503  1.50 ms  GET a/ [2J  x (no-target)  from 10.0.0.9, pool app, attempts 2\n"
        );
        assert!(!line(&request, LineFormat::Json, true).trim_end().contains(char::is_control));
    }
}
