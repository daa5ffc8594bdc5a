//! A probe outside of the schedule, whose failure is described for an operator.

use evenkeel_config::{Check, HealthCheck};
use evenkeel_health::Outcome;
use evenkeel_net::WorkerDialer;
use evenkeel_state::{Pool, Target};
use evenkeel_types::Reason;

use crate::run::run_probe;
use crate::spec::TargetProbeSpec;
use crate::transcript::Transcript;

/// The response fields that help to understand a failure. Others may hold credentials.
const SHOWN_FIELDS: [&str; 5] =
    ["content-type", "location", "retry-after", "server", "www-authenticate"];
const MAX_SHOWN_BODY_CHARS: usize = 500;

/// A check that a target has failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProbeFailure {
    /// What was sent and expected.
    pub probe: String,
    /// Why it failed.
    pub reason: Reason,
    /// The beginning of an HTTP response, or else what is known about the error.
    pub response: Vec<String>,
}

/// Runs these checks against a target, one after the other. Its health state does not change.
///
/// # Errors
/// The first check that fails.
pub async fn probe_now(
    pool: &Pool,
    target: &Target,
    health: &HealthCheck,
    dialer: &WorkerDialer,
) -> Result<(), ProbeFailure> {
    run_checks(pool, target, health, dialer, Port::Configured).await
}

/// Like [`probe_now`], but on the port that clients use, even if the target has a `health_port`.
///
/// # Errors
/// The first check that fails.
pub async fn probe_traffic_port(
    pool: &Pool,
    target: &Target,
    health: &HealthCheck,
    dialer: &WorkerDialer,
) -> Result<(), ProbeFailure> {
    run_checks(pool, target, health, dialer, Port::Traffic).await
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Port {
    Configured,
    Traffic,
}

async fn run_checks(
    pool: &Pool,
    target: &Target,
    health: &HealthCheck,
    dialer: &WorkerDialer,
    port: Port,
) -> Result<(), ProbeFailure> {
    for probe in &health.probes {
        let single = HealthCheck { probes: vec![probe.clone()], ..health.clone() };
        let Some(mut spec) = TargetProbeSpec::with_checks(pool, target, &single) else {
            let probe = "a lookup of its name".to_owned();
            return Err(ProbeFailure { probe, reason: Reason::NotResolved, response: Vec::new() });
        };
        if port == Port::Traffic {
            for call in &mut spec.destinations {
                call.destination = target.destination.for_probe(None, health.connect_timeout());
            }
        }

        let transcript = Transcript::default();
        spec.transcript = Some(transcript.clone());

        let reason = match run_probe(&spec, dialer).await {
            Some(Outcome::ProbeOk) => continue,
            Some(Outcome::ProbeFailed(reason)) => reason,
            _ => Reason::Overloaded,
        };

        let mut response = excerpt(&String::from_utf8_lossy(&transcript.take()));
        // The excerpt already has the status.
        if reason != Reason::ProbeStatus
            && let Some(error) = target.live.error()
            && error.reason == reason
        {
            response.push(error.what.clone());
        }
        return Err(ProbeFailure { probe: describe(&spec), reason, response });
    }
    Ok(())
}

fn describe(spec: &TargetProbeSpec) -> String {
    let timeout = evenkeel_config::duration_text(spec.timeout());
    let Some((probe, call)) = spec.checks().next() else { return String::new() };
    let address = call.destination.addresses().first();
    let to = address.map(|address| format!(" to {address}")).unwrap_or_default();
    let tls = if call.tls.is_some() { " over TLS" } else { "" };

    let Check::Http(check) = &probe.check else {
        return format!("{} check{to}{tls}, within {timeout}", probe.check.as_str());
    };
    let range = |(from, to): &(u16, u16)| {
        if from == to { from.to_string() } else { format!("{from}-{to}") }
    };
    let statuses = check.status.iter().map(range).collect::<Vec<_>>().join(",");
    let body = check.body.as_ref().map(|text| format!(" with {text:?}")).unwrap_or_default();
    format!(
        "{} {}{to}{tls} with host {}, expecting {statuses}{body} within {timeout}",
        check.method, check.path, call.host
    )
}

/// The status line, some fields, and the beginning of the body on one line.
fn excerpt(response: &str) -> Vec<String> {
    let (head, body) = response.split_once("\r\n\r\n").unwrap_or((response, ""));
    let mut lines = head.lines();
    let mut shown: Vec<String> = lines.next().map(str::to_owned).into_iter().collect();

    let mut is_chunked = false;
    for (name, value) in lines.filter_map(|line| line.split_once(':')) {
        let name = name.to_ascii_lowercase();
        is_chunked |= name == "transfer-encoding";
        if SHOWN_FIELDS.contains(&name.as_str()) {
            shown.push(format!("{name}:{value}"));
        }
    }

    let is_chunk_size = |line: &str| is_chunked && usize::from_str_radix(line, 16).is_ok();
    let content = body.split("\r\n").filter(|line| !is_chunk_size(line));
    let words: Vec<&str> = content.flat_map(str::split_whitespace).collect();
    if !words.is_empty() {
        shown.push(words.join(" ").chars().take(MAX_SHOWN_BODY_CHARS).collect());
    }
    shown
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_excerpt_has_the_message_but_no_cookie() {
        let response = "HTTP/1.1 301 Moved\r\nSet-Cookie: a=b\r\nLocation: https://a/up\r\n\
            Transfer-Encoding: chunked\r\n\r\nb\r\nuse\n  HTTPS\r\n0\r\n\r\n";
        assert_eq!(
            excerpt(response),
            ["HTTP/1.1 301 Moved", "location: https://a/up", "use HTTPS"]
        );
        assert!(excerpt("").is_empty());
    }
}
