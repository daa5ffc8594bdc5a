//! The process itself: its privileges, what it has inherited, its children, and the stacks of its
//! threads.
#![allow(unsafe_code)]

mod children;
mod helper;
mod socket_owner;
mod users;

use std::os::fd::OwnedFd;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

pub use children::{
    DetachableChild, EndedChild, has_children_in, reap_any, reap_orphan, signal_group,
    signal_process,
};
pub use helper::{fork_helper, pass_socket, take_passed_socket};
pub use socket_owner::{SocketOwner, has_socket, tcp_socket_owner};
pub use users::{find_group, find_home, find_user, is_in_group};

pub use crate::sys::privileges::{
    drop_privileges, raise_ambient_capabilities, restrict_system_calls,
};
pub use crate::sys::process::{adopt_orphans, executed_path, own_program};
pub use crate::sys::stack::Thread;
pub use crate::sys::usage::{anonymous_bytes, open_descriptors, resident_bytes, worker_busy_ns};

/// The effective user ID of the process.
pub fn own_user() -> u32 {
    rustix::process::geteuid().as_raw()
}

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
    (FIRST..)
        .take(number("LISTEN_FDS").unwrap_or(0) as usize)
        .map_while(helper::take_inherited)
        .collect()
}
