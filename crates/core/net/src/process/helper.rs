//! A helper process that keeps this one's privileges, and the socket that leads to it.

use std::io;
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd};
use std::os::unix::process::CommandExt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::process::Command;

/// Operators send these to every process with the program's name.
const IGNORED_SIGNALS: [i32; 3] = [libc::SIGHUP, libc::SIGUSR1, libc::SIGUSR2];

/// Runs `work` in a copy of this process, which closes `ours` first and exits afterwards. Returns
/// `ours`. The process must have no other threads.
pub fn fork_helper<T>(ours: T, work: impl FnOnce()) -> io::Result<T> {
    // SAFETY: without other threads, the child has no lock that another thread holds.
    match unsafe { libc::fork() } {
        -1 => Err(io::Error::last_os_error()),
        0 => {
            drop(ours);
            for number in IGNORED_SIGNALS {
                // SAFETY: no handler is installed.
                unsafe { libc::signal(number, libc::SIG_IGN) };
            }
            let has_panicked = catch_unwind(AssertUnwindSafe(work)).is_err();
            // SAFETY: this runs none of the parent's exit handlers.
            unsafe { libc::_exit(has_panicked.into()) }
        }
        _ => Ok(ours),
    }
}

/// Lets the command's process inherit `socket`, and names its number in this environment variable.
pub fn pass_socket(command: &mut Command, variable: &str, socket: OwnedFd) {
    command.env(variable, socket.as_raw_fd().to_string());
    // SAFETY: the closure makes only an async-signal-safe call, and allocates nothing.
    unsafe {
        command.pre_exec(move || match libc::fcntl(socket.as_raw_fd(), libc::F_SETFD, 0) {
            -1 => Err(io::Error::last_os_error()),
            _ => Ok(()),
        });
    }
}

/// The socket that [`pass_socket`] has passed to this process; `None` after the first call.
pub fn take_passed_socket(variable: &str) -> Option<OwnedFd> {
    let number = std::env::var(variable).ok()?.parse().ok()?;
    take_inherited(number)
}

/// Takes a descriptor that an environment variable assigns to this process.
pub(super) fn take_inherited(number: i32) -> Option<OwnedFd> {
    // SAFETY: `fcntl` touches no memory. Whatever this process opens has FD_CLOEXEC, so a
    // descriptor without it was inherited. It gets that flag here, so it is taken once.
    unsafe {
        let is_passed = libc::fcntl(number, libc::F_GETFD) == 0
            && libc::fcntl(number, libc::F_SETFD, libc::FD_CLOEXEC) == 0;
        is_passed.then(|| OwnedFd::from_raw_fd(number))
    }
}
