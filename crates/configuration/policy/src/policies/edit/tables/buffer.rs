//! `buffer`: keeps slow clients from occupying a target.

use crate::policies::inheritance::setting_section;
use evenkeel_schema::prelude::*;

/// The default of `max_bytes`, which also applies to FastCGI requests without a length.
pub const DEFAULT_BUFFER_BYTES: u64 = 1 << 30;

section! {
    /// Holds bodies in memory and then in a file, so that slow clients do not occupy the few workers of
    /// php-fpm or gunicorn. Enabled by this table or by `buffer = true`. It is off by default because it
    /// delays uploads. See [Buffering](../guides/buffering.md).
    BUFFER: BufferKeys = "listener.NAME.route.buffer", alone max_bytes;
    pub struct Buffering: Default;

    /// Receive the whole request before a target is chosen.
    /// Why this default: Uploads are the slower direction for most clients.
    pub request: bool = flag(true);
    /// Read the response as fast as the target sends it. The client gets it meanwhile.
    /// Why this default: It delays nothing.
    pub response: bool = flag(true);
    /// The most that is held of one body. A larger request gets `body-too-large` (413), and a larger
    /// response waits for its client.
    /// Why this default: It is nginx's limit for a response.
    pub max_bytes: u64 = size(1, MAX_BODY_BYTES).or(DEFAULT_BUFFER_BYTES);
}

setting_section!(Buffering);
