//! What a configuration refers to: its own file, included files, the environment, and secrets.

pub(crate) mod edited;
mod read;
pub(crate) mod root_helper;

use std::borrow::Cow;
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, HashMap};
use std::io;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;

use evenkeel_admin_api::FileFaults;
use evenkeel_config::limits::{
    MAX_AUTHORITIES_BYTES, MAX_CERTIFICATE_BYTES, MAX_CERTIFICATE_FILES, MAX_FILE_BYTES,
    MAX_PAGE_BYTES, MAX_SECRET_BYTES, MAX_USERS_BYTES,
};
use evenkeel_config::{
    Config, Extensions, Hints, InheritedFiles, Problems, ProcessStart, ServedFolder, Source, Table,
    load_shared, load_tree, load_with_hints,
};
use evenkeel_disk::{PrivatePath, file_version, mark_private};
use evenkeel_telemetry::humanize::cause;
use evenkeel_tls::pem_text;
use evenkeel_types::decode_text;

use self::edited::EditedFile;
use self::read::{ReadError, open_regular, read_at_most, read_bytes, read_main};
pub(crate) use self::read::{read_regular, require_regular};
use super::program_extensions::program_extensions;
use super::revisions::{Revision, ScriptFiles, script_files};
use super::served_files::{find_htaccess_files, find_php_script, hide_if_secret};
use crate::process::state_dir::fleet_copy;
use crate::service::Service;

/// Why a configuration file could not be loaded.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum LoadError {
    /// The file could not be read.
    #[error("cannot read the configuration {}: {cause}", path.display())]
    Unreadable {
        /// The path as given.
        path: PathBuf,
        /// The cause.
        cause: String,
    },
    /// It was read, and has problems.
    #[error(transparent)]
    Problems(Problems),
}

/// A configuration file that was read for a reload.
pub(crate) struct LoadedFile {
    pub(crate) config: Config,
    pub(crate) hints: Hints,
    pub(crate) faults: FileFaults,
}

/// Reads and checks a configuration file, and returns it with hints about questionable settings.
/// Relative paths in it start at its folder.
///
/// # Errors
/// If the file cannot be read, or all its problems.
pub fn load_file(path: &Path) -> Result<(Config, Hints), LoadError> {
    load_file_with(path, program_extensions())
}

/// [`load_file`] for a file that may use these extensions.
///
/// # Errors
/// Like [`load_file`].
pub fn load_file_with(path: &Path, extensions: Extensions) -> Result<(Config, Hints), LoadError> {
    let text = read_main(path).map_err(|error| unreadable(path, &error))?;
    let files = FileSource::as_service(path).with(extensions);
    Ok(with_stored_copy(load_beside(&text, path, &files)?, path, &files))
}

/// [`load_file`] for a process that starts, with the certificates of the old process if this is an
/// upgrade.
pub(crate) fn load_file_inheriting(
    path: &Path,
    inherited: Option<InheritedFiles>,
) -> Result<(Config, Hints), LoadError> {
    let text = read_main(path).map_err(|error| unreadable(path, &error))?;
    let start = inherited.is_none().then_some(ProcessStart);
    let files = FileSource { inherited, start, ..FileSource::beside(path) };
    Ok(with_stored_copy(load_beside(&text, path, &files)?, path, &files))
}

/// [`load_file`] for a process that runs with this configuration: accepts only a regular file, so
/// that it never blocks, and keeps the last valid content of broken certificate files.
pub(crate) fn reload_file(path: &Path, running: &Arc<Config>) -> Result<LoadedFile, LoadError> {
    let text = read_regular(path, MAX_FILE_BYTES).map_err(|error| unreadable(path, &error))?;
    let files = FileSource { running: Some(Arc::clone(running)), ..FileSource::beside(path) };
    let own = load_beside(&text, path, &files)?;
    let (config, hints) = add_shared(own, running, &files)?;

    let faults = FileFaults {
        list_or_database: has_unusable_data_file(&config, running),
        permission_denied: files.was_denied.get(),
    };
    Ok(LoadedFile { config, hints, faults })
}

/// Whether the file of a list or a database has given `loaded` no content of its own.
fn has_unusable_data_file(loaded: &Config, running: &Config) -> bool {
    if loaded.lists.iter().any(|list| list.path.is_some() && !list.content.is_known()) {
        return true;
    }

    // The running database stands in for one that cannot be used.
    let (Some(new), Some(old)) = (&loaded.geo, &running.geo) else { return false };
    new.files.iter().any(|file| old.files.iter().any(|kept| kept.content.is_same(&file.content)))
}

/// On a node of a fleet, adds the shared configuration of `running` to what was loaded.
pub(crate) fn with_shared_of(
    own: (Config, Hints),
    path: &Path,
    running: &Arc<Config>,
) -> Result<(Config, Hints), LoadError> {
    let files = FileSource { running: Some(Arc::clone(running)), ..FileSource::beside(path) };
    add_shared(own, running, &files)
}

fn add_shared(
    own: (Config, Hints),
    running: &Config,
    files: &FileSource,
) -> Result<(Config, Hints), LoadError> {
    let Some(shared) = &running.texts.shared else { return Ok(own) };

    load_shared(&own.0, Some(shared), files).unwrap_or(Ok(own)).map_err(LoadError::Problems)
}

/// The files of a node, as it has last loaded them, with another shared configuration.
pub(crate) fn reload_shared(
    shared: Option<&Arc<str>>,
    path: &Path,
    running: &Arc<Config>,
) -> Result<(Config, Hints), LoadError> {
    let files = FileSource { running: Some(Arc::clone(running)), ..FileSource::beside(path) };
    let cause = "it has no [fleet]".to_owned();

    let loaded = load_shared(running, shared, &files);
    loaded
        .ok_or(LoadError::Unreadable { path: path.to_owned(), cause })?
        .map_err(LoadError::Problems)
}

/// Adds the shared configuration that a node of a fleet has stored. If that cannot be used, the node
/// must still start, so that it can fetch a new one.
pub(crate) fn with_stored_copy(
    own: (Config, Hints),
    path: &Path,
    files: &FileSource,
) -> (Config, Hints) {
    let Some(copy) = fleet_copy(&own.0, Some(path)) else { return own };

    let why = match evenkeel_fleet::stored_config(&copy) {
        Ok(None) => return own,
        Ok(Some(text)) => match load_shared(&own.0, Some(&text.into()), files) {
            Some(Ok(loaded)) => return loaded,
            None => return own,
            Some(Err(problems)) => {
                format!(
                    "the stored shared configuration is not valid here: {}",
                    problems.lines().join("; ")
                )
            }
        },
        Err(error) => error.to_string(),
    };

    let (config, mut hints) = own;
    let texts = config.texts.own.iter().flat_map(|own| &own.files);
    let texts: Vec<_> = texts.map(|(name, text)| (name.as_str(), text.as_str())).collect();
    hints.add_for_value(
        &texts,
        "fleet",
        &why,
        "the node is not ready until it has fetched a valid one",
    );
    (config, hints)
}

/// Reads and checks a configuration from standard input, as if it were a file in the current
/// folder.
///
/// # Errors
/// Like [`load_file`].
pub fn load_stdin() -> Result<(Config, Hints), LoadError> {
    let (text, path) = read_config_text(Path::new("-"))?;
    load_beside(&text, &path, &FileSource::beside(&path))
}

/// The text of a configuration, and the path that messages name. `-` is standard input.
///
/// # Errors
/// If it cannot be read, or is too large.
pub fn read_config_text(path: &Path) -> Result<(String, PathBuf), LoadError> {
    let is_stdin = path == Path::new("-");
    let shown = if is_stdin { Path::new("<stdin>") } else { path };
    let read =
        if is_stdin { read_at_most(io::stdin().lock(), MAX_FILE_BYTES) } else { read_main(path) };
    let text = read.map_err(|error| unreadable(shown, &error))?;
    Ok((text, shown.to_owned()))
}

/// [`reload_file`] for a text instead of the file at this path.
pub(crate) fn reload_text(
    text: &str,
    path: &Path,
    running: &Arc<Config>,
) -> Result<(Config, Hints), LoadError> {
    load_beside(
        text,
        path,
        &FileSource { running: Some(Arc::clone(running)), ..FileSource::beside(path) },
    )
}

/// [`reload_text`] for an earlier configuration, with the code that its scripts had.
pub(crate) fn load_revision(
    revision: &Revision,
    path: &Path,
    running: &Arc<Config>,
) -> Result<(Config, Hints), LoadError> {
    let (running, scripts) = (Some(Arc::clone(running)), revision.scripts.clone());
    load_beside(
        &revision.text.to_toml(),
        path,
        &FileSource { running, scripts, ..FileSource::beside(path) },
    )
}

/// [`reload_text`] for an edit of a route or a target, which reads no script and no certificate of a
/// listener again. Also returns the included files.
pub(crate) fn load_for_edit(
    text: &str,
    path: &Path,
    running: &Arc<Config>,
) -> (Result<Config, LoadError>, Vec<PathBuf>) {
    let files = FileSource::for_edit(path, running);
    (load_beside(text, path, &files).map(|(config, _)| config), files.into_included().files)
}

/// [`load_for_edit`] for a value tree.
pub(crate) fn reload_tree(
    tree: Table,
    path: &Path,
    running: &Arc<Config>,
) -> Result<(Config, Hints), Problems> {
    let files = FileSource::for_edit(path, running);
    load_tree(tree, &path.to_string_lossy(), &files)
}

fn unreadable(path: &Path, error: &ReadError) -> LoadError {
    LoadError::Unreadable { path: path.to_owned(), cause: error.to_string() }
}

fn load_beside(text: &str, path: &Path, files: &FileSource) -> Result<(Config, Hints), LoadError> {
    load_with_hints(text, &path.to_string_lossy(), files).map_err(LoadError::Problems)
}

/// Checks a text as if it were the file at this path, which need not exist.
///
/// # Errors
/// All its problems.
pub fn load_text(text: &str, path: &Path) -> Result<Config, Problems> {
    evenkeel_config::load(text, &path.to_string_lossy(), &FileSource::beside(path))
}

/// Which files a configuration refers to.
#[derive(Debug, Default)]
pub(crate) struct ReferencedFiles {
    /// Included configuration files that can be read.
    pub(crate) files: Vec<PathBuf>,
    /// Folders searched for them, which may not exist.
    pub(crate) folders: Vec<PathBuf>,
    /// Files with secrets; also certificate files, if the configuration has problems, since they
    /// may be the cause. They may not exist.
    pub(crate) others: Vec<PathBuf>,
    /// Certificate files and what belongs to them.
    pub(crate) certificates: Vec<PathBuf>,
    /// The keys and client certificates among `others`.
    pub(crate) keys: Vec<PathBuf>,
    /// The folders of `files`.
    pub(crate) served: Vec<PathBuf>,
}

/// What a configuration file refers to now, even if it has problems. A pipe is not read again.
pub(crate) fn included_by(path: &Path) -> ReferencedFiles {
    let Ok(text) = read_regular(path, MAX_FILE_BYTES) else { return ReferencedFiles::default() };
    let files = FileSource::as_service(path);
    // The result does not matter, only which files the loader reads.
    let loaded = load_beside(&text, path, &files).map(|own| with_stored_copy(own, path, &files));
    let mut included = files.into_included();
    if loaded.is_err() {
        included.others.append(&mut included.certificates);
    }
    included
}

/// The files beside a configuration file, and the environment.
#[derive(Debug)]
pub struct FileSource {
    folder: PathBuf,
    /// Display names by real path, so that a file matched by two patterns or spellings counts once.
    names_by_path: RefCell<HashMap<PathBuf, String>>,
    included: RefCell<ReferencedFiles>,
    /// See [`Source::running`].
    running: Option<Arc<Config>>,
    /// See [`Source::keeps_certificates`].
    keeps_certificates: bool,
    is_lossy: bool,
    /// See [`Source::inherited`].
    inherited: Option<InheritedFiles>,
    start: Option<ProcessStart>,
    extensions: Extensions,
    /// These take precedence over the environment.
    variables: BTreeMap<String, String>,
    /// These take precedence over the files.
    scripts: ScriptFiles,
    edited: Option<EditedFile>,
    /// A read has failed for lack of permission.
    was_denied: Cell<bool>,
    /// A read has failed for lack of file descriptors.
    lacked_descriptors: Cell<bool>,
}

impl FileSource {
    /// The source for a configuration given on the command line, based in the current folder.
    pub fn here() -> Self {
        Self::beside(Path::new(""))
    }

    pub(crate) fn beside(path: &Path) -> Self {
        let mut names_by_path = HashMap::new();
        if let Ok(real) = path.canonicalize() {
            if real.is_file() {
                mark_private(path, PrivatePath::All);
            }
            names_by_path.insert(real, path.to_string_lossy().into_owned());
        }
        let folder = path.parent().map(Path::to_owned).unwrap_or_default();
        Self {
            folder,
            names_by_path: RefCell::new(names_by_path),
            included: RefCell::default(),
            running: None,
            keeps_certificates: false,
            is_lossy: false,
            inherited: None,
            start: None,
            extensions: program_extensions(),
            variables: BTreeMap::new(),
            scripts: ScriptFiles::new(),
            edited: None,
            was_denied: Cell::new(false),
            lacked_descriptors: Cell::new(false),
        }
    }

    /// With the variables of the systemd service, if this is its file.
    pub(crate) fn as_service(path: &Path) -> Self {
        // The service itself keeps those that it was started with.
        let is_inside = std::env::var_os("NOTIFY_SOCKET").is_some();
        let service = if is_inside { None } else { Service::of_file(path) };
        let variables = service.map(|service| service.variables()).unwrap_or_default();
        Self { variables, ..Self::beside(path) }
    }

    fn for_edit(path: &Path, running: &Arc<Config>) -> Self {
        let scripts = script_files(running);
        let running = Some(Arc::clone(running));
        Self { running, scripts, keeps_certificates: true, ..Self::beside(path) }
    }

    /// The same with extensions that a configuration may use.
    #[must_use]
    pub fn with(self, extensions: Extensions) -> Self {
        Self { extensions, ..self }
    }

    /// The files that the loader requested.
    pub(crate) fn into_included(self) -> ReferencedFiles {
        self.included.into_inner()
    }

    /// Reads invalid bytes in included files as U+FFFD, for formats whose comments may have any
    /// encoding.
    #[must_use]
    pub fn lossy(self) -> Self {
        Self { is_lossy: true, ..self }
    }

    /// Whether a read has failed for lack of file descriptors, so that it may soon succeed.
    pub(crate) fn lacked_descriptors(&self) -> bool {
        self.lacked_descriptors.get()
    }

    /// Keeps the causes that callers act on, and returns the message for a diagnostic.
    fn record(&self, error: impl Into<ReadError>) -> String {
        let error = error.into();
        if let ReadError::Io(error) = &error {
            match error.raw_os_error() {
                Some(libc::EACCES | libc::EPERM) => self.was_denied.set(true),
                Some(libc::EMFILE | libc::ENFILE) => self.lacked_descriptors.set(true),
                _ => {}
            }
        }
        error.to_string()
    }

    /// The path of a file with a secret, which is watched and never served.
    fn secret_path(&self, path: &str) -> PathBuf {
        let path = self.folder.join(path);
        // A folder is a mistake, which must not hide a site.
        if !path.is_dir() {
            mark_private(&path, PrivatePath::All);
        }
        self.included.borrow_mut().others.push(path.clone());
        path
    }

    fn read_included(&self, path: PathBuf) -> Result<(String, String), String> {
        let named = |cause| format!("{}: {cause}", path.display());
        let edited = self.edited.as_ref().and_then(|file| file.text_of(&path));
        let text = if let Some(text) = edited {
            text.to_owned()
        } else if self.is_lossy {
            evenkeel_types::decode_text_lossy(&read_bytes(&path, MAX_FILE_BYTES).map_err(named)?)
                .into_owned()
        } else {
            read_regular(&path, MAX_FILE_BYTES).map_err(named)?
        };
        let real = edited::real_path(&path);
        mark_private(&path, PrivatePath::All);
        let mut names_by_path = self.names_by_path.borrow_mut();
        let name = names_by_path
            .entry(real)
            .or_insert_with(|| path.to_string_lossy().into_owned())
            .clone();
        self.included.borrow_mut().files.push(path);
        Ok((name, text))
    }
}

impl Source for FileSource {
    fn include(&self, pattern: &str) -> Result<evenkeel_config::Files<'_>, String> {
        let (folder, last) = pattern.rsplit_once('/').map_or(("", pattern), |(folder, last)| {
            // "/x" is in the root folder, "/".
            (if folder.is_empty() { "/" } else { folder }, last)
        });
        if folder.contains('*') {
            return Err("'*' is only allowed after the last '/'".into());
        }
        let folder = self.folder.join(folder);
        self.included.borrow_mut().folders.push(folder.clone());
        if !last.contains('*') {
            let path = folder.join(last);
            // A missing file is reported by the caller, which knows the place of the pattern.
            let is_there = path.try_exists().map_err(|error| self.record(error))?;
            if !is_there && pattern.contains(['?', '[']) {
                return Err("there is no such file; the only wildcard is '*'".into());
            }
            return Ok(Box::new(is_there.then(|| self.read_included(path)).into_iter()));
        }

        let mut found = matching(&folder, last)?;
        if let Some(edited) = &self.edited {
            edited.update_matches(&folder, last, &mut found);
        }
        Ok(Box::new(found.into_iter().map(|path| self.read_included(path))))
    }

    fn env(&self, name: &str) -> Option<String> {
        if let Some(value) = self.variables.get(name) {
            return Some(value.clone());
        }

        // Names that are empty or contain '=' or NUL cannot be looked up.
        let is_valid_name = !name.is_empty() && !name.contains(['=', '\0']);
        let value = if is_valid_name { std::env::var(name).ok()? } else { return None };
        // A variable that was set from a file has the file's byte order mark.
        decode_text(value.as_bytes()).ok().map(Cow::into_owned)
    }

    fn page_file(&self, path: &str) -> Result<Vec<u8>, String> {
        let path = self.folder.join(path);
        self.included.borrow_mut().others.push(path.clone());
        read_bytes(&path, MAX_PAGE_BYTES).map_err(|error| self.record(error))
    }

    fn served_folder(&self, path: &str) -> Result<ServedFolder, String> {
        let path = self.folder.join(path);
        self.included.borrow_mut().served.push(path.clone());
        match path.metadata() {
            Ok(found) if !found.is_dir() => Err("it is not a folder".into()),
            found => Ok(ServedFolder { problem: found.err().map(|error| cause(&error)), path }),
        }
    }

    fn folder_problem(&self, path: &Path) -> Option<String> {
        match path.metadata() {
            Ok(found) => (!found.is_dir()).then(|| "it is not a folder".to_owned()),
            Err(error) => Some(cause(&error)),
        }
    }

    /// Not watched for a reload, since it is read again without one.
    fn data_file(&self, path: &str) -> (PathBuf, Result<Vec<u8>, String>) {
        let path = self.folder.join(path);
        let content = read_bytes(&path, evenkeel_config::limits::MAX_DATA_BYTES);
        (path, content.map_err(|error| self.record(error)))
    }

    /// Opening the file checks its permissions, and makes a network file system ask its server.
    fn data_file_version(&self, path: &str) -> Option<u64> {
        let file = open_regular(&self.folder.join(path)).ok()?;
        file_version(&file.metadata().ok()?)
    }

    fn real_folders(&self, path: &str) -> Vec<PathBuf> {
        let path = self.folder.join(path);
        [std::path::absolute(&path), path.canonicalize()].into_iter().flatten().collect()
    }

    fn htaccess_files(&self, folder: &Path, budget: &mut usize) -> Vec<(String, String)> {
        find_htaccess_files(folder, budget)
    }

    fn php_script(&self, folder: &Path) -> Option<PathBuf> {
        find_php_script(folder)
    }

    fn now(&self) -> Option<i64> {
        let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).ok()?;
        i64::try_from(now.as_secs()).ok()
    }

    fn authorities(&self, path: Option<&str>) -> Result<String, String> {
        let path = match path {
            Some(path) => self.folder.join(path),
            None if let Some(bundle) = system_ca_bundle() => bundle,
            None => return read_ca_folder(Path::new(CA_FOLDER)),
        };
        self.included.borrow_mut().others.push(path.clone());
        let bytes = read_bytes(&path, MAX_AUTHORITIES_BYTES).map_err(|error| self.record(error));
        let text = bytes.and_then(|bytes| {
            hide_if_secret(&path, &bytes);
            pem_text(&bytes).map(Cow::into_owned).map_err(|error| error.to_string())
        });
        text.map_err(|cause| format!("{}: {cause}", path.display()))
    }

    fn attachments(&self) -> Vec<&dyn std::any::Any> {
        let running = self.running.as_deref().map(|config| config as _);
        let inherited = self.inherited.as_ref().map(|files| files as _);
        let clock = Some(&evenkeel_http::SCRIPT_CLOCK as _);
        let start = self.start.as_ref().map(|start| start as _);
        [running, inherited, start, clock].into_iter().flatten().collect()
    }

    fn keeps_certificates(&self) -> bool {
        self.keeps_certificates
    }

    fn is_starting(&self) -> bool {
        self.start.is_some()
    }

    fn last_authorities(&self, paths: &[&str]) -> Option<Arc<evenkeel_tls::TrustStore>> {
        evenkeel_config::last_authorities(self, paths)
    }

    fn extensions(&self) -> Option<&Extensions> {
        Some(self.running.as_deref().map_or(&self.extensions, |running| &running.extensions))
    }

    fn has_address(&self, address: IpAddr) -> bool {
        evenkeel_net::is_local(address)
    }

    fn secret_file(&self, path: &str) -> Result<String, String> {
        let path = self.secret_path(path);
        let mut text = read_regular(&path, MAX_SECRET_BYTES).map_err(|error| self.record(error))?;
        if text.ends_with('\n') {
            text.pop();
            if text.ends_with('\r') {
                text.pop();
            }
        }
        Ok(text)
    }

    fn key_file(&self, path: &str) -> Result<Vec<u8>, String> {
        let path = self.secret_path(path);
        self.included.borrow_mut().keys.push(path.clone());
        read_bytes(&path, MAX_SECRET_BYTES).map_err(|error| self.record(error))
    }

    fn users_file(&self, path: &str) -> Result<String, String> {
        let path = self.secret_path(path);
        read_regular(&path, MAX_USERS_BYTES).map_err(|error| self.record(error))
    }

    /// A script may have secrets, so it is never served either.
    fn script_file(&self, path: &str) -> Result<Option<String>, String> {
        if let Some(code) = self.scripts.get(path) {
            self.secret_path(path);
            return Ok(Some(code.clone()));
        }

        let is_there = self.folder.join(path).try_exists().map_err(|error| self.record(error))?;
        is_there.then(|| self.users_file(path)).transpose()
    }

    fn certificate_file(&self, path: &str) -> Result<Option<Vec<u8>>, String> {
        let path = self.folder.join(path);
        // Record the path first, so that an inaccessible file is watched too.
        self.included.borrow_mut().certificates.push(path.clone());
        let content = match read_bytes(&path, MAX_CERTIFICATE_BYTES) {
            Err(ReadError::Io(error)) if error.kind() == io::ErrorKind::NotFound => {
                return Ok(None);
            }
            result => result.map_err(|error| self.record(error))?,
        };
        hide_if_secret(&path, &content);
        Ok(Some(content))
    }

    fn certificate_folder(&self, path: &str) -> Result<Vec<String>, String> {
        let folder = self.folder.join(path);
        let mut names = Vec::new();
        self.list(&folder, "", &mut names)?;
        mark_private(&folder, PrivatePath::Keys);
        names.sort();
        Ok(names)
    }
}

impl FileSource {
    /// Lists the files of a folder and of its direct subfolders. Hidden files are left out: editors
    /// and programs that write before renaming use them.
    fn list(&self, folder: &Path, within: &str, names: &mut Vec<String>) -> Result<(), String> {
        self.included.borrow_mut().certificates.push(folder.to_owned());
        for entry in root_helper::entries(folder).map_err(|error| self.record(error))? {
            let Some(name) = entry.name.to_str().filter(|name| !name.starts_with('.')) else {
                continue;
            };
            if !entry.is_folder {
                names.push(format!("{within}{name}"));
            } else if within.is_empty() {
                self.list(&folder.join(name), &format!("{name}/"), names)?;
            }
            if names.len() > MAX_CERTIFICATE_FILES {
                return Err(format!("there are more than {MAX_CERTIFICATE_FILES} files in it"));
            }
        }
        Ok(())
    }
}

/// Where systems keep the certificates of trusted authorities.
const CA_BUNDLE_PATHS: [&str; 5] = [
    // Debian, Ubuntu, Arch, Alpine, NixOS.
    "/etc/ssl/certs/ca-certificates.crt",
    // Fedora, RHEL.
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem",
    // openSUSE.
    "/etc/ssl/ca-bundle.pem",
    "/etc/ssl/cert.pem",
];

/// FreeBSD before 15 has no bundle, only one file for each authority in this folder.
const CA_FOLDER: &str = "/etc/ssl/certs";

/// This system's list. `SSL_CERT_FILE` overrides it, as for OpenSSL.
fn system_ca_bundle() -> Option<PathBuf> {
    let named =
        std::env::var_os("SSL_CERT_FILE").filter(|path| !path.is_empty()).map(PathBuf::from);
    named.or_else(|| CA_BUNDLE_PATHS.iter().map(PathBuf::from).find(|path| path.exists()))
}

/// Joins the certificates that are named by their hash, such as `4042bcee.0`. OpenSSL trusts no
/// other file in such a folder either.
fn read_ca_folder(folder: &Path) -> Result<String, String> {
    let is_hashed = |path: &&PathBuf| {
        let hash = path.file_stem().unwrap_or_default().as_encoded_bytes();
        let number = path.extension().unwrap_or_default().to_string_lossy();
        hash.len() == 8 && hash.iter().all(u8::is_ascii_hexdigit) && number.parse::<u8>().is_ok()
    };

    let mut bundle = String::new();
    // A link remains after its certificate was removed.
    for path in matching(folder, "*")?.iter().filter(is_hashed).filter(|path| path.exists()) {
        let bytes = read_bytes(path, MAX_AUTHORITIES_BYTES.saturating_sub(bundle.len()));
        let bytes = bytes.map_err(|cause| format!("{}: {cause}", path.display()))?;
        bundle.extend([&*evenkeel_types::decode_text_lossy(&bytes), "\n"]);
    }

    if bundle.is_empty() {
        return Err("no CA bundle was found in the usual locations".to_owned());
    }
    Ok(bundle)
}

/// The files in a folder whose names match, sorted by name. Hidden files, such as editors' lock and
/// swap files, match only a pattern that begins with a dot. A missing folder has no files.
fn matching(folder: &Path, pattern: &str) -> Result<Vec<PathBuf>, String> {
    let here = if folder.as_os_str().is_empty() { Path::new(".") } else { folder };
    let named = |error: io::Error| format!("{}: {}", here.display(), cause(&error));
    let entries = match std::fs::read_dir(here) {
        Ok(entries) => entries,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        Err(error) => return Err(named(error)),
    };
    let mut names = Vec::new();
    for entry in entries {
        let name = entry.map_err(named)?.file_name();
        let text = name.to_string_lossy();
        let is_hidden = text.starts_with('.') && !pattern.starts_with('.');
        if is_hidden || !matches(pattern, &text) {
            continue;
        }
        let path = folder.join(&name);
        // A folder that happens to match is ignored; a dangling link is kept, so that it is
        // reported.
        if !path.is_dir() {
            names.push(path);
        }
    }
    names.sort();
    Ok(names)
}

/// Whether `name` matches a pattern in which `*` stands for any text, even none. It backtracks only
/// to the last `*`, so its time is at most the product of both lengths, not exponential.
fn matches(pattern: &str, name: &str) -> bool {
    let pattern = pattern.as_bytes();
    let name = name.as_bytes();
    let mut p = 0;
    let mut n = 0;
    let mut last_star: Option<(usize, usize)> = None;
    while n < name.len() {
        if pattern.get(p) == Some(&b'*') {
            last_star = Some((p, n));
            p += 1;
        } else if pattern.get(p) == name.get(n) {
            p += 1;
            n += 1;
        } else if let Some((star, taken)) = last_star {
            // Let the last star match one byte more.
            last_star = Some((star, taken + 1));
            p = star + 1;
            n = taken + 1;
        } else {
            return false;
        }
    }
    pattern[p..].iter().all(|b| *b == b'*')
}

#[cfg(test)]
mod tests;
