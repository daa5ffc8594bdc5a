//! Recognizes event streams, which may be quiet for longer than other responses.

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
    let name = value.split(|byte| *byte == b';').next().unwrap_or(value).trim_ascii();
    EVENT_STREAM_TYPES.iter().any(|listed| name.eq_ignore_ascii_case(listed))
}
