//! Settings of this process, its program and its children.

use std::ffi::{CStr, OsStr, c_char};
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;

use rustix::process::{Resource, Rlimit, getpid, getrlimit, set_child_subreaper, setrlimit};

/// The flag with which `waitid` ignores the children of other threads.
pub(crate) const WAIT_THIS_THREAD: Option<i32> = Some(libc::__WNOTHREAD);

/// The host name of this machine, if it can be read.
pub fn host_name() -> Option<String> {
    Some(std::fs::read_to_string("/proc/sys/kernel/hostname").ok()?.trim().to_owned())
}

/// Lowers this thread's priority: if others want the same core, it gets a tenth of it. For
/// background work beside busy workers. Without privileges, this cannot be undone.
pub fn lower_thread_priority() {
    // For Linux, "process" means thread here. If this is not allowed, the thread simply keeps its
    // priority.
    let _ = rustix::process::setpriority_process(None, 10);
}

/// Disables huge pages for this process, whatever the system's setting. They speed up programs that
/// use gigabytes; ours uses megabytes, of which they took twice as many without making it faster.
pub fn disable_huge_pages() {
    // Fails on kernels without huge pages, which is fine.
    let _ = rustix::thread::disable_transparent_huge_pages(true);
}

/// Raises the soft limit of open file descriptors to the hard one, and returns the new limit
/// (`u64::MAX`: none). A balancer needs two descriptors per connection, and the usual soft limit of
/// 1024 dates from `select`.
pub fn raise_descriptor_limit() -> io::Result<u64> {
    let limit = getrlimit(Resource::Nofile);
    let raised = Rlimit { current: limit.maximum, maximum: limit.maximum };
    if limit.current != limit.maximum {
        setrlimit(Resource::Nofile, raised)?;
    }
    Ok(raised.current.unwrap_or(u64::MAX))
}

/// The path that was passed to execve(2) to start this program. Unlike `/proc/self/exe`, it has its
/// symbolic links, and unlike the first argument, it is the result of the search in `PATH`.
pub fn executed_path() -> Option<PathBuf> {
    // SAFETY: the value of AT_EXECFN is 0, or the address of a terminated string on the initial
    // stack, which lasts as long as the process.
    let path = unsafe {
        let address = libc::getauxval(libc::AT_EXECFN) as *const c_char;
        (!address.is_null()).then(|| CStr::from_ptr(address))
    };
    path.map(|path| OsStr::from_bytes(path.to_bytes()).into())
}

/// Makes this process the parent of descendants that lose theirs, as PID 1 is.
pub fn adopt_orphans() -> io::Result<()> {
    Ok(set_child_subreaper(Some(getpid()))?)
}

/// A path that starts this program again, even if its file has been replaced.
pub fn own_program() -> io::Result<PathBuf> {
    Ok("/proc/self/exe".into())
}

/// Closes all descriptors with one call, if the kernel has it (Linux 5.9).
///
/// # Safety
/// No code that owns a descriptor may run afterwards.
pub(crate) unsafe fn close_all_descriptors() -> bool {
    // SAFETY: it touches no memory, and the caller gives up all descriptors.
    unsafe { libc::syscall(libc::SYS_close_range, 0, u32::MAX, 0) == 0 }
}
