//! Detects access control lists.

use std::path::Path;

/// Whether a file may allow more than its mode shows. Only Linux can rule that out.
pub fn has_acl(path: &Path) -> bool {
    cfg_select! {
        target_os = "linux" => {
            rustix::fs::getxattr(path, "system.posix_acl_access", &mut [0_u8; 0]).is_ok()
        }
        _ => { path.exists() }
    }
}
