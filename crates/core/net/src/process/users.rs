//! Looks up users and groups.

use std::ffi::{CStr, CString, OsString, c_char, c_int};
use std::mem::MaybeUninit;
use std::os::unix::ffi::OsStringExt;
use std::path::PathBuf;

/// Room for an entry of the user database, such as a group with thousands of members.
const ENTRY_BUFFER_BYTES: usize = 1 << 20;

/// The uid of the user with this name or number, and its primary gid if it has one.
pub fn find_user(name: &str) -> Option<(u32, Option<u32>)> {
    let read = |user: &libc::passwd| (user.pw_uid, Some(user.pw_gid));
    if let Some(number) = number(name) {
        // SAFETY: any number may be looked up.
        return unsafe { lookup(libc::getpwuid_r, number, read) }.or(Some((number, None)));
    }
    let name = CString::new(name).ok()?;
    // SAFETY: the name is terminated, and outlives the call.
    unsafe { lookup(libc::getpwnam_r, name.as_ptr(), read) }
}

/// The home folder of a user.
pub fn find_home(user: u32) -> Option<PathBuf> {
    // SAFETY: an entry's folder is terminated.
    let read = |user: &libc::passwd| unsafe { CStr::from_ptr(user.pw_dir) }.to_bytes().to_vec();
    // SAFETY: any number may be looked up.
    let home = unsafe { lookup(libc::getpwuid_r, user, read) }?;
    Some(OsString::from_vec(home).into())
}

/// The gid of the group with this name or number.
pub fn find_group(name: &str) -> Option<u32> {
    let text = CString::new(name).ok()?;
    // SAFETY: the name is terminated, and outlives the call.
    number(name)
        .or_else(|| unsafe { lookup(libc::getgrnam_r, text.as_ptr(), |group| group.gr_gid) })
}

/// Whether the user database lists a user in the group with this name or number.
pub fn is_in_group(user: u32, group: &str) -> bool {
    let Some(group) = find_group(group) else { return false };
    // SAFETY: an entry's name is terminated.
    let read =
        |user: &libc::passwd| (unsafe { CStr::from_ptr(user.pw_name) }.to_owned(), user.pw_gid);
    // SAFETY: any number may be looked up.
    let Some((name, primary)) = (unsafe { lookup(libc::getpwuid_r, user, read) }) else {
        return false;
    };

    // SAFETY: the members are terminated names, in a list that ends with a null pointer. On macOS,
    // the list may be unaligned.
    let has_member = |group: &libc::group| unsafe {
        let members = (0..).map(|index| group.gr_mem.add(index).read_unaligned());
        members
            .take_while(|member| !member.is_null())
            .any(|member| CStr::from_ptr(member) == &*name)
    };
    // SAFETY: any number may be looked up.
    primary == group || unsafe { lookup(libc::getgrgid_r, group, has_member) } == Some(true)
}

/// Parses an id. `u32::MAX` is excluded, because the kernel reads it as "do not change".
fn number(text: &str) -> Option<u32> {
    text.parse().ok().filter(|number| *number != u32::MAX)
}

/// # Safety
/// `find` is getpwnam_r(3) or one of its kind, and `key` is valid for it.
unsafe fn lookup<K, E, T>(
    find: unsafe extern "C" fn(K, *mut E, *mut c_char, usize, *mut *mut E) -> c_int,
    key: K,
    read: impl FnOnce(&E) -> T,
) -> Option<T> {
    let mut entry = MaybeUninit::uninit();
    let mut texts = vec![0; ENTRY_BUFFER_BYTES];
    let mut found = std::ptr::null_mut();
    // SAFETY: it writes only to these three, within their sizes. `found` is then null, or points to
    // the complete entry.
    unsafe {
        find(key, entry.as_mut_ptr(), texts.as_mut_ptr(), texts.len(), &raw mut found);
        found.as_ref().map(read)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn users_and_groups_are_found_by_name_and_number() {
        assert_eq!([find_user("root"), find_user("0")], [Some((0, Some(0))); 2]);
        assert_eq!(find_user("4000000123"), Some((4_000_000_123, None)));
        assert_eq!([find_user("no one"), find_user("4294967295"), find_user("a\0")], [None; 3]);
        assert_eq!(
            [find_group("root"), find_group("77"), find_group("no one")],
            [Some(0), Some(77), None]
        );
    }
}
