//! Changes the user and group of the whole process. There are no capabilities to keep.

use std::io;

use evenkeel_types::Capability;
use rustix::process::{getegid, geteuid};

/// Permanently switches to this user and group.
///
/// # Errors
/// The process may not change its user or group.
pub fn drop_privileges(
    user: Option<u32>,
    group: Option<u32>,
    _keep: &[Capability],
) -> io::Result<()> {
    let check = |result| if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) };
    if let Some(group) = group.filter(|group| geteuid().is_root() || *group != getegid().as_raw()) {
        // SAFETY: the list has one element, which outlives the call.
        check(unsafe { libc::setgroups(1, &raw const group) })?;
        // SAFETY: it touches no memory.
        check(unsafe { libc::setgid(group) })?;
    }
    if let Some(user) = user.filter(|user| *user != geteuid().as_raw()) {
        // SAFETY: it touches no memory.
        check(unsafe { libc::setuid(user) })?;
    }
    Ok(())
}

/// Does nothing, since there are no capabilities to pass on.
pub fn raise_ambient_capabilities() -> io::Result<()> {
    Ok(())
}

/// Always fails, since only Linux has seccomp.
pub fn restrict_system_calls(_needs_bpf: bool) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}
