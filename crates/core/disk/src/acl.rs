//! Detects and copies access control lists.

use std::path::Path;
#[cfg(target_os = "linux")]
use std::{fs::File, io};

#[cfg(target_os = "linux")]
const POSIX_ACL: &str = "system.posix_acl_access";

/// Whether a file may allow more than its mode shows. Only Linux can rule that out.
pub fn has_acl(path: &Path) -> bool {
    cfg_select! {
        target_os = "linux" => {
            rustix::fs::getxattr(path, POSIX_ACL, &mut [0_u8; 0]).is_ok()
        }
        _ => { path.exists() }
    }
}

/// Gives `file` the ACL of `model`. If it replaces `model`, it also loses an ACL that it has from its
/// folder, and gets the security label and the user's attributes where that is permitted.
///
/// # Errors
/// `PermissionDenied` if the ACL cannot be set. The mode alone would give the group the ACL's mask.
#[cfg(target_os = "linux")]
pub(crate) fn copy_acl(model: &Path, file: &File, is_replacement: bool) -> io::Result<()> {
    use rustix::fs::{XattrFlags, fgetxattr, fremovexattr, fsetxattr, getxattr, listxattr};

    /// The kernel's limit for a value, and for the list of names.
    const MAX_ATTRIBUTE_BYTES: usize = 64 << 10;

    let copy = |name: &str| {
        let mut value = vec![0_u8; MAX_ATTRIBUTE_BYTES];
        let length = getxattr(model, name, &mut value[..])?;
        fsetxattr(file, name, &value[..length], XattrFlags::empty())
    };

    if is_replacement {
        let mut names = vec![0_u8; MAX_ATTRIBUTE_BYTES];
        let length = listxattr(model, &mut names[..]).unwrap_or(0);
        for name in String::from_utf8_lossy(&names[..length]).split('\0') {
            // Other attributes, such as signatures, belong to the old content.
            if name.starts_with("user.") || name == "security.selinux" {
                let _ = copy(name);
            }
        }
    }

    if has_acl(model) {
        copy(POSIX_ACL).map_err(|error| {
            let message = format!("the ACL of {} cannot be copied: {error}", model.display());
            io::Error::new(io::ErrorKind::PermissionDenied, message)
        })?;
    } else if is_replacement && fgetxattr(file, POSIX_ACL, &mut [0_u8; 0]).is_ok() {
        fremovexattr(file, POSIX_ACL)?;
    }
    Ok(())
}
