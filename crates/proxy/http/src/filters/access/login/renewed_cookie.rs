//! Gives a browser the cookie of its renewed session. Any response may go without it, since an old cookie
//! stands for the latest version of its session.

use std::time::Duration;

use evenkeel_http1::Head;
use evenkeel_net::rt::Instant;

/// After this time, the browser may have the cookie of another user, which ours would replace.
const MAX_DELAY: Duration = Duration::from_secs(2);
/// A proxy in front, such as nginx, rejects a response with a longer head.
const MAX_HEAD_BYTES: usize = 4_096;
/// For the names of our fields, and for the fields that are added later.
const RESERVED_BYTES: usize = 256;

/// In the state of a request whose cookie is outdated.
pub(super) struct RenewedCookie {
    /// The value of `Set-Cookie`.
    value: String,
    requested: Instant,
}

impl RenewedCookie {
    pub(super) fn new(value: &str) -> Self {
        Self { value: value.to_owned(), requested: Instant::now() }
    }

    pub(super) fn add_to(&self, response: &mut Head) {
        let bytes = response.as_bytes().len();
        let passes_limit =
            bytes <= MAX_HEAD_BYTES && bytes + self.value.len() + RESERVED_BYTES > MAX_HEAD_BYTES;
        if passes_limit || self.requested.elapsed() > MAX_DELAY {
            return;
        }

        response.add("set-cookie", &self.value);
        // A shared cache must not store the cookie, even if the target calls its response public.
        response.add("cache-control", "private");
    }
}
