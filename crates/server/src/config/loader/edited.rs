//! Loads the configuration as it would be after one file is written, without writing it.

use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hash};
use std::path::{self, Path, PathBuf};
use std::sync::Arc;

use evenkeel_config::limits::MAX_FILE_BYTES;
use evenkeel_config::{Config, Hints};

use super::{
    FileSource, LoadError, load_beside, matches, read_bytes, read_regular, unreadable,
    with_shared_of,
};

/// A file whose content takes precedence over that on disk.
#[derive(Debug)]
pub(crate) struct EditedFile {
    /// See [`real_path`].
    path: PathBuf,
    /// `None` if it is removed.
    text: Option<String>,
}

impl EditedFile {
    pub(crate) fn new(path: &Path, text: Option<String>) -> Self {
        Self { path: real_path(path), text }
    }

    /// [`reload_file`](super::reload_file) with this file. Adds the files that it reads to `digest`,
    /// except certificates and lists, whose changes take effect without a reload.
    pub(crate) fn load(
        self,
        main: &Path,
        running: &Arc<Config>,
        digest: &mut DefaultHasher,
    ) -> Result<(Config, Hints), LoadError> {
        let text = match self.text_of(main) {
            Some(text) => text.to_owned(),
            None => read_regular(main, MAX_FILE_BYTES).map_err(|error| unreadable(main, &error))?,
        };

        let files = FileSource {
            running: Some(Arc::clone(running)),
            edited: Some(self),
            ..FileSource::beside(main)
        };
        let own = load_beside(&text, main, &files)?;

        text.hash(digest);
        let read = files.into_included();
        for path in read.files.iter().chain(&read.others).collect::<BTreeSet<_>>() {
            let content = read_bytes(path, MAX_FILE_BYTES).map_err(|error| error.to_string());
            (path, content).hash(digest);
        }
        with_shared_of(own, main, running)
    }

    /// The new text, if `path` is this file.
    pub(super) fn text_of(&self, path: &Path) -> Option<&str> {
        self.text.as_deref().filter(|_| real_path(path) == self.path)
    }

    /// Adds this file to those in `folder` that match `pattern` if it is new, or removes it.
    pub(super) fn update_matches(&self, folder: &Path, pattern: &str, found: &mut Vec<PathBuf>) {
        if self.text.is_none() {
            found.retain(|path| real_path(path) != self.path);
            return;
        }

        let name = self.path.file_name().unwrap_or_default();
        let path = folder.join(name);
        let is_match = matches(pattern, &name.to_string_lossy()) && real_path(&path) == self.path;
        if is_match && !found.contains(&path) {
            found.push(path);
            found.sort();
        }
    }
}

/// One path for all spellings of a file. That of a missing file may still have symbolic links.
pub(crate) fn real_path(path: &Path) -> PathBuf {
    path.canonicalize().or_else(|_| path::absolute(path)).unwrap_or_else(|_| path.to_owned())
}
