//! Which connections to a target can take a request without harm to other requests.
//!
//! A body that the target does not read holds part of the connection's flow-control window. Go and
//! Node.js give each stream a window as large as the connection's, so one upload can stop all
//! others. Each request therefore has a share: the most that it can hold. It joins other requests
//! with a body only if all shares fit into the window together.

use evenkeel_http1::Head;
use evenkeel_http2::SendWindows;

/// Requests with a larger head use connections of their own. Some servers close the connection with
/// all its streams if a head exceeds their limit; that of nginx is 8 KiB per field.
const MAX_ORDINARY_HEAD_BYTES: usize = 8 * 1024;
/// The share of a gRPC call or a WebSocket. These have no length, but mostly small messages, and a
/// connection for each would defeat HTTP/2. If they do fill the window, later requests avoid it.
const MESSAGE_STREAM_BYTES: u32 = 1;

/// What a request needs of a connection.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct StreamNeeds {
    pub(super) has_large_head: bool,
    /// How large its body may be.
    body_bytes: u32,
}

impl StreamNeeds {
    /// From the head that goes to the target.
    pub(crate) fn of(head: &Head, has_body: bool) -> Self {
        Self {
            has_large_head: head.as_bytes().len() > MAX_ORDINARY_HEAD_BYTES,
            body_bytes: if has_body { max_body_bytes(head) } else { 0 },
        }
    }

    /// The most of the connection's window that the request can hold.
    pub(super) fn share(self, windows: SendWindows) -> u32 {
        self.body_bytes.min(windows.stream)
    }

    /// Whether it can join requests whose shares add up to `others`.
    pub(super) fn fits(self, windows: SendWindows, others: u64) -> bool {
        if self.body_bytes == 0 || others == 0 {
            return true;
        }

        // Many servers return credit only once they have read half of the window.
        let has_room = others + u64::from(self.share(windows)) <= u64::from(windows.connection / 2);
        let is_exhausted = windows.available < windows.connection / 8;
        has_room && !is_exhausted
    }
}

fn max_body_bytes(head: &Head) -> u32 {
    if let Some(digits) = head.get("content-length") {
        let length = str::from_utf8(digits).ok().and_then(|digits| digits.parse().ok());
        return length.unwrap_or(u32::MAX);
    }

    let is_grpc =
        head.get("content-type").is_some_and(|kind| kind.starts_with(b"application/grpc"));
    if is_grpc || head.get("upgrade").is_some() {
        MESSAGE_STREAM_BYTES
    } else if head.get("transfer-encoding").is_some() {
        u32::MAX
    } else {
        0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u32 = 1 << 20;

    #[test]
    fn bodies_share_a_connection_only_if_none_can_stop_another() {
        let go = SendWindows { connection: MIB, available: MIB, stream: MIB };
        let nginx = SendWindows { connection: 2_047 * MIB, available: 600 * MIB, stream: 64 << 10 };
        let exhausted = SendWindows { available: 0, ..go };

        for (windows, others, body_bytes, expected) in [
            (go, 0, u32::MAX, true),
            (go, 99_000, 1_000, true),
            (go, MIB, 0, true),
            (go, MIB, 1, false),
            (go, 1, 2 * MIB, false),
            (exhausted, MESSAGE_STREAM_BYTES, MESSAGE_STREAM_BYTES, false),
            (nginx, 99 * nginx.stream, u32::MAX, true),
        ] {
            let needs = StreamNeeds { has_large_head: false, body_bytes };
            assert_eq!(needs.fits(windows, others.into()), expected, "{others} and {body_bytes}");
        }
    }
}
