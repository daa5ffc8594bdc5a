//! Reports requests to the history.

use std::io::Write as _;
use std::time::UNIX_EPOCH;

use evenkeel_cache::CacheResult;
use evenkeel_config::{LogField, LogFields};
use evenkeel_state::{ClientInfo, RedactedText, TailCandidate, history_name};
use evenkeel_telemetry::history::{RequestFigures, RequestTexts};
use evenkeel_types::Reason;

use super::log_line::{LogLine, LoggedTarget};
use super::request_stats::micros;

/// `logged`, with the fields that the history needs.
#[inline(never)]
pub(super) fn with_own_fields(logged: LogFields) -> LogFields {
    let logged = LogField::ALL.into_iter().filter(|field| logged.has(*field));
    logged.chain([LogField::UserAgent, LogField::Referer]).collect()
}

pub(super) fn report(
    line: &LogLine<'_>,
    text: &RedactedText<'_>,
    client_info: &ClientInfo,
    reason: Reason,
) {
    let timings = line.timings.unwrap_or_default();
    let latency = if timings.first_byte.is_zero() { timings.total } else { timings.first_byte };
    let has_had_target = timings.attempts > 0;

    let figures = RequestFigures {
        time_ms: UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as u64,
        client: line.forwarded.unwrap_or(client_info.client).ip(),
        status: line.status,
        reason,
        is_cache_hit: line.cache.is_some_and(|status| {
            matches!(status.result, CacheResult::Hit | CacheResult::Stale | CacheResult::Collapsed)
        }),
        bytes_in: line.bytes_in,
        bytes_out: line.bytes_out,
        latency_us: micros(latency),
        target_us: if has_had_target { micros(latency.saturating_sub(timings.queued)) } else { 0 },
    };

    // A relay that has moved here in an upgrade has only the label of its route.
    let listener = &client_info.view.config;
    let mut route = line.matched_route.or_else(|| {
        let label = line.route?;
        listener.routes().iter().map(AsRef::as_ref).find(|route| &*route.label == label)
    });

    // A banned client is rejected before routing, but the owner looks for it under the site.
    if reason == Reason::ClientBanned && line.host.is_some() {
        let request = TailCandidate {
            text,
            client: figures.client,
            status: line.status,
            total: timings.total,
        };
        let found = client_info.view.table.find(&request);
        route = found.and_then(|index| listener.routes().get(index)).map(AsRef::as_ref);
    }

    let mut address = [0; 128];
    let [method, host, path] = text.parts().map(str::as_bytes);
    let field = |field: LogField| line.fields[field as usize].unwrap_or_default();
    let texts = RequestTexts {
        site: history_name(route, listener.name.as_str()).as_bytes(),
        method,
        host,
        path,
        referrer: RedactedText::referrer(field(LogField::Referer)).as_bytes(),
        user_agent: field(LogField::UserAgent),
        pool: line.pool.unwrap_or_default().as_bytes(),
        target: line.target.map_or(b"", |target| target_text(target, &mut address)),
    };
    client_info.worker.history.push(figures, texts);
}

/// An address that is longer than `buffer` is cut.
fn target_text<'t>(target: LoggedTarget<'t>, buffer: &'t mut [u8]) -> &'t [u8] {
    match target {
        LoggedTarget::Text(text) => text.as_bytes(),
        LoggedTarget::Address(address) => {
            let mut unused = &mut *buffer;
            let _ = write!(unused, "{address}");

            let unused = unused.len();
            &buffer[..buffer.len() - unused]
        }
    }
}
