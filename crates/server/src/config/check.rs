//! Finds problems that would otherwise only show at start-up.

use std::path::Path;

use evenkeel_config::limits::MAX_FILE_BYTES;
use evenkeel_config::{Config, DiscoverySource, Hints, Problems, load_with_hints};
use evenkeel_discovery::read_target_file;

use crate::config::loader::{
    FileSource, LoadError, read_config_text, read_regular, with_stored_copy,
};
use crate::config::relative_paths::{self, PathHint};
use crate::process::{pid_file, platform};

/// Loads a configuration like [`load_file`](crate::load_file), or from standard input for `-`. Logs
/// and a pid file that could not be written on this machine are problems, too. Hints at paths
/// that start at the working directory, if that is not the file's folder. Creates nothing.
///
/// # Errors
/// Why it cannot be read, or all its problems.
pub fn check(path: &Path) -> Result<(Config, Hints), LoadError> {
    let (text, path) = read_config_text(path)?;
    let name = path.to_string_lossy();
    let files = FileSource::as_service(&path);
    let own = load_with_hints(&text, &name, &files).map_err(LoadError::Problems)?;
    let (config, mut hints) = with_stored_copy(own, &path, &files);
    let unsupported = platform::unsupported(&config);
    let mut found = unwritable(&config);
    found.extend(unsupported.iter().map(|(key, error)| (key.as_str(), error.clone())));
    let mut path_hints = relative_paths::hints(&config, &path);
    let broken = broken_target_files(&config, &path, &mut path_hints);
    found.extend(broken.iter().map(|(key, error)| (key.as_str(), error.clone())));
    if found.is_empty() && path_hints.is_empty() {
        return Ok((config, hints));
    }
    let included = files.into_included().files.into_iter().filter_map(|file| {
        Some((file.to_string_lossy().into_owned(), read_regular(&file, MAX_FILE_BYTES).ok()?))
    });
    let included: Vec<_> = included.collect();
    let others = included.iter().map(|(name, text)| (name.as_str(), text.as_str()));
    let all: Vec<_> = std::iter::once((&*name, text.as_str())).chain(others).collect();
    if found.is_empty() {
        for hint in &path_hints {
            hints.add_for_value(&all, &hint.key, &hint.message, &hint.advice);
        }
        return Ok((config, hints));
    }
    for (key, error) in &mut found {
        if let Some(hint) = path_hints.iter().find(|hint| hint.key == *key) {
            *error = format!("{error}; {}", hint.message);
        }
    }
    Err(LoadError::Problems(Problems::of_values(&all, &found)))
}

/// The key and the error of each file with targets that discovery would reject. Skipped entries get
/// hints. A missing or empty file is no problem, since another program may have yet to write it.
fn broken_target_files(
    config: &Config,
    main: &Path,
    hints: &mut Vec<PathHint>,
) -> Vec<(String, String)> {
    let mut broken = Vec::new();
    for pool in &config.pools {
        let Some(DiscoverySource::File(name)) =
            pool.discover.as_ref().map(|discover| &discover.discovery_source)
        else {
            continue;
        };
        let file = main.with_file_name(name);
        if !file.exists() {
            continue;
        }

        let key = format!("pool.{}.discover.file", pool.name);
        match read_target_file(&file) {
            Err(_) if is_placeholder(&file) => hints.push(PathHint {
                key,
                message: format!("{} is empty", file.display()),
                advice: "the pool gets no targets from it until it has a list".to_owned(),
            }),
            Err(error) => broken.push((key, error.to_string())),
            Ok(list) => hints.extend(list.skipped.iter().map(|entry| PathHint {
                key: key.clone(),
                message: format!("{}: {entry}", file.display()),
                advice: "this entry is skipped".to_owned(),
            })),
        }
    }
    broken
}

/// Whether a file has only blank lines and comments.
fn is_placeholder(file: &Path) -> bool {
    read_regular(file, MAX_FILE_BYTES).is_ok_and(|text| {
        text.lines().map(str::trim).all(|line| line.is_empty() || line.starts_with('#'))
    })
}

/// The logs and pid file that could not be written on this machine, each as its configuration key
/// and the error.
pub(crate) fn unwritable(config: &Config) -> Vec<(&'static str, String)> {
    let pid_file = config.pid_file.as_deref().and_then(|path| pid_file::check(path).err());
    evenkeel_telemetry::log::check(config)
        .map(|(key, error)| (key, error.to_string()))
        .chain(pid_file.map(|error| ("pid_file", error.to_string())))
        .collect()
}
