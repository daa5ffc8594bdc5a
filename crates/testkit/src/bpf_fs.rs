//! A BPF file system of a test's own.

use std::path::Path;

use crate::programs::command;
use crate::temp_dir::TempDir;

/// Mounted in a temporary folder, where processes in other network namespaces see it, too. Removed on drop.
#[derive(Debug)]
pub struct BpfFs(TempDir);

impl BpfFs {
    /// If that is impossible, says why (it needs CAP_SYS_ADMIN).
    pub fn mount() -> Result<Self, String> {
        let dir = TempDir::new();
        let said = command("mount").args(["-t", "bpf", "bpf"]).arg(dir.path()).output();
        let said = said.map_err(|error| format!("mount: {error}"))?;
        if said.status.success() {
            Ok(Self(dir))
        } else {
            Err(String::from_utf8_lossy(&said.stderr).trim().to_owned())
        }
    }

    /// Where it is.
    pub fn path(&self) -> &Path {
        self.0.path()
    }
}

impl Drop for BpfFs {
    fn drop(&mut self) {
        let _ = command("umount").arg("--lazy").arg(self.path()).output();
    }
}
