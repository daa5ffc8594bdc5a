//! The last addresses of a list's host names, for the next start.
//!
//! The file is `NAME.hosts.txt`: a line with its version, one with the time of writing in seconds, and
//! the state of the names in JSON.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use evenkeel_config::AddressList;
use evenkeel_disk::{FileAccess, write_state};
use evenkeel_net::task::spawn_blocking;
use evenkeel_state::{ReachedLimits, unix_time};
use tokio::time::{Instant, sleep};

const VERSION_LINE: &str = "evenkeel hosts 1";
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// An unchanged file is written this many times per `max_stale`, so that its time stays recent.
const WRITES_PER_MAX_STALE: u32 = 8;

/// An address may have gone to a stranger, so a file that is older than `max_stale` is ignored.
pub(super) async fn restore(list: &Arc<AddressList>, folder: &Path) {
    if list.content.is_known() {
        return;
    }

    let path = path(list, folder);
    let Ok(Ok(text)) = spawn_blocking(move || std::fs::read_to_string(path)).await else { return };
    if let Some(json) = recent_state(&text, list.max_stale, unix_time()) {
        list.inherit_hosts(json);
    }
}

/// Runs until it is aborted.
pub(super) async fn store_changes(
    list: Arc<AddressList>,
    folder: PathBuf,
    limits: Arc<ReachedLimits>,
) {
    let mut written: Option<(String, Instant)> = None;
    loop {
        sleep(POLL_INTERVAL).await;
        let json = list.export_hosts();
        let is_current = written.as_ref().is_some_and(|(stored, at)| {
            *stored == json && at.elapsed() < list.max_stale / WRITES_PER_MAX_STALE
        });
        if is_current || !list.content.is_known() || list.max_stale.is_zero() {
            continue;
        }

        let path = path(&list, &folder);
        let text = format!("{VERSION_LINE}\n{}\n{json}\n", unix_time());
        match spawn_blocking(move || write_state(&path, &text, FileAccess::Owner)).await {
            Ok(Ok(())) => written = Some((json, Instant::now())),
            _ => limits.report_unstored(&format!("list {}", list.name), POLL_INTERVAL),
        }
    }
}

fn path(list: &AddressList, folder: &Path) -> PathBuf {
    folder.join(format!("{}.hosts.txt", list.name))
}

fn recent_state(text: &str, max_stale: Duration, now: i64) -> Option<&str> {
    let [VERSION_LINE, written, json] = text.lines().collect::<Vec<_>>()[..] else { return None };
    (now.abs_diff(written.parse().ok()?) <= max_stale.as_secs()).then_some(json)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_recent_file_of_version_1_is_used() {
        let state = |text, now| recent_state(text, Duration::from_secs(60), now);
        assert_eq!(state("evenkeel hosts 1\n1000\n{}\n", 1_060), Some("{}"));
        assert_eq!(state("evenkeel hosts 1\n1000\n{}\n", 1_061), None);
        assert_eq!(state("evenkeel hosts 2\n1000\n{}\n", 1_000), None);
    }
}
