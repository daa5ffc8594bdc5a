//! This process's resource usage, from `/proc`.

use std::fs;

/// Resident memory; `None` if unknown.
pub fn resident_bytes() -> Option<u64> {
    let status = fs::read_to_string("/proc/self/status").ok()?;
    resident_of(&status)
}

/// `VmRSS` in `/proc/self/status`, in KiB (proc_pid_status(5)).
fn resident_of(status: &str) -> Option<u64> {
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"))?;
    let kib: u64 = line.trim().strip_suffix("kB")?.trim_end().parse().ok()?;
    kib.checked_mul(1024)
}

/// Open file descriptors; `None` if unknown.
pub fn open_descriptors() -> Option<u64> {
    // One of them is the directory being read.
    let count = fs::read_dir("/proc/self/fd").ok()?.count();
    Some((count as u64).saturating_sub(1))
}

/// Anonymous memory of this process, in bytes (`proc_pid_status(5)`).
pub fn anonymous_bytes() -> Option<u64> {
    let status = fs::read_to_string("/proc/self/status").ok()?;
    let kib = status.lines().find_map(|line| line.strip_prefix("RssAnon:"))?;
    kib.trim().strip_suffix(" kB")?.parse::<u64>().ok().map(|kib| kib << 10)
}

/// How long the average worker has run or waited for a CPU (Linux `sched-stats.rst`). The waiting
/// makes it count if other processes take the CPU away.
pub fn worker_busy_ns() -> Option<u64> {
    let of_worker = |thread: fs::DirEntry| {
        fs::read_to_string(thread.path().join("comm"))
            .ok()
            .filter(|name| name.starts_with("worker-"))?;
        let stats = fs::read_to_string(thread.path().join("schedstat")).ok()?;
        stats.split(' ').take(2).map(|field| field.parse::<u64>().ok()).sum::<Option<u64>>()
    };
    let workers: Vec<u64> =
        fs::read_dir("/proc/self/task").ok()?.flatten().filter_map(of_worker).collect();
    workers.iter().sum::<u64>().checked_div(workers.len() as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_is_read_from_its_line() {
        assert_eq!(resident_of("Name:\tx\nVmRSS:\t    2048 kB\n"), Some(2_097_152));
        for odd in [
            "",
            "VmRSS:\n",
            "VmRSS: -1 kB",
            "VmRSS: 99999999999999999999 kB",
            "VmRSS: 18446744073709551615 kB",
        ] {
            assert_eq!(resident_of(odd), None, "{odd:?}");
        }
    }

    #[test]
    fn this_process_has_memory_and_descriptors() {
        assert!(resident_bytes().is_some_and(|bytes| bytes > 1 << 20));
        assert!(open_descriptors().is_some_and(|count| count >= 3));
    }
}
