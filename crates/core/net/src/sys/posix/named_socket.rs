//! Named unix sockets are files in the temporary folder, which remain after their process.

use std::io::{self, ErrorKind};
use std::os::unix::fs::FileTypeExt;
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::PathBuf;

/// Listens under a name; `AddrInUse` if another process does.
pub fn bind_named(name: &str) -> io::Result<UnixListener> {
    let path = path(name);
    if path.symlink_metadata().is_ok_and(|file| file.file_type().is_socket())
        && connect_named(name).is_err_and(|error| error.kind() == ErrorKind::ConnectionRefused)
    {
        std::fs::remove_file(&path)?;
    }
    UnixListener::bind(path)
}

/// Connects to a name; `ConnectionRefused` if nothing listens.
pub fn connect_named(name: &str) -> io::Result<UnixStream> {
    UnixStream::connect(path(name)).map_err(|error| match error.kind() {
        ErrorKind::NotFound => ErrorKind::ConnectionRefused.into(),
        _ => error,
    })
}

fn path(name: &str) -> PathBuf {
    std::env::temp_dir().join(format!("{}.sock", name.replace('/', "-")))
}
