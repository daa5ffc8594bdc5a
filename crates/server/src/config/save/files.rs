//! Reads and writes whole configuration files for the admin API.

use std::collections::{HashMap, HashSet};
use std::fs;
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{self, Path, PathBuf};
use std::sync::Arc;

use evenkeel_admin::{FileEdit, StoredFile, StoredFiles};
use evenkeel_config::{Config, LoadedFiles, parse_tree};
use evenkeel_disk::{FileAccess, PrivatePath, ReplaceOptions, mark_private, replace_file};

use super::{File, SaveError, write_error};
use crate::config::loader::edited::real_path;
use crate::config::loader::{FileSource, load_for_edit};

const OTHERS_READ: u32 = 0o004;
const OTHERS_SEARCH: u32 = 0o001;

/// The file at `main`, and those that it includes now. If they are those that were `loaded`, they
/// are not checked again.
pub(crate) fn read_all(
    main: &Path,
    running: &Arc<Config>,
    loaded: &LoadedFiles,
) -> Result<StoredFiles, SaveError> {
    let first = File::read(main.to_owned())?;
    let origin = main.to_string_lossy();
    if let Some(included) = loaded.read_unchanged(&first.text, &origin, &FileSource::beside(main)) {
        let others = included.into_iter().map(|(name, text)| File { path: name.into(), text });
        let files = describe(first, others.collect(), loaded.patterns());
        return Ok(StoredFiles { files, is_valid: true });
    }

    let (checked, included) = load_for_edit(&first.text, main, running);
    let tree = parse_tree(&first.text, "").unwrap_or_default();
    let patterns = tree.get("include").into_iter().flat_map(|value| value.data.strings());
    let patterns: Vec<_> = patterns.map(str::to_owned).collect();

    // Several patterns may match one file.
    let mut seen = HashSet::from([real_path(main)]);
    let others = included.into_iter().filter(|path| seen.insert(real_path(path))).map(File::read);

    let files = describe(first, others.collect::<Result<_, _>>()?, &patterns);
    Ok(StoredFiles { files, is_valid: checked.is_ok() })
}

fn describe(first: File, others: Vec<File>, patterns: &[String]) -> Vec<StoredFile> {
    let main = &first.path.clone();
    let named = patterns.iter().map(|pattern| real_path(&path_of(main, pattern)));
    let required: HashSet<_> = named.chain([real_path(main)]).collect();

    // Thousands of files may be in one folder.
    let mut open_folders = HashMap::new();
    let mut files = Vec::new();
    for File { path, text } in std::iter::once(first).chain(others) {
        let real = real_path(&path);
        let is_optional = !required.contains(&real);
        files.push(StoredFile {
            name: name_of(main, &path),
            text,
            is_public: is_public(&real, &mut open_folders),
            is_optional,
        });
    }
    files
}

/// The path of the file with this [name](StoredFile::name).
pub(crate) fn path_of(main: &Path, name: &str) -> PathBuf {
    main.parent().unwrap_or(Path::new("")).join(name)
}

/// Whether the file still is as it was when the edit was made.
pub(crate) fn is_unchanged(main: &Path, edit: &FileEdit) -> bool {
    let path = path_of(main, &edit.name);
    match &edit.before {
        Some(text) => File::read(path).is_ok_and(|file| file.text == *text),
        None => path.symlink_metadata().is_err(),
    }
}

/// Replaces, creates or removes the file. A new one gets the permissions of the main file and, if
/// possible, its owner.
pub(crate) fn write(main: &Path, edit: &FileEdit) -> Result<(), SaveError> {
    let path = path_of(main, &edit.name);
    let written = match (&edit.before, &edit.after) {
        (Some(before), Some(after)) => File { path, text: before.clone() }.replace(after),
        (None, Some(after)) => create(main, &path, after).map_err(|error| write_error(path, error)),
        (_, None) => fs::remove_file(&path).map_err(|error| write_error(path, error)),
    };

    // The plan has marked only the earlier version of the file.
    mark_private(&path_of(main, &edit.name), PrivatePath::All);
    written
}

fn create(main: &Path, path: &Path, text: &str) -> io::Result<()> {
    if let Some(folder) = path.parent() {
        fs::create_dir_all(folder)?;
    }

    let write =
        |access| replace_file(path, text, &ReplaceOptions { access, ..ReplaceOptions::default() });
    write(FileAccess::Like(main.to_owned()))
        .or_else(|_| write(FileAccess::PermissionsOf(main.to_owned())))
}

fn name_of(main: &Path, file: &Path) -> String {
    let absolute = |path: &Path| path::absolute(path).unwrap_or_else(|_| path.to_owned());
    let main = absolute(main);
    let file = absolute(file);

    let relative = main.parent().and_then(|folder| file.strip_prefix(folder).ok());
    relative.unwrap_or(&file).to_string_lossy().into_owned()
}

/// Whether the permissions of the file and its folders let other users read it.
fn is_public(real: &Path, open_folders: &mut HashMap<PathBuf, bool>) -> bool {
    let allows = |path: &Path, bit: u32| {
        path.metadata().is_ok_and(|found| found.permissions().mode() & bit != 0)
    };
    let folder = real.parent().unwrap_or(real);
    let is_open = || folder.ancestors().all(|folder| allows(folder, OTHERS_SEARCH));
    allows(real, OTHERS_READ) && *open_folders.entry(folder.to_owned()).or_insert_with(is_open)
}
