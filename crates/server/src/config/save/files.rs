//! Reads and writes whole configuration files for the admin API.

use std::collections::HashSet;
use std::fs;
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{self, Path, PathBuf};
use std::sync::Arc;

use evenkeel_admin::{FileEdit, StoredFile, StoredFiles};
use evenkeel_config::{Config, parse_tree};
use evenkeel_disk::{FileAccess, PrivatePath, ReplaceOptions, mark_private, replace_file};

use super::{File, SaveError, write_error};
use crate::config::loader::edited::real_path;
use crate::config::loader::load_for_edit;

const OTHERS_READ: u32 = 0o004;
const OTHERS_SEARCH: u32 = 0o001;

/// The file at `main`, and those that it includes now.
pub(crate) fn read_all(main: &Path, running: &Arc<Config>) -> Result<StoredFiles, SaveError> {
    let first = File::read(main.to_owned())?;
    let (loaded, included) = load_for_edit(&first.text, main, running);

    let tree = parse_tree(&first.text, "").unwrap_or_default();
    let patterns = tree.get("include").into_iter().flat_map(|value| value.data.strings());
    let named = patterns.map(|pattern| real_path(&path_of(main, pattern)));
    let required: HashSet<_> = named.chain([real_path(main)]).collect();

    // Several patterns may match one file.
    let mut seen = HashSet::from([real_path(main)]);
    let others = included.into_iter().filter(|path| seen.insert(real_path(path))).map(File::read);

    let mut files = Vec::new();
    for file in std::iter::once(Ok(first)).chain(others) {
        let File { path, text } = file?;
        let real = real_path(&path);
        let is_optional = !required.contains(&real);
        files.push(StoredFile {
            name: name_of(main, &path),
            text,
            is_public: is_public(&real),
            is_optional,
        });
    }
    Ok(StoredFiles { files, is_valid: loaded.is_ok() })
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
fn is_public(real: &Path) -> bool {
    let allows = |path: &Path, bit: u32| {
        path.metadata().is_ok_and(|found| found.permissions().mode() & bit != 0)
    };
    allows(real, OTHERS_READ)
        && real.ancestors().skip(1).all(|folder| allows(folder, OTHERS_SEARCH))
}
