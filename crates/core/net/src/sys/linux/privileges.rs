//! Users, groups and capabilities. On Linux they are per thread, and new threads inherit them.

use std::io;

use evenkeel_types::Capability;
use rustix::io::Errno;
use rustix::process::{getegid, geteuid};
use rustix::thread::{self, CapabilitySet, CapabilitySets, Gid, Uid};

pub use super::seccomp::restrict_system_calls;

/// Switches to this user and group, and permanently drops all capabilities except `keep`. Call it
/// before other threads exist.
///
/// # Errors
/// The process may not change its user or group.
pub fn drop_privileges(
    user: Option<u32>,
    group: Option<u32>,
    keep: &[Capability],
) -> io::Result<()> {
    let own = thread::capabilities(None)?;
    let kept = keep.iter().map(|kept| capability_bit(*kept as u32)).collect::<CapabilitySet>()
        & own.permitted;
    if own.effective.contains(CapabilitySet::SETPCAP) {
        for other in (0..u64::BITS).map(capability_bit).filter(|other| !kept.contains(*other)) {
            match thread::remove_capability_from_bounding_set(other) {
                // This kernel has no higher capability numbers.
                Err(Errno::INVAL) => break,
                removed => removed?,
            }
        }
    }
    let may_change = own.effective.contains(CapabilitySet::SETGID);
    if let Some(group) = group.map(Gid::from_raw).filter(|group| may_change || *group != getegid())
    {
        thread::set_thread_groups(&[])?;
        thread::set_thread_res_gid(group, group, group)?;
    }
    if let Some(user) = user.map(Uid::from_raw).filter(|user| *user != geteuid()) {
        thread::set_keep_capabilities(true)?;
        thread::set_thread_res_uid(user, user, user)?;
    }
    // Nothing is inheritable: programs that probe targets get no capabilities.
    let sets =
        CapabilitySets { effective: kept, permitted: kept, inheritable: CapabilitySet::empty() };
    thread::set_capabilities(None, sets)?;
    Ok(thread::set_no_new_privs(true)?)
}

/// Programs that this thread starts get its capabilities; those of other threads do not.
///
/// # Errors
/// The service manager forbids it (`SecureBits=`).
pub fn raise_ambient_capabilities() -> io::Result<()> {
    let own = thread::capabilities(None)?;
    thread::set_capabilities(None, CapabilitySets { inheritable: own.permitted, ..own })?;
    Ok(own
        .permitted
        .iter()
        .try_for_each(|kept| thread::configure_capability_in_ambient_set(kept, true))?)
}

fn capability_bit(number: u32) -> CapabilitySet {
    CapabilitySet::from_bits_retain(1 << number)
}
