//! Translates `retry-on`.

use super::sections::Proxy;
use crate::statement::{Line, Status};
use crate::table::Table;
use crate::values::{list, number};

const DEFAULT_RETRIES: u64 = 3;
const ALL_RETRYABLE: [&str; 8] =
    ["connect", "stale", "failure", "timeout", "500", "502", "503", "504"];

/// `table` must have the translation of `retries`. Returns `None` for an unknown cause.
pub(super) fn translate(proxy: &Proxy, line: &Line, table: &mut Table) -> Option<()> {
    let mut causes = Vec::new();
    for word in line.rest(1) {
        match word {
            "none" | "0rtt-rejected" => {}
            "conn-failure" => causes.extend(["connect", "stale"]),
            "empty-response" => causes.extend(["stale", "failure"]),
            "response-timeout" => causes.push("timeout"),
            "all-retryable-errors" => causes.extend(ALL_RETRYABLE),
            "junk-response" => line.note(Status::Required, "an invalid response is not retried"),
            status if number(status).is_some() => causes.push(status),
            _ => return None,
        }
    }
    causes.sort_unstable();
    causes.dedup();
    causes.retain(|cause| proxy.is_http() || *cause == "connect");
    if causes.is_empty() {
        table.set(key!("retry.attempts"), 0, line);
        return Some(());
    }

    if !table.has(key!("retry.attempts")) {
        table.set(key!("retry.attempts"), DEFAULT_RETRIES, line);
    }
    table.set(key!("retry.on"), list(&causes), line);
    if causes.iter().any(|cause| !matches!(*cause, "connect" | "stale")) {
        let mut rules = proxy.rules("http-request").map(|(rule, _)| rule);
        let exemption = rules.find(|rule| exempts_post(proxy, rule));
        table.set(key!("retry.non_idempotent"), exemption.is_none(), exemption.unwrap_or(line));
        table.set(key!("retry.budget_percent"), 100, line);
        line.note(
            Status::Changed,
            "retries at most double the requests of a pool, and an invalid response is not retried",
        );
    }
    Some(())
}

/// Returns true if the rule keeps a backend's own servers from getting a `POST` twice.
pub(super) fn exempts_post(proxy: &Proxy, rule: &Line) -> bool {
    rule.is("http-request disable-l7-retry if")
        && matches!(rule.rest(3)[..], ["METH_POST"] | ["{", "method", "POST", "}"])
        && proxy.last("default_backend").is_none()
        && proxy.positions("use_backend").is_empty()
}
