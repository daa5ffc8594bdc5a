//! Converts the records of a watcher to the API's messages.

use std::time::Duration;

use evenkeel_admin_api::{EndedRequest, TailMessage};
use evenkeel_state::{TailRecord, TailSubscription};

use crate::time_format::rfc3339;

/// Takes the requests that have ended since the last call, followed by the count of missed ones.
pub fn take_tail_messages(subscription: &mut TailSubscription) -> Vec<TailMessage> {
    let mut messages: Vec<_> = subscription.take_records().into_iter().map(request).collect();

    let missed = subscription.take_missed();
    if missed > 0 {
        messages.push(TailMessage::Missed { missed });
    }
    messages
}

fn request(record: TailRecord) -> TailMessage {
    let micros = |time: Duration| time.as_micros() as u64;
    TailMessage::Request(Box::new(EndedRequest {
        time: rfc3339(record.ended),
        listener: record.listener.to_string(),
        client: record.client.to_string(),
        version: record.version.to_owned(),
        method: record.method,
        host: record.host,
        path: record.path,
        route: record.route,
        pool: record.pool,
        target: record.target,
        cache: record.cache.map(|status| status.result.as_str().to_owned()),
        cache_detail: record
            .cache
            .and_then(|status| status.detail)
            .map(|detail| detail.as_str().to_owned()),
        attempts: record.attempts,
        bytes_in: record.bytes_in,
        bytes_out: record.bytes_out,
        status: Some(record.status).filter(|status| *status > 0),
        reason: record.reason.to_string(),
        queue_us: micros(record.queued),
        connect_us: micros(record.connected),
        first_byte_us: Some(micros(record.first_byte)).filter(|time| *time > 0),
        total_us: micros(record.total),
    }))
}
