//! Temporary directories.

use std::env;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

/// A new directory, removed with its content on drop.
#[derive(Debug)]
pub struct TempDir(PathBuf);

impl TempDir {
    /// Creates it in the system's temporary directory.
    #[expect(
        clippy::new_without_default,
        reason = "it makes a directory; that is no default value"
    )]
    pub fn new() -> Self {
        static DIRS: AtomicU64 = AtomicU64::new(0);
        crate::admit_test();
        loop {
            let n = DIRS.fetch_add(1, Ordering::Relaxed);
            let path = env::temp_dir().join(format!("evenkeel-{}-{n}", std::process::id()));
            match fs::create_dir(&path) {
                Ok(()) => return Self(path),
                Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
                Err(error) => panic!("{}: {error}", path.display()),
            }
        }
    }

    /// Its path.
    pub fn path(&self) -> &Path {
        &self.0
    }

    /// Writes a file in it and returns its path. In the text, `{dir}` is replaced by the directory.
    pub fn write(&self, name: &str, text: &str) -> PathBuf {
        let path = self.0.join(name);
        fs::write(&path, self.expand(text)).unwrap();
        path
    }

    /// The text with `{dir}` replaced by the directory.
    pub fn expand(&self, text: &str) -> String {
        text.replace("{dir}", &self.0.to_string_lossy())
    }
}

impl Drop for TempDir {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0);
    }
}
