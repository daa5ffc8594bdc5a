//! Captures the stack of a stalled thread. A signal handler records the return addresses; the
//! requesting thread resolves them to names, since that allocates and takes locks.

use std::sync::atomic::{AtomicI32, AtomicUsize, Ordering::SeqCst};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// Ignored by default, and of no other use to us.
const SIGNAL: i32 = libc::SIGURG;
/// A thread that is blocked on disk I/O does not handle signals.
const CAPTURE_TIMEOUT: Duration = Duration::from_secs(5);

/// The id of the thread whose stack is being captured, or 0.
static TARGET_TID: AtomicI32 = AtomicI32::new(0);
static FRAMES: [AtomicUsize; 32] = [const { AtomicUsize::new(0) }; 32];

/// A thread of this process.
#[derive(Debug, Clone, Copy)]
pub struct Thread(i32);

impl Thread {
    /// The calling thread.
    pub fn current() -> Self {
        Self(rustix::thread::gettid().as_raw_nonzero().get())
    }

    /// The functions on the thread's stack, innermost first; empty if it does not respond. This may
    /// block for seconds, and installs a handler for `SIGURG`.
    pub fn stack(self) -> Vec<String> {
        static CAPTURE_LOCK: Mutex<()> = Mutex::new(());
        let _alone = CAPTURE_LOCK.lock();
        // The unwinder sets itself up on its first use, which must not be in a handler.
        backtrace::trace(|_| false);
        FRAMES.iter().for_each(|frame| frame.store(0, SeqCst));
        TARGET_TID.store(self.0, SeqCst);
        // SAFETY: the handler has the right signature, and writes only atomics. Interrupted calls
        // are restarted.
        unsafe {
            libc::signal(SIGNAL, note_frames as extern "C" fn(i32) as libc::sighandler_t);
            libc::syscall(libc::SYS_tgkill, libc::getpid(), self.0, SIGNAL);
        }
        let started_at = Instant::now();
        while TARGET_TID.load(SeqCst) != 0 && started_at.elapsed() < CAPTURE_TIMEOUT {
            std::thread::sleep(Duration::from_millis(1));
        }
        TARGET_TID.store(0, SeqCst);
        let frames =
            FRAMES.iter().map(|frame| frame.load(SeqCst)).take_while(|address| *address != 0);
        let mut names: Vec<String> = frames.flat_map(describe).collect();
        backtrace::clear_symbol_cache();
        let handler = names.iter().rposition(|name| name.contains("note_frames"));
        names.split_off(handler.map_or(0, |index| index + 1))
    }
}

extern "C" fn note_frames(_signal: i32) {
    if TARGET_TID.load(SeqCst) != Thread::current().0 {
        return;
    }
    let mut free = FRAMES.iter();
    let note = |frame: &backtrace::Frame| {
        free.next().map(|slot| slot.store(frame.ip() as usize, SeqCst)).is_some()
    };
    // SAFETY: on Linux, the unwinder needs no synchronisation and does not allocate.
    unsafe { backtrace::trace_unsynchronized(note) };
    TARGET_TID.store(0, SeqCst);
}

/// Several names if functions were inlined.
fn describe(address: usize) -> Vec<String> {
    let mut names = Vec::new();
    backtrace::resolve(address as *mut _, |symbol| {
        let place = symbol.filename().and_then(|file| file.file_name()).zip(symbol.lineno());
        let place =
            place.map(|(file, line)| format!(" ({}:{line})", file.display())).unwrap_or_default();
        names.extend(symbol.name().map(|name| format!("{name:#}{place}")));
    });
    if names.is_empty() { vec![format!("{address:#x}")] } else { names }
}
