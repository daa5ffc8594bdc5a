//! Prepares the files of a running balancer for the upgrade that makes it a node of a fleet.
//!
//! The shared part moves to a file beside the main one. The new process stores that file in etcd,
//! because only that process has the service's credentials and deployments.

use std::fs;
use std::os::unix::fs::{MetadataExt, lchown};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use evenkeel_config::{Config, OwnFiles, diff, load_shared};
use evenkeel_config_tools::{FleetSplit, split_for_fleet};
use evenkeel_disk::{FileAccess, ReplaceOptions, replace_file, rewrite_file};

use crate::config::loader::edited::real_path;
use crate::config::loader::{FileSource, LoadError, load_file};

/// The checked division of a balancer's files.
#[derive(Debug)]
pub struct FleetInit {
    /// The shared configuration.
    pub shared: String,
    /// The configuration has `watch = true`.
    pub is_watched: bool,
    main: PathBuf,
    edits: Vec<FileEdit>,
}

#[derive(Debug)]
struct FileEdit {
    path: PathBuf,
    before: String,
    after: String,
}

/// Why the files of a balancer cannot be divided.
#[derive(Debug, thiserror::Error)]
pub enum FleetInitError {
    /// The files, or their parts, are invalid.
    #[error(transparent)]
    Load(#[from] LoadError),
    /// The files name no etcd.
    #[error("first add [fleet] with `etcd` to {}, without a reload", .0.display())]
    NoFleet(PathBuf),
    /// Everything belongs to the machine, or has moved already.
    #[error("{} has no site, pool or route that a fleet can share", .0.display())]
    NothingShared(PathBuf),
    /// The parts would not mean the same as the files.
    #[error("the files cannot be divided without a change: {0}")]
    Indivisible(String),
    /// A file cannot be written.
    #[error("cannot write {}: {}", .0.display(), .1)]
    Write(PathBuf, #[source] std::io::Error),
}

impl FleetInit {
    /// Divides a configuration file and those that it includes, and writes nothing.
    ///
    /// # Errors
    /// Unless both parts are valid, and together mean the same as the files.
    pub fn plan(main: &Path) -> Result<Self, FleetInitError> {
        let (whole, _) = load_file(main)?;
        let has_etcd = whole.fleet.as_ref().is_some_and(|fleet| fleet.url().is_none());
        let (Some(own), true) = (&whole.texts.own, has_etcd) else {
            return Err(FleetInitError::NoFleet(main.to_owned()));
        };

        let texts: Vec<_> = own.files.iter().map(|(_, text)| text.as_str()).collect();
        let split = split_for_fleet(&texts)
            .map_err(|error| FleetInitError::Indivisible(error.to_string()))?;
        if split.shared.is_empty() {
            return Err(FleetInitError::NothingShared(main.to_owned()));
        }
        check_same(main, &whole, own, &split)?;

        let mut edits = Vec::new();
        for ((name, before), after) in own.files.iter().cloned().zip(split.own) {
            if before != after {
                edits.push(FileEdit { path: name.into(), before, after });
            }
        }
        Ok(Self { shared: split.shared, is_watched: whole.watch, main: main.to_owned(), edits })
    }

    /// The folder that gets a copy of each file that changes.
    pub fn backup_folder(&self) -> PathBuf {
        self.main.with_file_name("before-fleet")
    }

    /// Writes the backups, the shared part, and then the node's own files.
    ///
    /// # Errors
    /// If a file cannot be written. The caller must then [`FleetInit::undo`] the others.
    pub fn write(&self) -> Result<(), FleetInitError> {
        let folder = self.backup_folder();
        fs::create_dir_all(&folder).map_err(write_error(&folder))?;
        for FileEdit { path, .. } in &self.edits {
            let relative = path.strip_prefix(self.main.with_file_name("")).unwrap_or(path);
            let backup = folder.join(relative.to_string_lossy().replace('/', "_"));
            fs::copy(path, &backup).map_err(write_error(&backup))?;
        }

        let first = first_shared_path(&self.main);
        write_like(&first, &self.shared, &self.main).map_err(write_error(&first))?;

        for FileEdit { path, after, .. } in &self.edits {
            rewrite_file(&real_path(path), after).map_err(write_error(path))?;
        }
        Ok(())
    }

    /// Gives the node's files their earlier content.
    ///
    /// # Errors
    /// If a file cannot be written.
    pub fn undo(&self) -> Result<(), FleetInitError> {
        self.finish();
        for FileEdit { path, before, .. } in &self.edits {
            rewrite_file(&real_path(path), before).map_err(write_error(path))?;
        }
        Ok(())
    }

    /// Removes the file with the shared part.
    pub fn finish(&self) {
        // A node that has joined ignores the file.
        let _ = fs::remove_file(first_shared_path(&self.main));
    }
}

/// The file with the shared part of a balancer that is joining its fleet.
pub(crate) fn first_shared_path(main: &Path) -> PathBuf {
    main.with_extension("fleet-init")
}

fn check_same(
    main: &Path,
    whole: &Config,
    own: &OwnFiles,
    split: &FleetSplit,
) -> Result<(), FleetInitError> {
    let names = own.files.iter().map(|(name, _)| name.clone());
    let files = names.zip(split.own.iter().cloned()).collect();
    let mut node = whole.clone();
    node.texts.own = Some(Arc::new(OwnFiles { files, pools: own.pools.clone() }));

    let shared = Arc::from(split.shared.as_str());
    let loaded = load_shared(&node, Some(&shared), &FileSource::as_service(main));
    let loaded = loaded.ok_or_else(|| FleetInitError::NoFleet(main.to_owned()))?;
    let (joined, _) = loaded.map_err(LoadError::Problems)?;

    match diff(whole, &joined).first() {
        Some(change) => Err(FleetInitError::Indivisible(change.to_string())),
        None => Ok(()),
    }
}

/// Writes a file that the same users can read as `model`.
fn write_like(path: &Path, text: &str, model: &Path) -> std::io::Result<()> {
    let metadata = fs::metadata(model)?;
    let access = FileAccess::PermissionsOf(model.to_owned());
    replace_file(path, text, &ReplaceOptions { access, ..ReplaceOptions::default() })?;

    // Only root may do this. If the service then cannot read the file, its upgrade fails.
    let _ = lchown(path, Some(metadata.uid()), Some(metadata.gid()));
    Ok(())
}

fn write_error(path: &Path) -> impl FnOnce(std::io::Error) -> FleetInitError {
    |error| FleetInitError::Write(path.to_owned(), error)
}
