//! Records of bans.

use evenkeel_bans::{BanRecord, Bans, ChangeCursor};

/// Followed by one entry per line.
const BANS: &str = "bans\n";
/// With at most 250 bytes each, this many fit into one message.
const BANS_PER_RECORD: usize = 250;

pub(super) fn export(bans: &Bans) -> Vec<String> {
    let records = bans.records(&mut ChangeCursor::default());
    let lines: Vec<String> = records.iter().map(BanRecord::to_string).collect();
    lines.chunks(BANS_PER_RECORD).map(|lines| format!("{BANS}{}", lines.join("\n"))).collect()
}

pub(super) fn inherit(bans: &Bans, records: &[&str]) {
    let lines = records.iter().filter_map(|record| record.strip_prefix(BANS)).flat_map(str::lines);
    if bans.merge(lines.filter_map(|line| line.parse().ok())) {
        bans.publish();
    }
}
