//! Keeps renewed keys readable for the systemd service.
//!
//! Some ACME clients write each key as a new file that only root reads. A separate unit, which has no
//! network, gives such a file to the service's group. It takes the paths from a list that only root can
//! change, because the service may be able to write its own configuration.

use std::collections::BTreeMap;
use std::fs::{self, OpenOptions, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt, fchown};
use std::path::{Path, PathBuf};
use std::time::Duration;

use evenkeel_telemetry::humanize::cause;
use evenkeel_types::decode_text_lossy;

use crate::config::safe_path::unsafe_folder;
use crate::process::systemd::ServiceManager;
use crate::service::{MissingPermission, Service, UNIT};

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// A `directory` of certificates has them in these files, and in those of its subfolders.
const EXTENSIONS: [&str; 4] = ["pem", "crt", "key", "ocsp"];
const FOLDER_DEPTH: usize = 2;

/// Follows the listed keys and certificates of the installed service.
#[derive(Debug)]
pub struct KeySharing {
    service: Service,
    group: u32,
    /// What each file was like when it was last examined.
    versions: BTreeMap<PathBuf, Version>,
}

/// Why a key cannot be shared.
#[derive(Debug, thiserror::Error)]
pub enum SharingError {
    /// The unit is missing, or has no user whose access could be extended.
    #[error("no {UNIT} runs this program as a fixed user other than root")]
    NoService,
    /// Another user could make the path lead to any file.
    #[error("other users than root and the file's owner can change {}", .0.display())]
    UnsafeFolder(PathBuf),
    /// A new group would take access away, or the folder is not that of the file's owner.
    #[error("the group of {} must stay; see `evenkeel doctor`", .0.display())]
    NeededGroup(PathBuf),
    /// A file cannot be examined or changed.
    #[error("{}", cause(.0))]
    Io(#[from] io::Error),
}

/// The inodes and change times of a file, and of the folder with its name.
type Version = [Option<(u64, i64, i64)>; 2];

impl KeySharing {
    /// # Errors
    /// [`SharingError::NoService`].
    pub fn new() -> Result<Self, SharingError> {
        let service = Service::installed().ok_or(SharingError::NoService)?;
        let group = service.group().ok_or(SharingError::NoService)?;
        Ok(Self { service, group, versions: BTreeMap::new() })
    }

    /// Runs until the process is stopped. `report` gets each file that the service could not read.
    pub fn run(mut self, mut report: impl FnMut(&Path, Result<(), SharingError>)) -> ! {
        self.poll(&mut report);
        // The service starts only now, so it finds its keys readable.
        ServiceManager::new(true).ready();
        loop {
            std::thread::sleep(POLL_INTERVAL);
            self.poll(&mut report);
        }
    }

    fn poll(&mut self, report: &mut dyn FnMut(&Path, Result<(), SharingError>)) {
        let mut files = Vec::new();
        for path in listed_paths(&self.service) {
            add_files(path, FOLDER_DEPTH, &mut files);
        }

        let before = std::mem::take(&mut self.versions);
        for path in files {
            let version = version_of(&path);
            if before.get(&path) != Some(&version) {
                let steps = self.service.unreadable_steps(&path);
                if !steps.is_empty() {
                    report(&path, self.share(&path, &steps));
                }
            }
            self.versions.insert(path, version);
        }
    }

    /// Changes only what belongs to the file's owner, and only if no third user can redirect the path.
    fn share(&self, path: &Path, steps: &[MissingPermission]) -> Result<(), SharingError> {
        let owner = path.metadata()?.uid();
        if let Some(folder) = unsafe_folder(path, owner)? {
            return Err(SharingError::UnsafeFolder(folder));
        }

        for step in steps {
            if step.metadata.uid() != owner || !step.is_group_unused() {
                return Err(SharingError::NeededGroup(step.path.clone()));
            }

            let flags = libc::O_NOFOLLOW | libc::O_NONBLOCK;
            let file = OpenOptions::new().read(true).custom_flags(flags).open(&step.path)?;
            let opened = file.metadata()?;
            if (opened.dev(), opened.ino()) != (step.metadata.dev(), step.metadata.ino()) {
                return Err(io::Error::other("it is being replaced").into());
            }

            // In this order, neither group ever gets a permission that was meant for the other.
            file.set_permissions(Permissions::from_mode(step.shared_mode() & !0o070))?;
            fchown(&file, None, Some(self.group))?;
            file.set_permissions(Permissions::from_mode(step.shared_mode()))?;
        }
        Ok(())
    }
}

/// The file with one path on each line. Empty lines and comments are ignored.
pub(crate) fn list_file(service: &Service) -> PathBuf {
    service.drop_in_folder().join("keys.list")
}

pub(crate) fn listed_paths(service: &Service) -> Vec<PathBuf> {
    let bytes = fs::read(list_file(service)).unwrap_or_default();
    let text = decode_text_lossy(&bytes);
    text.lines().map(PathBuf::from).filter(|path| path.is_absolute()).collect()
}

fn add_files(path: PathBuf, depth: usize, files: &mut Vec<PathBuf>) {
    if path.is_file() {
        return files.push(path);
    }
    let Some(depth) = depth.checked_sub(1) else { return };

    for entry in path.read_dir().into_iter().flatten().flatten() {
        let inner = entry.path();
        let is_hidden = entry.file_name().as_encoded_bytes().starts_with(b".");
        let may_be_used =
            inner.extension().is_some_and(|own| EXTENSIONS.iter().any(|it| own == *it));
        if !is_hidden && (may_be_used || inner.is_dir()) {
            add_files(inner, depth, files);
        }
    }
}

fn version_of(path: &Path) -> Version {
    [Some(path), path.parent()].map(|path| {
        let metadata = path?.metadata().ok()?;
        Some((metadata.ino(), metadata.ctime(), metadata.ctime_nsec()))
    })
}
