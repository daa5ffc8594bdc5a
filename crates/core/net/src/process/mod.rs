//! The process itself: its privileges, what it has inherited, its children, and the stacks of its
//! threads.
#![allow(unsafe_code)]

mod children;
mod privileges;
mod seccomp;
mod stack;

use std::ffi::{CStr, OsStr, c_char};
use std::os::fd::{FromRawFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

pub use children::{
    DetachableChild, EndedChild, adopt_orphans, has_children_in, reap_any, reap_orphan,
    signal_group, signal_process,
};
pub use privileges::{drop_privileges, find_group, find_user, raise_ambient_capabilities};
pub use seccomp::restrict_system_calls;
pub use stack::Thread;

/// Whether the process runs as root.
pub fn is_root() -> bool {
    rustix::process::geteuid().is_root()
}

/// The sockets that a service manager has passed to this process (sd_listen_fds(3)); none after the
/// first call.
pub fn take_activated_sockets() -> Vec<OwnedFd> {
    const FIRST: i32 = 3;
    static IS_TAKEN: AtomicBool = AtomicBool::new(false);
    let number = |name| std::env::var(name).ok()?.parse::<u32>().ok();
    if number("LISTEN_PID") != Some(std::process::id()) || IS_TAKEN.swap(true, Relaxed) {
        return Vec::new();
    }
    // SAFETY: `fcntl` touches no memory. Whatever this process opens has FD_CLOEXEC, so a
    // descriptor without it was inherited, and the variables say that it is ours. It is taken once.
    let own = |fd| unsafe {
        let is_passed = libc::fcntl(fd, libc::F_GETFD) == 0
            && libc::fcntl(fd, libc::F_SETFD, libc::FD_CLOEXEC) == 0;
        is_passed.then(|| OwnedFd::from_raw_fd(fd))
    };
    (FIRST..).take(number("LISTEN_FDS").unwrap_or(0) as usize).map_while(own).collect()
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
