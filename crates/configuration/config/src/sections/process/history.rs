//! `[history]`.

use std::path::PathBuf;
use std::time::Duration;

use evenkeel_schema::prelude::*;

const DAY_S: u64 = 24 * 3_600;

section! {
    /// Keeps a [history](../operations/history.md) of HTTP traffic, events and problems in an SQLite file.
    /// Enabled by this table or by `history = true`. It is off by default because it stores the addresses of clients.
    HISTORY: HistoryKeys = "history";
    pub struct HistoryStorage: Default;

    /// The file. Without this key, it is in the folder `history` of `state_dir`. A relative path starts at the
    /// configuration's folder.
    pub file: Option<PathBuf> = text("a file name", MAX_PATH_BYTES).privileged();
    /// How long requests, events and problems are kept. Totals are kept for 400 days.
    /// Why this default: It covers the longest view of the dashboard.
    pub keep: Duration = time(seconds(60), seconds(400 * DAY_S), seconds(31 * DAY_S));
    /// The largest size of the file. Near it, the oldest requests are removed.
    /// Why this default: It holds about a million requests, and fits on a small server.
    pub size: u64 = size(1 << 20, MAX_BODY_BYTES).or(256 << 20);
    /// How many requests are stored per second, on average over a minute. Above that they are sampled, and
    /// failures go first. Totals always count all requests.
    /// Why this default: A small site keeps every request, and a flood does not replace them at once.
    pub rate: u32 = count(1, 100_000).or(20);
    /// Store only the /24 or /48 of a client's address.
    /// Why this default: The address is needed to follow one client's requests.
    pub short_addresses: bool = flag(false);
}
