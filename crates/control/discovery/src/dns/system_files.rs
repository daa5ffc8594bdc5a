//! Reads this machine's `/etc/hosts` and `/etc/resolv.conf`.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use evenkeel_disk::WatchedFile;
use evenkeel_types::decode_text_lossy;
use tokio::time::Instant;

use crate::dns::hosts::Hosts;
use crate::dns::resolv_conf::{ResolvConf, ResolverEnvironment};

/// How long an entry of the hosts file is used (within `min_ttl` and `max_ttl`). It has no TTL, and
/// reading it again costs no query.
pub const HOSTS_TTL: Duration = Duration::from_secs(5);
/// How often to check the files for changes, at most.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The largest file that is read; hosts files used as block lists have 5 MB.
const MAX_FILE_BYTES: u64 = 16 << 20;

/// The content of the files when they were last read.
#[derive(Debug, Clone)]
pub(crate) struct SystemFiles {
    hosts_file: WatchedFile,
    resolv_file: WatchedFile,
    last_checked: Option<Instant>,
    pub(crate) hosts: Arc<Hosts>,
    /// The hosts file is larger than the limit, so its end is ignored.
    pub(crate) is_hosts_file_cut: bool,
    pub(crate) resolv: ResolvConf,
}

impl SystemFiles {
    /// Does not read anything yet; see [`SystemFiles::refresh`].
    pub(crate) fn new() -> Self {
        Self::of("/etc/hosts".into(), "/etc/resolv.conf".into())
    }

    /// Uses other files.
    pub(crate) fn of(hosts: PathBuf, resolv: PathBuf) -> Self {
        Self {
            hosts_file: WatchedFile::new(hosts),
            resolv_file: WatchedFile::new(resolv),
            last_checked: None,
            hosts: Arc::default(),
            is_hosts_file_cut: false,
            resolv: ResolvConf::of_servers(Vec::new()),
        }
    }

    /// Whether it is time to check the files again.
    pub(crate) fn is_due(&self, now: Instant) -> bool {
        self.last_checked
            .is_none_or(|last_checked| now.saturating_duration_since(last_checked) >= POLL_INTERVAL)
    }

    /// If it is time to, checks the files and reads those that have changed. Returns whether any
    /// has. May block on a disk.
    pub(crate) fn refresh(&mut self, now: Instant) -> bool {
        if !self.is_due(now) {
            return false;
        }
        let is_first = self.last_checked.replace(now).is_none();
        let hosts = changed(&mut self.hosts_file);
        // The environment also applies if there is no file.
        let resolv = changed(&mut self.resolv_file).or_else(|| is_first.then(Vec::new));
        let is_changed = hosts.is_some() || resolv.is_some();
        if let Some(mut text) = hosts {
            self.is_hosts_file_cut = text.len() as u64 > MAX_FILE_BYTES;
            if self.is_hosts_file_cut {
                // The beginning of a name may be another name.
                text.truncate(text.iter().rposition(|byte| *byte == b'\n').unwrap_or(0));
            }
            self.hosts = Arc::new(Hosts::parse(&decode_text_lossy(&text)));
        }
        if let Some(text) = resolv {
            self.resolv =
                ResolvConf::parse(&decode_text_lossy(&text), &ResolverEnvironment::read());
        }
        is_changed
    }
}

/// The content of a file, if it may have changed. If a file is missing or unreadable, its last
/// content is kept, since it may just be being replaced.
fn changed(file: &mut WatchedFile) -> Option<Vec<u8>> {
    file.read_changed(MAX_FILE_BYTES + 1).ok().flatten()
}

#[cfg(test)]
mod tests {
    use super::*;
    use hickory_proto::rr::Name;

    fn knows(system: &SystemFiles, host: &str) -> bool {
        let name = Name::from_ascii(host).unwrap();
        !system.hosts.addresses(&name).is_empty()
    }

    #[test]
    fn a_hosts_file_above_the_limit_is_cut_between_lines() {
        let folder = evenkeel_testkit::TempDir::new();
        let path = folder.path().join("hosts");
        let padding = "#".repeat(MAX_FILE_BYTES as usize - "10.0.0.1 db\n\n10.0.0.2 ap".len());
        std::fs::write(&path, format!("10.0.0.1 db\n{padding}\n10.0.0.2 apple\n")).unwrap();

        let mut system = SystemFiles::of(path, folder.path().join("resolv.conf"));
        system.refresh(Instant::now());
        assert!(system.is_hosts_file_cut && knows(&system, "db"));
        assert!(!knows(&system, "ap") && !knows(&system, "app"));
    }

    #[test]
    fn files_are_read_again_when_they_change_and_kept_when_they_vanish() {
        let directory =
            std::env::temp_dir().join(format!("evenkeel-discover-{}", std::process::id()));
        std::fs::create_dir_all(&directory).unwrap();
        let hosts = directory.join("hosts");
        let resolv = directory.join("resolv.conf");
        std::fs::write(&hosts, "10.0.0.1 one # first\nnonsense\n\n10.0.0.2 Two two.test\n")
            .unwrap();
        let mut system = SystemFiles::of(hosts.clone(), resolv.clone());
        let now = Instant::now();
        assert!(system.refresh(now));
        assert!(knows(&system, "one") && knows(&system, "two") && !knows(&system, "three"));
        // Without resolv.conf: the name server on this machine.
        assert!(system.resolv.servers[0].ip().is_loopback());

        std::fs::write(&hosts, "10.0.0.3 three\n").unwrap();
        std::fs::write(&resolv, "nameserver 192.0.2.53\nsearch corp.test\noptions ndots:3\n")
            .unwrap();
        assert!(!system.refresh(now + POLL_INTERVAL / 2), "not that often");
        assert!(system.refresh(now + POLL_INTERVAL));
        assert!(knows(&system, "three") && !knows(&system, "one"));
        assert_eq!(system.resolv.servers[0].ip().to_string(), "192.0.2.53");
        assert_eq!(system.resolv.ndots, 3);
        assert!(!system.refresh(now + POLL_INTERVAL * 2), "nothing changed");

        std::fs::remove_dir_all(&directory).unwrap();
        assert!(!system.refresh(now + POLL_INTERVAL * 3));
        assert!(knows(&system, "three"));
    }
}
