//! Describes the frames that control a connection, for debug logs.

use std::fmt::Write as _;

use crate::frame::{self, ACK, FrameHeader, GOAWAY, PREFACE, RST_STREAM, SETTINGS, read_u31};

/// The names of error codes, by number (RFC 9113 §7).
const ERRORS: [&str; 14] = [
    "NO_ERROR",
    "PROTOCOL_ERROR",
    "INTERNAL_ERROR",
    "FLOW_CONTROL_ERROR",
    "SETTINGS_TIMEOUT",
    "STREAM_CLOSED",
    "FRAME_SIZE_ERROR",
    "REFUSED_STREAM",
    "CANCEL",
    "COMPRESSION_ERROR",
    "CONNECT_ERROR",
    "ENHANCE_YOUR_CALM",
    "INADEQUATE_SECURITY",
    "HTTP_1_1_REQUIRED",
];
/// Only this many settings of a frame are described.
const MAX_SETTINGS: usize = 16;

/// One text for each SETTINGS, RST_STREAM and GOAWAY frame in `bytes`, which begin at a frame or at
/// the preface. The texts have only names and numbers: the debug data of a GOAWAY is left out,
/// because it may be sensitive (RFC 9113 §6.8).
pub fn describe_control_frames(bytes: &[u8]) -> impl Iterator<Item = String> {
    let mut rest = bytes.strip_prefix(PREFACE).unwrap_or(bytes);
    let frames = std::iter::from_fn(move || {
        let (head, after) = rest.split_first_chunk()?;
        let head = FrameHeader::of(*head);
        let payload;
        (payload, rest) = after.split_at_checked(head.length)?;
        Some((head, payload))
    });
    frames.filter_map(|(head, payload)| match head.kind {
        SETTINGS if !head.has(ACK) => Some(settings(payload)),
        RST_STREAM => Some(format!("RST_STREAM stream={} error={}", head.stream, error(payload)?)),
        GOAWAY => {
            let error = error(payload.get(4..)?)?;
            Some(format!("GOAWAY last_stream={} error={error}", read_u31(payload)))
        }
        _ => None,
    })
}

fn settings(payload: &[u8]) -> String {
    let mut text = "SETTINGS".to_owned();
    for [high, low, value @ ..] in payload.as_chunks::<6>().0.iter().take(MAX_SETTINGS) {
        let name = match u16::from_be_bytes([*high, *low]) {
            frame::HEADER_TABLE_SIZE => "header_table_size",
            frame::ENABLE_PUSH => "enable_push",
            frame::MAX_CONCURRENT_STREAMS => "max_concurrent_streams",
            frame::INITIAL_WINDOW_SIZE => "initial_window_size",
            frame::MAX_FRAME_SIZE => "max_frame_size",
            frame::MAX_HEADER_LIST_SIZE => "max_header_list_size",
            frame::ENABLE_CONNECT_PROTOCOL => "enable_connect_protocol",
            other => &format!("{other:#x}"),
        };
        let _ = write!(text, " {name}={}", u32::from_be_bytes(*value));
    }
    text
}

fn error(bytes: &[u8]) -> Option<String> {
    let code = u32::from_be_bytes(*bytes.first_chunk()?);
    Some(ERRORS.get(code as usize).map_or_else(|| format!("{code:#x}"), |name| (*name).to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_complete_control_frames_are_described() {
        let mut bytes = PREFACE.to_vec();
        for (kind, flags, stream, payload) in [
            (SETTINGS, 0, 0, &b"\0\x03\0\0\0\x64\x0a\x0a\0\0\0\x01"[..]),
            (SETTINGS, ACK, 0, b""),
            (frame::DATA, 0, 1, b"secret"),
            (RST_STREAM, 0, 1, b"\0\0\0\x08"),
            (RST_STREAM, 0, 3, b"\0\0\x01\0"),
            (GOAWAY, 0, 0, b"\0"),
            (GOAWAY, 0, 0, b"\0\0\0\x03\0\0\0\x0bsecret"),
            (RST_STREAM, 0, 5, b"\0\0\0\x08"),
        ] {
            bytes.extend(FrameHeader { length: payload.len(), kind, flags, stream }.to_bytes());
            bytes.extend(payload);
        }
        bytes.pop();
        assert_eq!(
            describe_control_frames(&bytes).collect::<Vec<_>>(),
            [
                "SETTINGS max_concurrent_streams=100 0xa0a=1",
                "RST_STREAM stream=1 error=CANCEL",
                "RST_STREAM stream=3 error=0x100",
                "GOAWAY last_stream=3 error=ENHANCE_YOUR_CALM",
            ]
        );
    }
}
