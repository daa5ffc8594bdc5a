//! `valid_referers`.

use regex_syntax::escape;

use crate::nginx::scope::Scope;
use crate::pattern::Pattern;
use crate::request_set::{Field, RequestSet};
use crate::routes::RequestCase;
use crate::statement::{Line, flattened};

const SCHEME: &str = "^https?://";

/// The lines that `$invalid_referer` depends on.
#[derive(Default)]
pub(super) struct Referers<'l> {
    lines: Vec<&'l Line>,
    /// The last block whose rules have run.
    block: Option<&'l Line>,
    /// nginx computes the variable once, and may have done so with other lines.
    is_unknown: bool,
}

impl<'l> Referers<'l> {
    pub(super) fn enter(&mut self, scope: &Scope<'l>) {
        let lines = scope.all("valid_referers");
        let words = |lines: &[&'l Line]| Vec::from_iter(lines.iter().map(|line| line.words()));

        if let Some(earlier) = self.block.replace(scope.innermost())
            && words(&lines) != words(&self.lines)
        {
            let rules: Vec<_> = earlier.all("set, if, rewrite").into_iter().cloned().collect();
            let mut readers =
                flattened(&rules).into_iter().chain(scope.site.maps.values().copied());
            self.is_unknown |= !rules.is_empty()
                && readers.any(|line| line.words().concat().contains("invalid_referer"));
        }
        self.lines = lines;
    }

    /// Whether they allow the request's `Referer`; `None` if routes cannot test that.
    pub(super) fn allow(&self, server: &Line, case: &mut RequestCase) -> Option<bool> {
        if self.is_unknown {
            return None;
        }
        let Some(line) = self.lines.last() else { return Some(true) };
        self.lines.iter().for_each(|line| case.cite(line));

        let mut words: Vec<_> = self.lines.iter().flat_map(|line| line.rest(1)).collect();
        let [allows_none, allows_blocked, allows_server] = ["none", "blocked", "server_names"]
            .map(|keyword| words.extract_if(.., |word| *word == keyword).count() > 0);

        for name in server.all("server_name").iter().flat_map(|line| line.rest(1)) {
            // There, an expression is about the host alone.
            if allows_server && name.starts_with('~') {
                return None;
            }
            words.extend(allows_server.then_some(name));
        }

        // nginx compares the host without its port, so an entry with one never matches.
        words.retain(|word| word.starts_with('~') || !word.contains(':'));
        let listed: Vec<_> = words.into_iter().map(pattern).collect::<Option<_>>()?;

        let mut matches = |patterns: Vec<Pattern>| {
            let set = |pattern| RequestSet::text(Field::Header("referer".to_owned()), pattern);
            case.holds(&Vec::from_iter(patterns.into_iter().map(set)), line)
        };
        let url = Pattern::search(&format!("{SCHEME}.{{4,}}"), true)?;

        // A value that is no URL counts as `blocked`.
        Some(if matches(listed) {
            true
        } else if allows_blocked && matches(vec![url]) {
            false
        } else if allows_blocked != allows_none && matches(vec![Pattern::around("", "", false)]) {
            allows_blocked
        } else {
            allows_none
        })
    }
}

/// For the whole header. `None` for an entry with a path, which also hides less specific entries.
fn pattern(word: &str) -> Option<Pattern> {
    // nginx matches it against the text after the scheme.
    if let Some(regex) = word.strip_prefix('~') {
        let regex = match regex.strip_prefix('^') {
            Some(rest) if !rest.contains(['|', '^']) => rest.to_owned(),
            None if !regex.contains('^') => format!(".*(?:{regex})"),
            _ => return None,
        };
        return Pattern::search(&format!("{SCHEME}{regex}"), true);
    }

    let host = if word.contains('/') {
        return None;
    } else if let Some(parent) = word.strip_prefix("*.") {
        format!(r"[^/:]*\.{}", escape(parent))
    } else if let Some(parent) = word.strip_prefix('.') {
        format!(r"(?:[^/:]*\.)?{}", escape(parent))
    } else if let Some(start) = word.strip_suffix(".*") {
        format!(r"{}\.[^/:]+", escape(start))
    } else {
        escape(word)
    };
    Pattern::search(&format!("{SCHEME}{host}(?:[/:].*)?$"), true)
}
