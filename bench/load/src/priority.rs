//! Real-time priority for the client that measures latency, and for its origin.
//!
//! Without it, the time for which they wait for their core counts as latency of the proxy. A lower
//! nice value is not enough, because the running process may still finish its time slice.

use std::process::Command;
use std::sync::Once;

use anyhow::Result;
use procfs::process::all_processes;
use rustix::thread::gettid;

use crate::environment::output;
use crate::origin::Origin;

/// Threads that have the policy `SCHED_FIFO` until this value is dropped.
#[derive(Debug)]
pub(crate) struct RaisedPriority {
    threads: Vec<i32>,
}

impl RaisedPriority {
    /// Raises the calling thread. The threads and programs that it starts inherit the priority.
    pub(crate) fn of_this_thread() -> Self {
        Self::of_threads(vec![gettid().as_raw_nonzero().get()])
    }

    /// Raises the processes of an origin. It must have served a request, so that its worker exists.
    pub(crate) fn of_origin(origin: &Origin) -> Result<Self> {
        let mut threads = Vec::new();
        for process in all_processes()?.flatten() {
            if let Ok(stat) = process.stat()
                && origin.process_group() == Some(stat.pgrp.unsigned_abs())
            {
                threads.push(stat.pid);
            }
        }

        Ok(Self::of_threads(threads))
    }

    /// Warns once if the system refuses; the measurement then goes on without priority.
    fn of_threads(threads: Vec<i32>) -> Self {
        static WARNING: Once = Once::new();

        for thread in &threads {
            if let Err(error) = set_policy(*thread, "--fifo", "1") {
                WARNING.call_once(|| {
                    println!(
                        "warning: the measuring client and its origin have no priority, so latencies \
                         include their own waiting. Run as root, or raise `ulimit -r`. {error:#}"
                    );
                });
            }
        }

        Self { threads }
    }
}

impl Drop for RaisedPriority {
    fn drop(&mut self) {
        for thread in &self.threads {
            // Lowering fails only if the thread has ended, or could not be raised either.
            let _ = set_policy(*thread, "--other", "0");
        }
    }
}

/// Uses `chrt`, because rustix has no `sched_setscheduler`.
fn set_policy(thread: i32, policy: &str, priority: &str) -> Result<()> {
    output(Command::new("chrt").args([policy, "--pid", priority, &thread.to_string()])).map(drop)
}

#[cfg(test)]
mod tests {
    use procfs::FromRead;
    use procfs::process::Stat;

    use super::*;

    fn priority_of_new_thread() -> Option<u32> {
        let thread = std::thread::spawn(|| Stat::from_file("/proc/thread-self/stat").unwrap());
        thread.join().unwrap().rt_priority
    }

    #[test]
    fn new_threads_inherit_the_priority_until_it_is_dropped() {
        let is_permitted = output(Command::new("chrt").args(["--fifo", "1", "true"])).is_ok();

        let priority = RaisedPriority::of_this_thread();
        assert_eq!(priority_of_new_thread(), Some(u32::from(is_permitted)));

        drop(priority);
        assert_eq!(priority_of_new_thread(), Some(0));
    }
}
