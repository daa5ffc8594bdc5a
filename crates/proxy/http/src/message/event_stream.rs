//! Recognizes event streams, which may be quiet for longer than other responses.

use evenkeel_types::scan::eq_ignore_case;

/// The media types of responses that stay open for further events.
const EVENT_STREAM_TYPES: [&[u8]; 5] = [
    b"text/event-stream",
    b"application/x-ndjson",
    b"application/json-seq",
    b"application/stream+json",
    b"multipart/x-mixed-replace",
];

/// Whether a media type, with any parameters, is that of an event stream.
pub(crate) fn is_stream_type(value: &[u8]) -> bool {
    let value = value.trim_ascii_start();
    EVENT_STREAM_TYPES.iter().any(|listed| {
        let Some((name, rest)) = value.split_at_checked(listed.len()) else { return false };
        matches!(rest.trim_ascii_start(), [] | [b';', ..]) && eq_ignore_case(name, listed)
    })
}
