//! Follows the files with passwords and tokens, so that a removed user loses access without a reload.
//!
//! A file is read once it has been unchanged for a whole interval, because `htpasswd` writes in place.
//! One that cannot be used keeps its last content, and is reported. An emptied one admits nobody, and
//! neither does one whose new content the process may not read.

use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::time::Duration;

use data_encoding::HEXLOWER;
use evenkeel_config::limits::MAX_USERS_BYTES;
use evenkeel_config::{Config, CredentialFile, Credentials, Secret};
use evenkeel_disk::UnreadableChanges;
use evenkeel_net::random_bytes;
use evenkeel_net::task::spawn_blocking;
use evenkeel_state::Limit;
use tracing::warn;

use crate::balancer::Balancer;
use crate::config::loader::read_regular;
use crate::process::privileges;

const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The inode, the size, and the time of the last change of content or permissions; `None` for a file
/// that cannot be found.
type Version = Option<(u64, u64, i64, i64)>;

#[derive(Default)]
struct Files(BTreeMap<CredentialFile, FollowedFile>);

#[derive(Clone, Default)]
struct FollowedFile {
    /// What the last poll has found.
    version: Option<Version>,
    /// It has changed since it was first polled. Until then, a process that has dropped its privileges
    /// may be unable to read a file whose content it has.
    has_changed: bool,
    /// The content of `version`, once that has been read.
    content: Option<Credentials>,
    /// `content` is not that of the file, and admits nobody.
    is_withdrawn: bool,
    unreadable: UnreadableChanges,
    is_reported: bool,
    error: Option<String>,
}

/// Runs for the lifetime of the balancer.
pub(crate) async fn follow(balancer: Arc<Balancer>) {
    let folder = balancer.file.as_deref().and_then(Path::parent).unwrap_or(Path::new(""));
    let mut changes = balancer.registry.subscribe();
    let mut files = Files::default();
    let mut known = Weak::new();

    loop {
        drop(changes.borrow_and_update());
        let base = Arc::clone(&balancer.registry.snapshot().base);
        // A rollback may bring back what a file no longer has.
        let is_other_config = !std::mem::replace(&mut known, Arc::downgrade(&base)).ptr_eq(&known);
        if is_other_config {
            files.keep_those_of(&base);
        }
        drop(base);
        if files.0.is_empty() {
            if changes.changed().await.is_err() {
                return;
            }
            continue;
        }

        let has_news = files.visit(folder, FollowedFile::poll).await;
        if has_news || is_other_config {
            let _alone = balancer.registry.lock_changes().await;
            // A reload may have read a later version meanwhile.
            files.visit(folder, FollowedFile::forget_if_changed).await;
            files.apply(&balancer).await;
        }
        files.report(&balancer);
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

impl Files {
    fn keep_those_of(&mut self, config: &Config) {
        let mut before = std::mem::take(&mut self.0);
        for file in config.credential_files() {
            let followed = before.remove(&file).unwrap_or_default();
            self.0.insert(file, followed);
        }
    }

    /// Visits all files on another thread, since a network file system may hang. Returns whether `visit`
    /// has returned true for any.
    async fn visit(
        &mut self,
        folder: &Path,
        visit: fn(&mut FollowedFile, &CredentialFile, &Path) -> bool,
    ) -> bool {
        let mut files = self.0.clone();
        let folder = PathBuf::from(folder);
        let visited = spawn_blocking(move || {
            let mut is_any = false;
            for (file, followed) in &mut files {
                is_any |= visit(followed, file, &folder.join(file.path()));
            }
            (files, is_any)
        });
        let Ok((files, is_any)) = visited.await else { return false };
        self.0 = files;
        is_any
    }

    async fn apply(&mut self, balancer: &Balancer) {
        let mut config = Config::clone(&balancer.registry.snapshot().running_config());
        let mut is_changed = false;
        for (file, followed) in &mut self.0 {
            let Some(content) = &followed.content else { continue };
            match config.set_credentials(file, content) {
                Ok(is_new) => {
                    is_changed |= is_new;
                    if !followed.is_withdrawn {
                        followed.error = None;
                    }
                }
                Err(error) => followed.error = Some(error.to_string()),
            }
        }
        if !is_changed {
            return;
        }

        let prepared = balancer.prepare(&config).await;
        if !balancer.is_stopping() {
            balancer.registry.apply(prepared);
        }
    }

    fn report(&mut self, balancer: &Balancer) {
        // The start has read the same files, unless it had more privileges or another source.
        let reads_as_start = balancer.file.is_some() && !privileges::are_dropped();
        for (file, followed) in
            self.0.iter_mut().filter(|(_, one)| one.has_changed || reads_as_start)
        {
            let Some(error) = &followed.error else { continue };
            let name = file.path().to_string_lossy();
            balancer.registry.limits().report_for(Limit::CredentialFile, &name, 3 * POLL_INTERVAL);
            // The start has logged an unchanged file.
            if followed.has_changed && !std::mem::replace(&mut followed.is_reported, true) {
                let effect = if followed.is_withdrawn {
                    "it admits nobody"
                } else {
                    "its last content stays in force"
                };
                warn!("{name} cannot be used, so {effect}: {error}");
            }
        }
    }
}

impl FollowedFile {
    /// Returns whether it has read new content.
    fn poll(&mut self, file: &CredentialFile, path: &Path) -> bool {
        let is_unreadable = self.unreadable.poll(path);
        if self.forget_if_changed(file, path) || self.content.is_some() {
            return false;
        }

        let text = read_regular(path, MAX_USERS_BYTES).map_err(|error| error.to_string());
        let is_empty = text.as_ref().is_ok_and(|text| text.trim().is_empty());
        let content = text.and_then(|text| file.parse(&text).map_err(|error| error.to_string()));
        self.error = content.as_ref().err().cloned();
        self.is_withdrawn = content.is_err() && (is_empty || is_unreadable);
        self.content = if self.is_withdrawn { withdrawn(file) } else { content.ok() };
        self.content.is_some()
    }

    /// Returns whether the file has changed since the last call.
    fn forget_if_changed(&mut self, _: &CredentialFile, path: &Path) -> bool {
        let found = path.metadata().ok();
        let version = found.map(|file| (file.ino(), file.len(), file.ctime(), file.ctime_nsec()));
        if self.version == Some(version) {
            return false;
        }

        let has_changed = self.version.is_some();
        *self = Self {
            version: Some(version),
            has_changed,
            unreadable: self.unreadable,
            ..Self::default()
        };
        true
    }
}

/// `None` only without random numbers.
fn withdrawn(file: &CredentialFile) -> Option<Credentials> {
    let unknown = Secret(HEXLOWER.encode(&random_bytes::<32>()?));
    Some(file.withdrawn(unknown))
}
