//! Parses a file once per load, however many tables name it.

use std::cell::RefCell;
use std::collections::HashMap;
use std::path::{Path, PathBuf};

/// Values by the files that they were read from.
pub struct FileCache<T>(RefCell<HashMap<Vec<PathBuf>, T>>);

impl<T: Clone> FileCache<T> {
    /// Calls `read` unless it has succeeded for these files. Its hints therefore appear once, and
    /// its problems at every use.
    pub fn get_or_read(&self, files: &[&str], read: impl FnOnce() -> Option<T>) -> Option<T> {
        // Makes `users` and `./users` equal.
        let paths: Vec<_> = files.iter().map(|file| Path::new(".").join(file)).collect();
        if let Some(known) = self.0.borrow().get(&paths) {
            return Some(known.clone());
        }
        let value = read()?;
        self.0.borrow_mut().insert(paths, value.clone());
        Some(value)
    }
}

impl<T> Default for FileCache<T> {
    fn default() -> Self {
        Self(RefCell::default())
    }
}
