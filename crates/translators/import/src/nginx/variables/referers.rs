//! `valid_referers`.

use regex_syntax::escape;

use crate::pattern::Pattern;
use crate::request_set::{Field, RequestSet};
use crate::routes::RequestCase;
use crate::statement::Line;

const SCHEME: &str = "^https?://";
/// What ends the host.
const END: &str = "(?:[/:].*)?$";

/// Whether these lines allow the request's `Referer`; `None` if routes cannot test that.
pub(super) fn is_valid(lines: &[&Line], server: &Line, case: &mut RequestCase) -> Option<bool> {
    let Some(line) = lines.last() else { return Some(true) };
    lines.iter().for_each(|line| case.cite(line));

    let mut words: Vec<_> = lines.iter().flat_map(|line| line.rest(1)).collect();
    let [allows_none, allows_blocked, allows_server] = ["none", "blocked", "server_names"]
        .map(|keyword| words.extract_if(.., |word| *word == keyword).count() > 0);

    let mut listed: Vec<_> = words.into_iter().map(regex).collect::<Option<_>>()?;
    for name in server.all("server_name").iter().flat_map(|line| line.rest(1)) {
        if allows_server {
            // There, an expression is about the host alone.
            listed.push(regex(name).filter(|_| !name.starts_with('~'))?);
        }
    }

    let mut matches = |regexes: &[String]| {
        let set = |regex: &String| {
            let field = Field::Header("referer".to_owned());
            Some(RequestSet::text(field, Pattern::search(regex, true)?))
        };
        let sets: Vec<_> = regexes.iter().map(set).collect::<Option<_>>()?;
        Some(case.holds(&sets, line))
    };

    // A value that is no URL counts as `blocked`.
    if matches(&listed)? {
        Some(true)
    } else if allows_blocked && matches(&[format!("{SCHEME}.{{4,}}")])? {
        Some(false)
    } else if allows_blocked != allows_none && matches(&[".".to_owned()])? {
        Some(allows_blocked)
    } else {
        Some(allows_none)
    }
}

/// An expression for the whole header.
fn regex(word: &str) -> Option<String> {
    // nginx matches it against the text after the scheme.
    if let Some(regex) = word.strip_prefix('~') {
        return match regex.strip_prefix('^') {
            Some(rest) if !rest.contains(['|', '^']) => Some(format!("{SCHEME}{rest}")),
            None if !regex.contains('^') => Some(format!("{SCHEME}.*(?:{regex})")),
            _ => None,
        };
    }

    let (host, path) = word.split_at(word.find('/').unwrap_or(word.len()));
    let host = if let Some(parent) = host.strip_prefix("*.") {
        format!(r"[^/:]*\.{}", escape(parent))
    } else if let Some(parent) = host.strip_prefix('.') {
        format!(r"(?:[^/:]*\.)?{}", escape(parent))
    } else if let Some(start) = host.strip_suffix(".*") {
        format!(r"{}\.[^/:]+", escape(start))
    } else {
        escape(host)
    };

    let rest =
        if path.is_empty() { END.to_owned() } else { format!("(?::[^/]*)?{}", escape(path)) };
    Some(format!("{SCHEME}{host}{rest}"))
}
