//! The pid file.

use std::io;
use std::path::{Path, PathBuf};

use evenkeel_disk::{ReplaceOptions, replace_file};

use crate::config::loader::{read_regular, require_regular};
use crate::config::paths::resolve_path;
use crate::config::reload_error::ReloadError;
use crate::lifecycle::{BoxFuture, PrepareResult, Subsystem, Transition, prepared};
use crate::startup::error::StartError;

/// Longer than any process id.
const MAX_BYTES: usize = 64;

/// Holds our process id, if a pid file is configured. Removed on drop.
#[derive(Debug)]
pub(crate) struct PidFile {
    /// An embedded balancer writes none.
    is_enabled: bool,
    written: Option<WrittenFile>,
}

impl PidFile {
    /// Writes the file of the first configuration.
    pub(crate) fn create(is_enabled: bool, path: Option<&Path>) -> Result<Self, StartError> {
        let mut file = Self { is_enabled, written: None };
        file.stage(path)?();
        Ok(file)
    }

    /// Writes the file at its new path, and returns a function that removes the old one. If that
    /// function is dropped instead, the new one is removed.
    fn stage<'s>(&'s mut self, path: Option<&Path>) -> Result<impl FnOnce() + use<'s>, StartError> {
        let path = path.filter(|_| self.is_enabled);
        let failed =
            |source| StartError::PidFile { path: path.unwrap_or(Path::new("")).to_owned(), source };
        // Compare resolved paths: if two spellings name the same file, it must not be removed as
        // the old one.
        let place = path.map(resolve_path).transpose().map_err(failed)?;
        let moves = self.written.as_ref().map(|written| &written.0) != place.as_ref();
        let new = place.filter(|_| moves).map(WrittenFile::new).transpose().map_err(failed)?;
        Ok(move || {
            if moves {
                self.written = new;
            }
        })
    }
}

impl Subsystem for PidFile {
    fn prepare<'s, 'f>(&'s mut self, to: &'f mut Transition<'_>) -> BoxFuture<'f, PrepareResult<'s>>
    where
        's: 'f,
    {
        Box::pin(async move {
            let staged = self.stage(to.config.pid_file.as_deref());
            let commit = staged.map_err(|error| ReloadError::File(error.to_string()))?;
            Ok(prepared(async move { commit() }))
        })
    }

    /// Writes the file again, since the new process has overwritten or removed it.
    fn upgrade_failed(&mut self) {
        if let Some(WrittenFile(place)) =
            self.written.as_ref().filter(|written| check_replaceable(&written.0).is_ok())
        {
            let _ = replace_file(
                place,
                &format!("{}\n", std::process::id()),
                &ReplaceOptions { is_transient: true, ..ReplaceOptions::default() },
            );
        }
    }

    fn stop(&mut self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            self.written = None;
        })
    }
}

/// Whether a start would accept this path. Writes nothing.
pub(crate) fn check(path: &Path) -> Result<(), StartError> {
    let free = resolve_path(path).and_then(|place| check_replaceable(&place));
    free.map_err(|source| StartError::PidFile { path: path.to_owned(), source })
}

/// The file is replaced now and removed at exit, so it must be a pid file or empty. Otherwise we
/// could destroy a device node or a configuration file.
fn check_replaceable(place: &Path) -> io::Result<()> {
    let metadata = match place.symlink_metadata() {
        Ok(metadata) => metadata,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        Err(error) => return Err(error),
    };
    require_regular(metadata.file_type()).map_err(io::Error::other)?;
    let is_ours = metadata.len() == 0 || process_id(place).is_some();
    if is_ours {
        Ok(())
    } else {
        Err(io::Error::other("it does not contain a process ID; use another file"))
    }
}

/// The process id in a file, if that is all it holds.
fn process_id(file: &Path) -> Option<u32> {
    read_regular(file, MAX_BYTES).ok()?.trim().parse().ok()
}

#[derive(Debug)]
struct WrittenFile(PathBuf);

impl WrittenFile {
    /// Writes the whole file, or nothing.
    fn new(place: PathBuf) -> io::Result<Self> {
        check_replaceable(&place)?;
        replace_file(
            &place,
            &format!("{}\n", std::process::id()),
            &ReplaceOptions { is_transient: true, ..ReplaceOptions::default() },
        )?;
        Ok(Self(place))
    }
}

impl Drop for WrittenFile {
    fn drop(&mut self) {
        // By now it may hold another process's id, or something else entirely.
        if process_id(&self.0) == Some(std::process::id()) {
            let _ = std::fs::remove_file(&self.0);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::symlink;

    use evenkeel_testkit::TempDir;

    impl PidFile {
        fn move_to(&mut self, path: Option<&Path>) -> Result<(), StartError> {
            self.stage(path).map(|commit| commit())
        }
    }

    #[test]
    fn an_abandoned_move_keeps_only_the_old_file() {
        let dir = TempDir::new();
        let first = dir.path().join("a.pid");
        let second = dir.path().join("b.pid");
        let mut file = PidFile::create(true, Some(&first)).unwrap();
        drop(file.stage(Some(&second)).unwrap());
        assert!(first.exists() && !second.exists());
    }

    #[test]
    fn moving_removes_the_old_file() {
        let dir = TempDir::new();
        let first = dir.path().join("a.pid");
        let second = dir.path().join("b.pid");
        let mut file = PidFile::create(true, None).unwrap();
        file.move_to(Some(&first)).unwrap();
        // The same file, spelled differently.
        file.move_to(Some(&dir.path().join("./a.pid"))).unwrap();
        assert_eq!(std::fs::read_to_string(&first).unwrap(), format!("{}\n", std::process::id()));
        assert!(file.move_to(Some(&dir.path().join("absent/c.pid"))).is_err());
        assert!(first.exists());
        file.move_to(Some(&second)).unwrap();
        assert!(second.exists() && !first.exists());
        file.move_to(None).unwrap();
        assert!(!second.exists());
    }

    #[test]
    fn other_files_are_rejected_and_left_intact() {
        let dir = TempDir::new();
        let at = |name: &str| dir.path().join(name);
        // Run the mkfifo command, because the system call is `unsafe`.
        assert!(std::process::Command::new("mkfifo").arg(at("pipe")).status().unwrap().success());
        let _socket = std::os::unix::net::UnixListener::bind(at("socket")).unwrap();
        std::fs::create_dir(at("folder")).unwrap();
        std::fs::write(at("notes"), "dear diary\n").unwrap();
        symlink("pipe", at("link")).unwrap();
        for (name, why) in [
            ("pipe", "a pipe"),
            ("link", "a pipe"),
            ("socket", "a socket"),
            ("folder", "a directory"),
            ("notes", "does not contain a process ID"),
        ] {
            let kind = || at(name).symlink_metadata().unwrap().file_type();
            let before = kind();
            for rejected in
                [check(&at(name)), PidFile::create(true, None).unwrap().move_to(Some(&at(name)))]
            {
                let error = rejected.unwrap_err().to_string();
                assert!(error.contains(why) && error.contains(name), "{error}");
            }
            assert_eq!(kind(), before);
        }
        assert_eq!(std::fs::read_to_string(at("notes")).unwrap(), "dear diary\n");
    }

    #[test]
    fn a_symlink_is_kept_and_a_stale_file_is_replaced() {
        let dir = TempDir::new();
        let at = |name: &str| dir.path().join(name);
        symlink("real.pid", at("link.pid")).unwrap();
        for left in [None, Some("4711\n"), Some("")] {
            if let Some(left) = left {
                std::fs::write(at("real.pid"), left).unwrap();
            }
            let mut file = PidFile::create(true, None).unwrap();
            file.move_to(Some(&at("link.pid"))).unwrap();
            assert!(at("real.pid").exists() && at("link.pid").is_symlink());
            drop(file);
            assert!(!at("real.pid").exists() && at("link.pid").is_symlink());
        }
    }

    /// Opening it would wait for a writer, and the process would never end.
    #[test]
    fn a_fifo_at_the_path_does_not_block_exit() {
        let dir = TempDir::new();
        let path = dir.path().join("a.pid");
        let mut file = PidFile::create(true, None).unwrap();
        file.move_to(Some(&path)).unwrap();
        std::fs::remove_file(&path).unwrap();
        assert!(std::process::Command::new("mkfifo").arg(&path).status().unwrap().success());
        drop(file);
        assert!(path.exists(), "it is not ours");
    }
}
