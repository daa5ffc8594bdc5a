//! A file system that a test can fill.

use std::fs::{self, File};
use std::io;
use std::path::Path;

use crate::system::programs::command;
use crate::system::temp_dir::TempDir;

/// A tmpfs in a temporary folder; unmounted on drop.
#[derive(Debug)]
pub struct SmallDisk(TempDir);

impl SmallDisk {
    /// Mounts one of this size.
    ///
    /// # Errors
    /// If this user may not mount.
    pub fn mount(bytes: u64) -> io::Result<Self> {
        let folder = TempDir::new();
        let options = ["-t", "tmpfs", "-o", &format!("size={bytes}"), "tmpfs"];
        let output = command("mount").args(options).arg(folder.path()).output()?;
        if !output.status.success() {
            return Err(io::Error::other(String::from_utf8_lossy(&output.stderr)));
        }
        Ok(Self(folder))
    }

    /// The mount point.
    pub fn path(&self) -> &Path {
        self.0.path()
    }

    /// Takes all free space, or gives it back.
    pub fn set_full(&self, is_full: bool) {
        let filler = self.path().join("filler");
        if is_full {
            io::copy(&mut io::repeat(0), &mut File::create(filler).unwrap()).unwrap_err();
        } else {
            fs::remove_file(filler).unwrap();
        }
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        let _ = command("umount").arg("-l").arg(self.path()).output();
    }
}
