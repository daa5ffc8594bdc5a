//! Opens log files, by the same rules for all logs. Opening never blocks, and rejects file types on
//! which a write could block forever.

use std::fmt;
use std::fs::{File, FileType, Metadata, OpenOptions};
use std::io::{self, Write};
use std::os::fd::AsFd;
use std::os::unix::fs::{FileTypeExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::humanize::cause;

/// A log that cannot be opened. Displayed as one line: which log, why, and what to do.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub struct LogError {
    /// `access log` or `audit log`.
    pub log: &'static str,
    /// The file; `None` for standard output.
    pub path: Option<PathBuf>,
    /// Why, in a user's terms.
    pub cause: String,
}

impl fmt::Display for LogError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { log, path, cause } = self;
        match path {
            Some(path) => write!(f, "cannot open the {log} {}: {cause}", path.display()),
            None => write!(f, "cannot write the {log} to standard output: {cause}"),
        }
    }
}

/// Opens a file for appending, or creates it with these permissions.
///
/// # Errors
/// What is wrong, and what to do.
pub(crate) fn open(path: &Path, mode: u32) -> Result<File, String> {
    match path.metadata() {
        Ok(metadata) if metadata.is_file() => {}
        Ok(metadata) => match own_stream(&metadata) {
            // `/dev/stdout` and links to it. If the stream is a pipe or a socket, it cannot be
            // opened by path.
            Some(stream) => return Ok(stream),
            None => check_file_type(metadata.file_type())?,
        },
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        Err(error) => return Err(with_advice(&error)),
    }
    let mut options = OpenOptions::new();
    options.append(true).create(true).mode(mode).custom_flags(libc::O_NONBLOCK | libc::O_NOCTTY);
    let file = options.open(path).map_err(|error| with_advice(&error))?;
    // It may have been replaced in the meantime.
    check_file_type(file.metadata().map_err(|error| with_advice(&error))?.file_type())?;
    // Only opening must not block; writes do, on the writer's thread.
    rustix::io::ioctl_fionbio(&file, false).map_err(|error| with_advice(&error.into()))?;
    Ok(file)
}

/// Predicts the result of [`open`] without creating anything. A lack of permission is ignored,
/// because the balancer may run as another user.
///
/// # Errors
/// What is wrong, and what to do.
pub(crate) fn check(path: &Path) -> Result<(), String> {
    match path.metadata() {
        Ok(metadata) if own_stream(&metadata).is_some() => Ok(()),
        Ok(metadata) => check_file_type(metadata.file_type()),
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => Ok(()),
        // It will be created if its folder exists.
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            let folder = path.parent().filter(|folder| !folder.as_os_str().is_empty());
            let folder = folder.unwrap_or(Path::new("."));
            match path.read_link() {
                // Links that form a loop cause another error, so this ends.
                Ok(to) => check(&folder.join(to)),
                Err(_) => folder.metadata().map(drop).map_err(|error| with_advice(&error)),
            }
        }
        Err(error) => Err(with_advice(&error)),
    }
}

/// Standard output without the buffer of `io::stdout`, so that failed writes show at once.
pub(crate) fn stdout() -> Result<File, String> {
    io::stdout().as_fd().try_clone_to_owned().map(File::from).map_err(|error| cause(&error))
}

fn own_stream(metadata: &Metadata) -> Option<File> {
    let streams =
        [io::stdout().as_fd().try_clone_to_owned(), io::stderr().as_fd().try_clone_to_owned()];
    let mut streams = streams.into_iter().flatten().map(File::from);
    streams.find(|stream| stream.metadata().is_ok_and(|ours| is_same(&ours, metadata)))
}

fn is_same(one: &Metadata, other: &Metadata) -> bool {
    (one.dev(), one.ino()) == (other.dev(), other.ino())
}

/// Allows files, terminals and `/dev/null`. A pipe breaks when its reader ends, and a block device
/// is no file.
fn check_file_type(kind: FileType) -> Result<(), String> {
    let other = match kind {
        kind if kind.is_dir() => "a directory",
        kind if kind.is_fifo() => "a pipe",
        kind if kind.is_socket() => "a socket",
        kind if kind.is_block_device() => "a disk",
        _ => return Ok(()),
    };
    Err(format!("it is {other}; use a file or /dev/stdout"))
}

/// Why a file cannot be created or written, and what to check.
pub fn with_advice(error: &io::Error) -> String {
    let remedy = match error.kind() {
        io::ErrorKind::NotFound | io::ErrorKind::NotADirectory => "; does its folder exist?",
        io::ErrorKind::PermissionDenied => "; may this user write there?",
        _ => "",
    };
    format!("{}{remedy}", cause(error))
}

/// A file that is reopened when its path leads to another file, so that rotation needs no signal.
/// For logs with few lines.
#[derive(Debug)]
pub(crate) struct ReopeningFile {
    pub(crate) path: PathBuf,
    pub(crate) file: Arc<File>,
    pub(crate) mode: u32,
}

impl Write for ReopeningFile {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let named = self.path.metadata();
        let held = self.file.metadata();
        let is_current = matches!((named, held), (Ok(named), Ok(held)) if is_same(&named, &held));
        // If the directory is missing for a moment, keep writing to the old file rather than lose
        // lines.
        if !is_current && let Ok(file) = open(&self.path, self.mode) {
            self.file = Arc::new(file);
        }
        self.file.write(line)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use evenkeel_testkit::TempDir;
    use std::os::unix::net::UnixListener;
    use std::process::Command;

    #[test]
    fn files_that_could_block_forever_are_rejected_without_waiting() {
        let dir = TempDir::new();
        let at = |name: &str| dir.path().join(name);
        assert!(Command::new("mkfifo").arg(at("pipe")).status().unwrap().success());
        let _socket = UnixListener::bind(at("socket")).unwrap();
        std::fs::create_dir(at("folder")).unwrap();
        std::os::unix::fs::symlink(at("pipe"), at("link")).unwrap();
        std::os::unix::fs::symlink("absent/log", at("dangling")).unwrap();
        for (path, why) in [
            (at("pipe"), "a pipe"),
            (at("link"), "a pipe"),
            (at("socket"), "a socket"),
            (at("folder"), "a directory"),
            (at("absent/log"), "no such file; does its folder exist?"),
            (at("dangling"), "no such file; does its folder exist?"),
            (at("socket/log"), "not a directory; does its folder exist?"),
        ] {
            let error = open(&path, 0o640).unwrap_err();
            assert!(error.contains(why), "{}: {error}", path.display());
            assert_eq!(check(&path), Err(error));
        }
        for path in [at("log"), "/dev/null".into(), "/dev/stdout".into(), "/dev/stderr".into()] {
            assert_eq!(check(&path), Ok(()), "{}", path.display());
            open(&path, 0o640).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
        }
        // Keeps the pipe open at both ends, so that nothing here blocks.
        let _reader = OpenOptions::new().read(true).write(true).open(at("pipe")).unwrap();
        assert!(open(&at("pipe"), 0o640).unwrap_err().contains("a pipe"));
    }

    #[test]
    fn a_moved_file_is_recreated() {
        let dir = TempDir::new();
        let path = dir.path().join("log");
        let moved = dir.path().join("log.1");
        let file = open(&path, 0o640).unwrap();
        let mut log = ReopeningFile { path: path.clone(), file: Arc::new(file), mode: 0o640 };
        log.write_all(b"first\n").unwrap();
        std::fs::rename(&path, &moved).unwrap();
        log.write_all(b"second\n").unwrap();
        let text = |path| std::fs::read_to_string(path).unwrap();
        assert_eq!((text(&moved), text(&path)), ("first\n".to_owned(), "second\n".to_owned()));
    }
}
