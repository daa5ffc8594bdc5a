//! Which program an upgrade starts: whatever is at the path through which this one was started. The
//! path keeps its symbolic links, because an installation may point them at a new version.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use evenkeel_config::Config;

use crate::upgrade::protocol::UPGRADE_ENV_VAR;

/// Passes the path to the new process, which cannot find it if it leads to a wrapper script.
pub(crate) const PROGRAM_ENV_VAR: &str = "EVENKEEL_PROGRAM";

/// Determined at startup, because links may change, and Linux would follow the running file if it
/// were renamed.
pub(crate) static PROGRAM: LazyLock<Program> = LazyLock::new(Program::of_this_process);

/// The paths of our binary.
#[derive(Debug)]
pub(crate) struct Program {
    invoked: PathBuf,
    /// Without symbolic links; `None` without `/proc`.
    resolved: Option<PathBuf>,
}

impl Program {
    /// The path to start.
    pub(crate) fn path(&self, config: &Config) -> &Path {
        let has_chroot = config.privileges.as_ref().is_some_and(|all| all.chroot.is_some());
        match &self.resolved {
            // A chroot may have the binary without the links to it.
            Some(resolved) if has_chroot && self.invoked.symlink_metadata().is_err() => resolved,
            _ => &self.invoked,
        }
    }

    fn of_this_process() -> Self {
        let resolved = std::env::current_exe().ok();
        let inherited = std::env::var_os(UPGRADE_ENV_VAR).and(std::env::var_os(PROGRAM_ENV_VAR));
        let invocation = Invocation {
            executed: evenkeel_net::process::executed_path(),
            name: std::env::args_os().next().unwrap_or_default().into(),
            search_path: std::env::var_os("PATH").unwrap_or_default().into(),
            // A shell's `PWD` has the links through which the folder was entered.
            folders: (std::env::var_os("PWD").map(PathBuf::from).into_iter())
                .chain(std::env::current_dir().ok())
                .collect(),
        };
        let invoked = (inherited.map(PathBuf::from))
            .or_else(|| invocation.find(resolved.as_deref()))
            .or_else(|| resolved.clone());
        Self { invoked: invoked.unwrap_or(invocation.name), resolved }
    }
}

/// What is known about how a process was started.
struct Invocation {
    /// The path that the kernel was given.
    executed: Option<PathBuf>,
    /// The first argument.
    name: PathBuf,
    search_path: Box<OsStr>,
    /// Paths of the working directory, best first.
    folders: Vec<PathBuf>,
}

impl Invocation {
    /// The first absolute path that it may have been started through and that leads to `running`.
    fn find(&self, running: Option<&Path>) -> Option<PathBuf> {
        let has_folder = self.name.as_os_str().as_encoded_bytes().contains(&b'/');
        let named: Vec<PathBuf> = if has_folder {
            vec![self.name.clone()]
        } else {
            std::env::split_paths(&*self.search_path).map(|dir| dir.join(&self.name)).collect()
        };
        // These name the open file of a start with fexecve(3), which never changes.
        let is_descriptor = |path: &Path| path.starts_with("/proc") || path.starts_with("/dev/fd");
        let paths = self.executed.iter().chain(&named).filter(|path| !is_descriptor(path));
        let folders = self.folders.iter().map(PathBuf::as_path).chain([Path::new("")]);
        let paths = paths.flat_map(|path| folders.clone().map(move |folder| folder.join(path)));
        paths.filter(|path| path.is_absolute()).find(|path| {
            path.canonicalize().is_ok_and(|real| running.is_none_or(|running| real == running))
        })
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use evenkeel_testkit::TempDir;

    use super::*;

    #[test]
    fn the_path_keeps_its_links() {
        let dir = TempDir::new();
        let base = dir.path().canonicalize().unwrap();
        for version in ["v1", "other"] {
            std::fs::create_dir(base.join(version)).unwrap();
            std::fs::write(base.join(version).join("lb"), "").unwrap();
        }
        symlink("v1", base.join("current")).unwrap();
        for (executed, name, shell_folder, expected) in [
            ("current/lb", "renamed", "", Some("current/lb")),
            ("./lb", "./lb", "current", Some("current/lb")),
            // `PWD` is out of date.
            ("current/lb", "lb", "other", Some("current/lb")),
            // The first `lb` in `PATH` is another program.
            ("/dev/fd/3", "lb", "", Some("current/lb")),
            ("/proc/self/fd/3", "./current/lb", "", Some("current/lb")),
            ("other/lb", "renamed", "", None),
        ] {
            let invocation = Invocation {
                executed: Some(executed.into()),
                name: name.into(),
                search_path: OsStr::new("missing:other:current").into(),
                folders: vec![base.join(shell_folder), base.clone()],
            };
            let found = invocation.find(Some(&base.join("v1/lb")));
            assert_eq!(found, expected.map(|path| base.join(path)), "{executed} as {name}");
        }
    }
}
