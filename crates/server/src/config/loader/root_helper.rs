//! Reads renewed keys after `[privileges]` has changed the user.
//!
//! ACME clients write keys that only root can read. So a helper process stays root, and opens the
//! certificates, keys and secrets that the configuration has named at the start. It opens nothing else,
//! and follows no path that the balancer's user could redirect. Each balancer process has a channel of
//! its own, and the helper exits when all are closed.

use std::collections::BTreeSet;
use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io::{self, ErrorKind};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{self, Component, Path, PathBuf};
use std::process::Command;
use std::sync::LazyLock;
use std::thread::{self, Scope};

use evenkeel_net::FdChannel;
use evenkeel_net::process::{fork_helper, pass_socket, take_passed_socket};
use parking_lot::Mutex;

use crate::config::safe_path::unsafe_folder;

/// The number of the channel that the new process of an upgrade inherits.
const CHANNEL_ENV_VAR: &str = "EVENKEEL_ROOT_HELPER";

// The first byte of a request. A path follows the first two, and a channel comes with the third. The
// helper outlasts upgrades, so later versions may only add requests.
const OPEN: u8 = b'o';
const LIST: u8 = b'l';
const SERVE: u8 = b's';
// The first byte of a reply. `FILE` and `FOLDER` precede a name, and `FAILED` an error number.
const FILE: u8 = b'f';
const FOLDER: u8 = b'd';
const DONE: u8 = b'.';
const FAILED: u8 = b'!';

static CHANNEL: LazyLock<Mutex<Option<FdChannel>>> =
    LazyLock::new(|| Mutex::new(take_passed_socket(CHANNEL_ENV_VAR).map(FdChannel::from)));

/// An entry of a folder.
pub(super) struct Entry {
    pub(super) name: OsString,
    pub(super) is_folder: bool,
}

/// Starts the helper for these files and folders, unless they all belong to `user`. The process must
/// be root, and have no other threads.
pub(crate) fn start(paths: impl IntoIterator<Item = PathBuf>, user: u32) -> io::Result<()> {
    let paths: BTreeSet<_> = paths.into_iter().filter_map(|it| path::absolute(it).ok()).collect();
    if !paths.iter().any(|path| path.metadata().is_ok_and(|it| it.uid() != user)) {
        return Ok(());
    }

    let helper = Helper { paths, user };
    let (ours, theirs) = FdChannel::pair()?;
    let serve = || thread::scope(|threads| helper.serve(&theirs, threads));
    *CHANNEL.lock() = Some(fork_helper(ours, serve)?);
    Ok(())
}

/// Takes the channel of an upgrade, so that no program that this process starts inherits it.
pub(crate) fn take_over() {
    LazyLock::force(&CHANNEL);
}

/// Gives the new process of an upgrade a channel of its own.
pub(crate) fn pass_on(command: &mut Command) -> io::Result<()> {
    command.env_remove(CHANNEL_ENV_VAR);
    let Some(channel) = &*CHANNEL.lock() else { return Ok(()) };

    let (served, passed) = FdChannel::pair()?;
    if channel.send([SERVE], &[OwnedFd::from(served).as_fd()]).is_ok() {
        pass_socket(command, CHANNEL_ENV_VAR, passed.into());
    }
    Ok(())
}

/// Opens a regular file, if this process has failed to with `error`.
pub(super) fn open(path: &Path, error: io::Error) -> io::Result<File> {
    let (_, file) = ask(OPEN, path, error)?;
    file.map(File::from).ok_or(ErrorKind::InvalidData.into())
}

/// The entries of a folder, through the helper if this process may not read it.
pub(super) fn entries(folder: &Path) -> io::Result<Vec<Entry>> {
    read_entries(folder).or_else(|error| Ok(ask(LIST, folder, error)?.0))
}

fn read_entries(folder: &Path) -> io::Result<Vec<Entry>> {
    let mut entries = Vec::new();
    for entry in folder.read_dir()? {
        let name = entry?.file_name();
        entries.push(Entry { is_folder: folder.join(&name).is_dir(), name });
    }
    Ok(entries)
}

/// Returns `error` unless it is a lack of permission, and there is a helper.
fn ask(kind: u8, path: &Path, error: io::Error) -> io::Result<(Vec<Entry>, Option<OwnedFd>)> {
    if error.kind() != ErrorKind::PermissionDenied {
        return Err(error);
    }
    let Some(channel) = &*CHANNEL.lock() else { return Err(error) };
    let request = [&[kind], path::absolute(path)?.as_os_str().as_bytes()].concat();
    if channel.send(request, &[]).is_err() {
        return Err(error);
    }

    let mut entries = Vec::new();
    while let Some((reply, mut files)) = channel.receive()? {
        match reply[..] {
            [DONE] => return Ok((entries, files.pop())),
            [FAILED, number] => return Err(io::Error::from_raw_os_error(number.into())),
            [kind @ (FILE | FOLDER), ref name @ ..] => {
                let name = OsString::from_vec(name.to_vec());
                entries.push(Entry { name, is_folder: kind == FOLDER });
            }
            _ => break,
        }
    }
    Err(error)
}

/// The state of the process that stays root.
struct Helper {
    paths: BTreeSet<PathBuf>,
    /// The balancer's user.
    user: u32,
}

impl Helper {
    fn serve<'s>(&'s self, channel: &FdChannel, threads: &'s Scope<'s, '_>) {
        while let Ok(Some((request, mut sockets))) = channel.receive() {
            let result = match request[..] {
                [OPEN, ref path @ ..] => self.send_file(channel, OsStr::from_bytes(path).as_ref()),
                [LIST, ref path @ ..] => self.send_list(channel, OsStr::from_bytes(path).as_ref()),
                [SERVE] if let Some(socket) = sockets.pop() => {
                    let serve = move || self.serve(&socket.into(), threads);
                    let _ = thread::Builder::new().spawn_scoped(threads, serve);
                    continue;
                }
                _ => Err(denied()),
            };

            if let Err(error) = result {
                let number = error.raw_os_error().and_then(|number| u8::try_from(number).ok());
                let _ = channel.send([FAILED, number.unwrap_or(libc::EACCES as u8)], &[]);
            }
        }
    }

    fn send_file(&self, channel: &FdChannel, path: &Path) -> io::Result<()> {
        let file = self.open(path)?;
        if !file.metadata()?.is_file() {
            return Err(denied());
        }
        channel.send([DONE], &[file.as_fd()])
    }

    fn send_list(&self, channel: &FdChannel, folder: &Path) -> io::Result<()> {
        self.open(folder)?;
        for Entry { name, is_folder } in read_entries(folder)? {
            let kind = if is_folder { FOLDER } else { FILE };
            channel.send([&[kind], name.as_bytes()].concat(), &[])?;
        }
        channel.send([DONE], &[])
    }

    /// The folders are checked after opening, against the owner of what was opened. So a link that
    /// changes in between gains nothing.
    fn open(&self, path: &Path) -> io::Result<File> {
        if !self.is_listed(path) {
            return Err(denied());
        }
        // Opening a device may have side effects.
        let kind = path.metadata()?.file_type();
        if !kind.is_file() && !kind.is_dir() {
            return Err(denied());
        }

        let file = File::options().read(true).custom_flags(libc::O_NONBLOCK).open(path)?;
        let owner = file.metadata()?.uid();
        let trusted = if owner == self.user { 0 } else { owner };
        match unsafe_folder(path, trusted)? {
            Some(_) => Err(denied()),
            None => Ok(file),
        }
    }

    /// A folder of certificates also stands for its files, and for those of its direct subfolders.
    fn is_listed(&self, path: &Path) -> bool {
        let is_plain = |rest: &Path| rest.components().all(|it| matches!(it, Component::Normal(_)));
        let mut listed = path.ancestors().take(3).filter(|step| self.paths.contains(*step));
        listed.any(|step| path.strip_prefix(step).is_ok_and(is_plain))
    }
}

fn denied() -> io::Error {
    io::Error::from_raw_os_error(libc::EACCES)
}

#[cfg(test)]
mod tests {
    use std::fs::{self, Permissions};
    use std::os::unix::fs::{PermissionsExt, symlink};

    use evenkeel_testkit::TempDir;

    use super::*;

    #[test]
    fn only_listed_paths_that_others_cannot_redirect_are_opened() {
        let dir = TempDir::new();
        let at = |name: &str| dir.path().join(name);
        for (folder, mode) in [("", 0o755), ("live", 0o755), ("live/a", 0o755), ("open", 0o777)] {
            fs::create_dir_all(at(folder)).unwrap();
            fs::set_permissions(at(folder), Permissions::from_mode(mode)).unwrap();
        }
        for name in ["key", "secret", "live/a/key"] {
            dir.write(name, "text");
        }
        symlink(at("secret"), at("open/key")).unwrap();
        let helper = Helper { paths: ["key", "live", "open/key"].map(at).into(), user: u32::MAX };

        for name in ["key", "live", "live/a", "live/a/key"] {
            assert!(helper.open(&at(name)).is_ok(), "{name}");
        }
        for name in ["secret", "live/../secret", "open/key", ""] {
            assert_eq!(helper.open(&at(name)).unwrap_err().kind(), ErrorKind::PermissionDenied);
        }
        assert_eq!(helper.open(&at("live/b")).unwrap_err().kind(), ErrorKind::NotFound);
    }
}
