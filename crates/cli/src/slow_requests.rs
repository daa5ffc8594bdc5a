//! Formats slow and failed requests, a few lines each, since there is too much for columns.

use evenkeel_admin_api::{RecordedRequest, Slow};
use evenkeel_telemetry::humanize::latency;

use crate::table::TableStyle;

/// The indentation of a wrapped line: further right than the details of a request.
const INDENT: usize = 13;

/// All lists, with their headings.
pub(crate) fn page(slow: &Slow, table_style: TableStyle) -> String {
    let list = |requests| list(requests, table_style);
    format!(
        "Slowest:\n{}\nLongest downloads:\n{}\nFailed, the newest first:\n{}",
        list(&slow.slowest),
        list(&slow.downloads),
        list(&slow.failed)
    )
}

/// Requests, each with its details.
pub(crate) fn list(requests: &[RecordedRequest], table_style: TableStyle) -> String {
    if requests.is_empty() {
        return "  none\n".to_owned();
    }
    requests.iter().flat_map(lines).map(|line| table_style.hanging(&line, INDENT)).collect()
}

/// What happened in one line, and then the details.
pub(crate) fn lines(one: &RecordedRequest) -> Vec<String> {
    let status = one.status.map(|status| format!("{status} ")).unwrap_or_default();
    let total = latency(one.total_us, 1);
    let request = one.request.as_deref().unwrap_or("a client");
    let target = one.target.as_deref().unwrap_or("no target");
    let destination =
        if one.pool.is_empty() { String::new() } else { format!(" → {target} in {}", one.pool) };
    let phases = one.phases.named().into_iter().filter(|(_, us)| *us > 0);
    let phases: Vec<_> = phases.map(|(name, us)| format!("{name} {}", latency(us, 1))).collect();
    let attempts = one.failed_tries.iter().map(|failed| {
        let target = failed.target.as_deref().unwrap_or("a target");
        format!("tried {target}: {} after {}", failed.reason, latency(failed.after_us, 1))
    });
    let origin = format!("{} from {} on {}", one.time, one.client, one.listener);
    let details =
        one.detail.clone().into_iter().chain([phases.join(", ")]).chain(attempts).chain([origin]);
    let first = format!("{total:>9}  {request}{destination}: {status}{}", one.reason);
    [first].into_iter().chain(details.map(|line| format!("{:11}{line}", ""))).collect()
}
