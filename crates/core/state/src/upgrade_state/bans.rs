//! Records of bans.

use std::time::Duration;

use crate::access::bans::Bans;

/// Followed by one entry per line.
const BANS: &str = "bans\n";
/// With at most 250 bytes each, this many fit into one message.
const BANS_PER_RECORD: usize = 250;

pub(super) fn export(bans: &Bans, now: Duration) -> Vec<String> {
    let lines = bans.table().lines(0, true, now);
    lines.chunks(BANS_PER_RECORD).map(|lines| format!("{BANS}{}", lines.join("\n"))).collect()
}

pub(super) fn inherit(bans: &Bans, records: &[&str], now: Duration) {
    let lines = records.iter().filter_map(|record| record.strip_prefix(BANS)).flat_map(str::lines);
    if lines.filter(|line| bans.table().merge(line, now)).count() > 0 {
        bans.publish();
    }
}
