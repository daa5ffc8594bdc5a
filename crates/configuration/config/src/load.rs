//! Loads a configuration from text or from a value tree.

mod environment;
pub(crate) mod lookalike;
mod secrets;
mod shared;
pub(crate) mod snippets;
mod syntax;

use std::collections::HashSet;
use std::sync::Arc;

use crate::sections::top_level;
use crate::sections::top_level::{TOP, TopKeys};
use crate::{Config, Fleet, FleetTexts, LoadedFiles, OwnFiles, SHARED_ORIGIN};
pub use environment::expands_all;
use evenkeel_schema::diagnostics::problem::{Hints, Position, Problems, locate, locate_in_tree};
use evenkeel_schema::limits::{
    MAX_INCLUDED_BYTES, MAX_INCLUDED_FILES, MAX_INCLUDED_VALUES, MAX_VALUES,
};
use evenkeel_schema::read::{Item, ReadContext, Reader};
use evenkeel_schema::source::{EmptySource, Source};
use evenkeel_schema::tree::Table;
use evenkeel_schema::tree::size::count_toml_values;

/// Parses and checks a configuration.
///
/// `origin` is the file's name in messages; `source` provides whatever the text refers to.
///
/// # Errors
/// Every problem that can be found at once. Syntax errors come alone, since text that is not TOML
/// has no reliable meaning. Otherwise: unknown keys, wrong types and values, unknown names,
/// duplicates and conflicts.
pub fn load(text: &str, origin: &str, source: &dyn Source) -> Result<Config, Problems> {
    load_with_hints(text, origin, source).map(|(config, _)| config)
}

/// [`load`], which also returns hints about oddities in a valid configuration.
///
/// # Errors
/// Like [`load`].
pub fn load_with_hints(
    text: &str,
    origin: &str,
    source: &dyn Source,
) -> Result<(Config, Hints), Problems> {
    let mut included = Vec::new();
    let (mut config, hints) = load_texts(text, origin, &mut included, None, source)?;

    if config.fleet.is_some() {
        included.insert(0, (origin.to_owned(), text.to_owned()));
        let pools = config.pools.iter().map(|pool| pool.name.clone()).collect();
        config.texts.own = Some(Arc::new(OwnFiles { files: included, pools }));
    }
    Ok((config, hints))
}

/// Loads the files from which `node` was loaded again, as they were then, together with the shared
/// configuration of its fleet, or without one. `None` if `node` is not that of a fleet's file.
pub fn load_shared(
    node: &Config,
    shared: Option<&Arc<str>>,
    source: &dyn Source,
) -> Option<Result<(Config, Hints), Problems>> {
    let own = node.texts.own.as_ref()?;
    let ((origin, text), included) = own.files.split_first()?;

    let mut included = included.to_vec();
    included.extend(shared.map(|text| (SHARED_ORIGIN.to_owned(), text.to_string())));
    let known = KnownFiles { fleet: node.fleet.as_deref()?, has_shared: shared.is_some() };

    let loaded = load_texts(text, origin, &mut included, Some(known), source);
    let texts = FleetTexts { own: Some(Arc::clone(own)), shared: shared.cloned() };
    let loaded_files = Arc::clone(&node.loaded_files);
    Some(loaded.map(|(config, hints)| (Config { texts, loaded_files, ..config }, hints)))
}

/// The included files are known, and are not read.
#[derive(Clone, Copy)]
struct KnownFiles<'f> {
    fleet: &'f Fleet,
    /// The last of them is the shared configuration.
    has_shared: bool,
}

fn load_texts(
    text: &str,
    origin: &str,
    included: &mut Vec<(String, String)>,
    known: Option<KnownFiles<'_>>,
    source: &dyn Source,
) -> Result<(Config, Hints), Problems> {
    let cx = ReadContext::new(source, crate::all_sections);
    let mut suspects = Vec::new();
    let config = load_into(&cx, text, origin, included, known, &mut suspects);
    let (problems, hints) = cx.into_diagnostics();
    let files: Vec<(&str, &str)> = std::iter::once((origin, text))
        .chain(included.iter().map(|(name, text)| (name.as_str(), text.as_str())))
        .collect();
    match config {
        Some(config) if problems.is_empty() => {
            let (list, omitted) = hints.into_parts();
            Ok((config, Hints { list: locate(list, &files), omitted }))
        }
        _ => {
            let (mut list, omitted) = problems.into_parts();
            secrets::conceal(&mut list, &suspects, &files);
            Err(Problems { list: locate(list, &files), omitted })
        }
    }
}

/// Checks a configuration that is given as a value tree. Its problems and hints have key paths
/// instead of lines.
///
/// # Errors
/// Like [`load`]. A tree cannot include files.
pub fn load_tree(
    mut tree: Table,
    origin: &str,
    source: &dyn Source,
) -> Result<(Config, Hints), Problems> {
    tree.number();
    let cx = ReadContext::new(source, crate::all_sections);
    if let Some(include) = tree.member(TOP.include.name()) {
        let position = Position { file: 0, span: include.span.clone() };
        cx.problem(&position, "only a configuration that is in a file can use `include`", None);
    }
    let mut files = [(0, tree)];
    snippets::expand(&cx, &mut files);
    let config = top_level::read(&cx, &files).filter(|_| !cx.has_problems());
    let (problems, hints) = cx.into_diagnostics();
    let (list, omitted) = if config.is_some() { hints } else { problems }.into_parts();
    let list = locate_in_tree(list, origin, &files[0].1);
    match config {
        Some(config) => Ok((config, Hints { list, omitted })),
        None => Err(Problems { list, omitted }),
    }
}

/// Parses TOML without checking its keys, so that values can be added before [`load_tree`].
///
/// # Errors
/// Its syntax errors.
pub fn parse_tree(text: &str, origin: &str) -> Result<Table, Problems> {
    let cx = ReadContext::new(&EmptySource, crate::all_sections);
    syntax::parse(&cx, 0, text).ok_or_else(|| {
        let (list, omitted) = cx.into_diagnostics().0.into_parts();
        Problems { list: locate(list, &[(origin, text)]), omitted }
    })
}

/// `suspects` gets the places of values that may be secrets.
fn load_into(
    cx: &ReadContext<'_>,
    text: &str,
    origin: &str,
    included: &mut Vec<(String, String)>,
    known: Option<KnownFiles<'_>>,
    suspects: &mut Vec<Position>,
) -> Option<Config> {
    let mut files = vec![(0, syntax::parse(cx, 0, text)?)];
    let is_include = |key: &str| key == TOP.include.name();
    if known.is_none()
        && environment::expand_files(cx, &mut files, is_include, |cx, files| {
            include(cx, &files[0].1, origin);
        })
    {
        *included = include(cx, &files[0].1, origin);
    }
    cx.is_incomplete.set(cx.has_problems());
    for (index, (_, text)) in included.iter().enumerate() {
        files.push((index + 1, syntax::parse(cx, index + 1, text).unwrap_or_default()));
    }
    suspects.extend(files.iter().flat_map(|(file, top)| secrets::find(*file, top)));

    // The snippets of a node's own files may have secrets, which the shared configuration must not get.
    let own_files = files.len() - usize::from(known.is_some_and(|known| known.has_shared));
    let (own, shared) = files.split_at_mut(own_files);
    snippets::expand(cx, own);
    snippets::expand(cx, shared);

    // Before anything opens a file. A variable may change a path, so this is repeated below.
    let check_shared = |files: &[(usize, Table)]| {
        if let (Some(KnownFiles { fleet, has_shared: true }), Some((file, top))) =
            (known, files.last())
        {
            shared::check(cx, fleet, *file, top);
        }
    };
    if !cx.has_problems() {
        check_shared(&files);
    }
    if cx.has_problems() && !cx.is_incomplete.get() {
        return None;
    }

    let is_expanded = environment::expand_files(
        cx,
        &mut files,
        |key| !is_include(key),
        |cx, files| {
            top_level::read(cx, files);
        },
    );
    if !is_expanded {
        return None;
    }

    let problems = cx.count();
    check_shared(&files);
    if cx.count() != problems {
        return None;
    }

    let entries = files[0].1.get(TOP.include.name()).into_iter();
    let patterns = entries.flat_map(|value| value.data.strings()).map(str::to_owned).collect();
    let loaded_files = Arc::new(LoadedFiles::new(text, patterns, included));
    top_level::read(cx, &files).map(|config| Config { loaded_files, ..config })
}

/// The name and text of each included file, without duplicates.
fn include<'a>(cx: &'a ReadContext<'a>, main: &'a Table, origin: &str) -> Vec<(String, String)> {
    let reader: Reader<'_, TopKeys> =
        Reader::unchecked(cx, main, Position::default(), String::new());
    let mut included =
        IncludedFiles { seen: HashSet::from([origin.to_owned()]), ..IncludedFiles::default() };
    for item in reader.entries(TOP.include) {
        let Some(pattern) = item.text() else { continue };
        if !included.add(&item, pattern) {
            break;
        }
    }
    included.files
}

#[derive(Default)]
struct IncludedFiles {
    files: Vec<(String, String)>,
    bytes: usize,
    values: usize,
    seen: HashSet<String>,
}

impl IncludedFiles {
    /// Adds the files that match a pattern; `false` if there are too many.
    fn add(&mut self, item: &Item<'_>, pattern: &str) -> bool {
        let cannot =
            |error: String| item.problem(format!("{pattern:?} cannot be included: {error}"), None);
        let found = match item.cx.source().include(pattern) {
            Ok(found) => found,
            Err(error) => {
                cannot(error);
                return true;
            }
        };
        let mut is_empty = true;
        for file in found {
            is_empty = false;
            match file {
                Ok((name, text)) => self.add_file(name, text),
                Err(error) => cannot(error),
            }
            if let Some(max) = self.exceeded() {
                item.problem(
                    "the included files exceed a limit",
                    Some(format!("the limit is {max}")),
                );
                return false;
            }
        }
        if is_empty {
            report_no_match(item, pattern);
        }
        true
    }

    fn add_file(&mut self, name: String, text: String) {
        if self.seen.insert(name.clone()) {
            self.bytes = self.bytes.saturating_add(text.len());
            // A file with too many values of its own is reported when it is parsed.
            self.values += count_toml_values(&text, MAX_VALUES).unwrap_or(0);
            self.files.push((name, text));
        }
    }

    /// The limit that was exceeded, if any.
    fn exceeded(&self) -> Option<String> {
        if self.files.len() > MAX_INCLUDED_FILES {
            return Some(format!("{MAX_INCLUDED_FILES} files"));
        }
        if self.values > MAX_INCLUDED_VALUES {
            return Some(format!("{MAX_INCLUDED_VALUES} keys and values"));
        }
        (self.bytes > MAX_INCLUDED_BYTES).then(|| format!("{} MiB", MAX_INCLUDED_BYTES >> 20))
    }
}

/// Nothing matches: for a file name, that is a problem. A pattern may be waiting for its first
/// file, but it is more likely wrong, so it gets a hint.
fn report_no_match(item: &Item<'_>, pattern: &str) {
    if pattern.contains(['*', '?', '[']) {
        let advice = "patterns are relative to the folder of the file that contains them";
        item.cx.hint(&item.position, format!("no file matches {pattern:?}"), advice);
    } else {
        item.problem(format!("there is no file {pattern:?}"), None);
    }
}

#[cfg(test)]
pub(crate) mod reuse_tests;
#[cfg(test)]
pub(crate) mod tests;
