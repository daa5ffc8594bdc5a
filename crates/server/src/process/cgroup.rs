//! The memory and CPU limits of the cgroups that contain this process (Linux `cgroup-v2.rst`,
//! `cgroup-v1/memory.rst`).

use std::fs::read_to_string;
use std::path::{Path, PathBuf};

/// Version 1 has a huge number for "no limit".
const UNLIMITED_BYTES: u64 = 1 << 60;
/// Version 1 does not tell how much kernel memory is reclaimable. Threads and page tables take less
/// than this, and a socket less than [`KERNEL_BYTES_PER_DESCRIPTOR`]; the rest is taken for caches.
const KERNEL_BASE_BYTES: u64 = 8 << 20;
const KERNEL_BYTES_PER_DESCRIPTOR: u64 = 32 << 10;

/// A cgroup of version 1 or 2.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Cgroup {
    folder: PathBuf,
    is_v2: bool,
}

/// In bytes, without what the kernel can reclaim.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct MemoryUsage {
    pub(crate) used: u64,
    pub(crate) limit: u64,
}

impl MemoryUsage {
    pub(crate) fn percent(&self) -> u8 {
        let percent = self.used.saturating_mul(100) / self.limit.max(1);
        u8::try_from(percent).unwrap_or(u8::MAX)
    }
}

/// How many whole CPUs the affinity mask and the tightest quota allow; at least 1.
pub(crate) fn cpu_count() -> usize {
    let quotas = Cgroup::own("cpu").into_iter().filter_map(|cgroup| cgroup.cpus());
    quotas.fold(evenkeel_net::cpu_count(), usize::min)
}

impl Cgroup {
    /// Our own cgroup of a controller, and its ancestors, any of which may have the tightest limit.
    pub(crate) fn own(controller: &str) -> Vec<Self> {
        let read =
            |path| String::from_utf8_lossy(&std::fs::read(path).unwrap_or_default()).into_owned();
        find(&read("/proc/self/cgroup"), &read("/proc/self/mountinfo"), controller)
    }

    /// The current usage and the limit; `None` without a limit.
    pub(crate) fn memory(&self) -> Option<MemoryUsage> {
        let (usage_file, own_limit, prefix) = if self.is_v2 {
            // Above `memory.high`, the kernel stalls every allocation.
            let limits = ["memory.max", "memory.high"].map(|name| self.number(name));
            ("memory.current", limits.into_iter().flatten().min()?, "")
        } else {
            ("memory.usage_in_bytes", self.number("memory.limit_in_bytes")?, "total_")
        };
        let before = self.number(usage_file)?;
        let stats = self.read("memory.stat")?;
        let stat = |name: &str| {
            stats.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.parse().ok())
        };
        // This includes the ancestors that a container cannot see.
        let limit = own_limit.min(stat("hierarchical_memory_limit").unwrap_or(u64::MAX));
        if limit >= UNLIMITED_BYTES {
            return None;
        }
        // Cache that is dropped between the two files must not appear as used.
        let charged = before.min(self.number(usage_file)?);
        // The kernel reclaims both lists of the page cache before it kills anything. Files in tmpfs
        // and locked pages are on other lists.
        let files = ["active_file", "inactive_file"].map(|list| stat(&format!("{prefix}{list}")));
        let slab = if self.is_v2 { stat("slab_reclaimable") } else { self.kernel_caches() };
        let used = files.into_iter().chain([slab]).flatten().fold(charged, u64::saturating_sub);
        Some(MemoryUsage { used, limit })
    }

    /// An estimate of the directory and inode caches in version 1.
    fn kernel_caches(&self) -> Option<u64> {
        let excess = self.number("memory.kmem.usage_in_bytes")?.checked_sub(KERNEL_BASE_BYTES)?;
        excess.checked_sub(descriptor_count()?.saturating_mul(KERNEL_BYTES_PER_DESCRIPTOR))
    }

    /// The quota in whole CPUs, at least 1; `None` without a quota.
    fn cpus(&self) -> Option<usize> {
        let (quota, period): (u64, u64) = if self.is_v2 {
            let text = self.read("cpu.max")?;
            let (quota, period) = text.trim().split_once(' ')?;
            (quota.parse().ok()?, period.parse().ok()?)
        } else {
            (self.number("cpu.cfs_quota_us")?, self.number("cpu.cfs_period_us")?)
        };
        usize::try_from(quota.checked_div(period)?.max(1)).ok()
    }

    fn read(&self, name: &str) -> Option<String> {
        read_to_string(self.folder.join(name)).ok()
    }

    fn number(&self, name: &str) -> Option<u64> {
        self.read(name)?.trim().parse().ok()
    }
}

/// The number of open descriptors. Before Linux 6.2, the size of their table, which is no smaller.
fn descriptor_count() -> Option<u64> {
    let count = std::fs::metadata("/proc/self/fd").ok().map(|folder| folder.len());
    count.filter(|count| *count > 0).or_else(|| {
        let status = read_to_string("/proc/self/status").ok()?;
        status.lines().find_map(|line| line.strip_prefix("FDSize:")?.trim().parse().ok())
    })
}

/// `cgroups` has lines of `number:controllers:path` (cgroups(7)); for `mounts`, see
/// proc_pid_mountinfo(5).
fn find(cgroups: &str, mounts: &str, controller: &str) -> Vec<Cgroup> {
    let has_controller = |list: &str| list.split(',').any(|name| name == controller);
    let of_line = |line: &str| {
        let (controllers, path) = line.split_once(':')?.1.split_once(':')?;
        let is_v2 = controllers.is_empty();
        if !is_v2 && !has_controller(controllers) {
            return None;
        }
        // A later mount hides an earlier one.
        mounts.lines().rev().find_map(|mount| {
            let (place, kind) = mount.split_once(" - ")?;
            let mut kind = kind.split(' ');
            let fits = match kind.next()? {
                "cgroup2" => is_v2,
                "cgroup" => !is_v2 && has_controller(kind.nth(1)?),
                _ => false,
            };
            let unescape = |text: &str| text.replace("\\040", " ").replace("\\134", "\\");
            let mut place = place.split(' ').skip(3).map(unescape);
            let root = place.next().filter(|_| fits)?;
            let point = PathBuf::from(place.next()?);
            // In a container, the mount begins at the container's own cgroup.
            let folders = Path::new(path).strip_prefix(root).ok()?.ancestors();
            Some(folders.map(|at| Cgroup { folder: point.join(at), is_v2 }).collect::<Vec<_>>())
        })
    };
    cgroups.lines().filter_map(of_line).flatten().collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use evenkeel_testkit::TempDir;

    #[test]
    fn all_ancestor_cgroups_are_found_below_their_mount() {
        let mounts = "1 0 0:1 / /v2 rw shared:4 - cgroup2 cgroup2 rw\n\
                      2 0 0:2 /docker/a /my\\040memory rw - cgroup cgroup rw,memory\n\
                      3 0 0:3 / /cpu rw - cgroup cgroup rw,cpu,cpuacct\n";
        for (cgroups, controller, expected) in [
            ("0::/a.slice/b\n", "memory", &["/v2/a.slice/b", "/v2/a.slice", "/v2"][..]),
            ("5:cpu:/a\n4:memory:/docker/a/b\n", "memory", &["/my memory/b", "/my memory"]),
            ("6:cpuset:/b\n5:cpu,cpuacct:/a\n", "cpu", &["/cpu/a", "/cpu"]),
            ("odd\n1:\n", "cpu", &[]),
        ] {
            let found = find(cgroups, mounts, controller);
            let folders: Vec<_> = found.iter().map(|cgroup| cgroup.folder.as_path()).collect();
            assert_eq!(folders, expected.iter().map(Path::new).collect::<Vec<_>>());
        }
    }

    #[test]
    fn reclaimable_memory_does_not_count_as_used() {
        let dir = TempDir::new();
        let usage = |is_v2| {
            let usage = Cgroup { folder: dir.path().to_owned(), is_v2 }.memory();
            usage.map(|usage| (usage.used, usage.limit))
        };
        let stats = "shmem 9\ninactive_file 50\nactive_file 100\nslab_reclaimable 200\n\
                     total_inactive_file 60\ntotal_active_file 300\n";
        dir.write("memory.stat", stats);
        dir.write("memory.current", "950\n");
        for (max, high, limit) in [
            ("1000", "max", Some(1000)),
            ("1000", "800", Some(800)),
            ("max", "800", Some(800)),
            ("max", "max", None),
        ] {
            dir.write("memory.max", max);
            dir.write("memory.high", high);
            assert_eq!(usage(true), limit.map(|limit| (600, limit)));
        }
        dir.write("memory.usage_in_bytes", "400\n");
        dir.write("memory.limit_in_bytes", "9223372036854771712\n");
        assert_eq!(usage(false), None);
        dir.write("memory.stat", &format!("{stats}hierarchical_memory_limit 500\n"));
        assert_eq!(usage(false), Some((40, 500)));
    }

    #[test]
    fn quotas_are_whole_cpus() {
        let dir = TempDir::new();
        let cpus = |is_v2| Cgroup { folder: dir.path().to_owned(), is_v2 }.cpus();
        dir.write("cpu.cfs_period_us", "100\n");
        for (v1, v2, expected) in
            [("-1", "max", None), ("50", "50", Some(1)), ("250", "250", Some(2))]
        {
            dir.write("cpu.cfs_quota_us", v1);
            dir.write("cpu.max", &format!("{v2} 100\n"));
            assert_eq!([cpus(false), cpus(true)], [expected; 2]);
        }
    }
}
