//! Reports requests to the watchers of `evenkeel tail`, and to the history.

use std::time::SystemTime;

use evenkeel_config::LogFields;
use evenkeel_state::{ClientInfo, RedactedText, TailCandidate, TailRecord, Worker};
use evenkeel_types::Reason;

use crate::telemetry::history;
use crate::telemetry::log_line::{LogLine, LoggedTarget};

/// What to keep of a request's text for the access log and for watchers; `None`: nothing.
#[inline]
pub(crate) fn wanted_fields(worker: &Worker) -> Option<LogFields> {
    let logged = worker.log.fields();
    if !worker.tail.is_watched() {
        return logged;
    }

    let logged = logged.unwrap_or_default();
    Some(if worker.tail.has_history() { history::with_own_fields(logged) } else { logged })
}

/// Reports the request of a log line, if there is a watcher. Headers are left out, and so is the
/// detail, which may quote a target's response.
pub(crate) fn report(line: &LogLine<'_>, client_info: &ClientInfo, reason: Reason) {
    let tail = &client_info.worker.tail;
    if !tail.is_watched() {
        return;
    }

    let [method, host, path] = [line.method, line.host, line.path].map(Option::unwrap_or_default);
    let text = RedactedText::new(method, host, path);
    if tail.has_history() {
        history::report(line, &text, client_info, reason);
    }

    let client = line.forwarded.unwrap_or(client_info.client);
    let timings = line.timings.unwrap_or_default();
    let candidate = TailCandidate {
        text: &text,
        client: client.ip(),
        status: line.status,
        total: timings.total,
    };

    tail.submit(&candidate, || TailRecord {
        ended: SystemTime::now(),
        listener: client_info.view.config.name.clone(),
        client,
        version: line.version(),
        method: text.method(),
        host: text.host(),
        path: text.path(),
        route: line.route.map(redacted_label),
        pool: line.pool.map(str::to_owned),
        target: line.target.map(|target| match target {
            LoggedTarget::Address(address) => address.to_string(),
            LoggedTarget::Text(address) => address.to_owned(),
        }),
        cache: line.cache,
        attempts: timings.attempts,
        bytes_in: line.bytes_in,
        bytes_out: line.bytes_out,
        status: line.status,
        reason,
        queued: timings.queued,
        connected: timings.connected,
        first_byte: timings.first_byte,
        total: timings.total,
    });
}

/// The label of an unnamed route lists its conditions. It is cut at the first that may hold a key.
fn redacted_label(label: &str) -> String {
    let mut shown = Vec::new();
    for word in label.split(' ') {
        let is_private = ["header.", "query.", "cookie."].iter().any(|kind| word.starts_with(kind));
        if is_private && let Some((key, _)) = word.split_once('=') {
            shown.push(key);
            return shown.join(" ") + "=…";
        }
        shown.push(word);
    }
    label.to_owned()
}
