//! The structural rules, checked for the whole workspace: all violations are listed, not only the
//! first.

mod cycles;
mod dependencies;
mod errors;
mod levels;
mod pure;
mod rules;
mod source;
mod unused;

use std::fmt::Display;
use std::path::Path;

use source::File;

/// The result of a task; the error is a message for the caller.
pub(crate) type TaskResult<T = ()> = Result<T, String>;

/// One broken rule at one place: `path` or `path:line`, relative to the workspace.
/// `CONTRIBUTING.md` explains each rule.
fn violation(rule: &str, place: impl Display, message: impl Display) -> String {
    format!("{place}: {message} [{rule}]")
}

/// `cargo xtask tidy`.
///
/// # Errors
/// If a rule is broken, or the workspace cannot be read.
pub(crate) fn run(root: &Path) -> TaskResult {
    let files = source::read(root)?;
    let needs = dependencies::needs(root)?;
    let mut found = levels::check(&needs, &files);
    found.extend(pure::check(&needs, &files));
    found.extend(unused::check(&needs, &files));
    found.extend(cycles::check(&files));
    found.extend(errors::check(&files));
    found.extend(rules::check(&files));
    found.sort();
    found.dedup();
    found.iter().for_each(|violation| println!("{violation}"));
    if found.is_empty() { Ok(()) } else { Err(format!("rules broken: {}", found.len())) }
}

/// The text of a file in the workspace; empty if it does not exist.
fn text<'f>(files: &'f [File], path: &str) -> &'f str {
    files.iter().find(|file| file.path == path).map_or("", |file| &file.text)
}
