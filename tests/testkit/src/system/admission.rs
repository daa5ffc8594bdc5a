//! Decides how many tests run at once.
//!
//! Some tests wait for timers, and others keep a core busy, so no fixed number fits: a low one leaves
//! the machine idle, and a high one makes tests miss their timeouts. The harness therefore starts
//! many (`RUST_TEST_THREADS`), and each waits here before it creates its first resource. A few
//! always run; a further one starts only while a core is idle.

use std::cell::OnceCell;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;
use std::{fs, thread};

/// This many tests more than there are cores run however busy the machine is.
const EXTRA_TESTS: usize = 1;
/// Five ticks of the kernel's accounting.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(50);
const MIN_IDLE_TICKS: u64 = 3;

static RUNNING: AtomicUsize = AtomicUsize::new(0);
/// Held by the test that is next.
static NEXT: Mutex<()> = Mutex::new(());

thread_local! {
    static PERMIT: OnceCell<Permit> = const { OnceCell::new() };
}

/// Waits until the machine has room for the current test. Returns at once for a test that was
/// admitted before, and on other threads.
pub fn admit_test() {
    // The harness names each thread after its test.
    if thread::current().name().is_some_and(|name| name.contains("::")) {
        PERMIT.with(|permit| _ = permit.get_or_init(Permit::wait));
    }
}

struct Permit;

impl Permit {
    fn wait() -> Self {
        let _next = NEXT.lock().unwrap_or_else(PoisonError::into_inner);
        let cores = thread::available_parallelism().map_or(1, usize::from);

        loop {
            let before = idle_ticks(cores);
            // Without a measurement, assume that about half of the tests wait.
            let limit = EXTRA_TESTS + if before.is_some() { cores } else { 2 * cores };
            if RUNNING.load(Relaxed) < limit {
                break;
            }

            thread::sleep(SAMPLE_INTERVAL);
            if before.is_some_and(|before| idle_ticks(cores) >= Some(before + MIN_IDLE_TICKS)) {
                break;
            }
        }

        RUNNING.fetch_add(1, Relaxed);
        Self
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        RUNNING.fetch_sub(1, Relaxed);
    }
}

/// How long all cores have been idle. `None` if that is unknown, or includes cores that we may not
/// use, as in a container with a quota.
fn idle_ticks(cores: usize) -> Option<u64> {
    let text = fs::read_to_string("/proc/stat").ok()?;
    let mut lines = text.lines().filter(|line| line.starts_with("cpu"));
    let idle = lines.next()?.split_whitespace().nth(4)?.parse().ok()?;
    (lines.count() == cores).then_some(idle)
}
