//! Reads files of a limited size.

use std::borrow::Cow;
use std::fs::{File, FileType, OpenOptions};
use std::io::{self, Read};
use std::os::unix::fs::{FileTypeExt, OpenOptionsExt};
use std::path::Path;

use evenkeel_config::limits::MAX_FILE_BYTES;
use evenkeel_telemetry::humanize::cause;
use evenkeel_types::{TextError, decode_text};

use super::root_helper;

/// Why a file cannot be read.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ReadError {
    #[error("{}", cause(.0))]
    Io(#[from] io::Error),
    #[error("it is {0}, not a file")]
    NotRegular(&'static str),
    #[error("it is larger than {} KiB", max_bytes >> 10)]
    TooLarge { max_bytes: usize },
    #[error(transparent)]
    Encoding(#[from] TextError),
}

/// The main file is named on the command line and may be a pipe, as in `check <(generate)`.
pub(super) fn read_main(path: &Path) -> Result<String, ReadError> {
    let file = File::open(path)?;
    read_at_most(file, MAX_FILE_BYTES)
}

/// Reads a file named by a configuration. Opening a pipe would block, and opening a device may have
/// side effects, so the type is checked first, and again after opening in case the file was
/// replaced.
pub(crate) fn read_regular(path: &Path, max: usize) -> Result<String, ReadError> {
    read_at_most(open_regular(path)?, max)
}

/// The same for binary files.
pub(super) fn read_bytes(path: &Path, max: usize) -> Result<Vec<u8>, ReadError> {
    read_bytes_at_most(open_regular(path)?, max)
}

pub(super) fn open_regular(path: &Path) -> Result<File, ReadError> {
    match open_as_own_user(path) {
        Err(ReadError::Io(error)) => Ok(root_helper::open(path, error)?),
        result => result,
    }
}

fn open_as_own_user(path: &Path) -> Result<File, ReadError> {
    require_regular(path.metadata()?.file_type())?;
    let file = OpenOptions::new().read(true).custom_flags(libc::O_NONBLOCK).open(path)?;
    require_regular(file.metadata()?.file_type())?;
    Ok(file)
}

pub(crate) fn require_regular(kind: FileType) -> Result<(), ReadError> {
    let other = match kind {
        kind if kind.is_file() => return Ok(()),
        kind if kind.is_dir() => "a directory",
        kind if kind.is_fifo() => "a pipe",
        kind if kind.is_socket() => "a socket",
        _ => "a device",
    };
    Err(ReadError::NotRegular(other))
}

pub(super) fn read_at_most(from: impl Read, max: usize) -> Result<String, ReadError> {
    let bytes = read_bytes_at_most(from, max)?;
    decode_text(&bytes).map(Cow::into_owned).map_err(ReadError::Encoding)
}

/// Reads at most `max` bytes: the file may grow while it is read, or be a disk image.
fn read_bytes_at_most(from: impl Read, max: usize) -> Result<Vec<u8>, ReadError> {
    let mut bytes = Vec::new();
    let limit = u64::try_from(max).unwrap_or(u64::MAX).saturating_add(1);
    from.take(limit).read_to_end(&mut bytes)?;
    if bytes.len() > max { Err(ReadError::TooLarge { max_bytes: max }) } else { Ok(bytes) }
}
