//! Settings of this process, its program and its children.

use std::ffi::CStr;
use std::io;
use std::path::PathBuf;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

pub(crate) const WAIT_THIS_THREAD: Option<i32> = None;

/// The first soft limit to try if there is no hard one, as on macOS.
const MAX_DESCRIPTORS: u64 = 1 << 20;

/// The host name of this machine, if it can be read.
pub fn host_name() -> Option<String> {
    let mut name = [0u8; 256];
    // SAFETY: it writes at most the given length.
    let done = unsafe { libc::gethostname(name.as_mut_ptr().cast(), name.len()) };
    let name = CStr::from_bytes_until_nul(&name).ok().filter(|_| done == 0)?;
    Some(name.to_string_lossy().into_owned())
}

/// Does nothing, since `setpriority` would slow down the workers, too.
pub fn lower_thread_priority() {}

/// Does nothing, since only Linux has this setting.
pub fn disable_huge_pages() {}

/// Raises the soft limit of open file descriptors, and returns the new one (`u64::MAX`: none). The
/// kernel may allow less than the hard limit (`kern.maxfilesperproc`).
pub fn raise_descriptor_limit() -> io::Result<u64> {
    let limit = getrlimit(Resource::Nofile);
    let mut wanted = limit.maximum.unwrap_or(MAX_DESCRIPTORS);
    while limit.current.is_some_and(|current| current < wanted)
        && setrlimit(Resource::Nofile, Rlimit { current: Some(wanted), ..limit }).is_err()
    {
        wanted /= 2;
    }
    // macOS accepts a higher limit than it enforces, which would defeat the descriptor reserve.
    // SAFETY: it touches no memory.
    if let Ok(enforced @ 1..) = u64::try_from(unsafe { libc::getdtablesize() }) {
        setrlimit(Resource::Nofile, Rlimit { current: Some(enforced), ..limit })?;
    }
    Ok(getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX))
}

/// Always `None`: POSIX does not keep the path that was passed to execve(2).
pub fn executed_path() -> Option<PathBuf> {
    None
}

/// Succeeds only for PID 1, which gets all orphans anyway.
pub fn adopt_orphans() -> io::Result<()> {
    if std::process::id() == 1 { Ok(()) } else { Err(io::ErrorKind::Unsupported.into()) }
}

/// The path of this program's file.
pub fn own_program() -> io::Result<PathBuf> {
    std::env::current_exe()
}

/// # Safety
/// Always safe, since there is no such call.
pub(crate) unsafe fn close_all_descriptors() -> bool {
    false
}
