//! The conditions on variables, as `if` and `map` have them.

use std::rc::Rc;

use super::{Variables, joined};
use crate::networks::network;
use crate::nginx::locations::has_one_spelling;
use crate::nginx::syntax::condition_words;
use crate::pattern::{Pattern, path_regex};
use crate::request_set::{Field, RequestSet};
use crate::statement::{Line, Status};

impl Variables<'_, '_> {
    pub(super) fn condition_before(&mut self, line: &Line, end: usize) -> Option<bool> {
        let address = (Rc::as_ptr(line).addr(), self.uri_version(end));
        let assumed = self.assumptions();
        let result = self.tested.get(&address).copied().unwrap_or_else(|| self.evaluate(line, end));
        if self.assumptions() == assumed {
            self.tested.insert(address, result);
        }
        result
    }

    fn evaluate(&mut self, line: &Line, end: usize) -> Option<bool> {
        let words = condition_words(line)?;
        let subject =
            self.expand_before(words.first().filter(|word| word.starts_with('$'))?, end)?;
        let Some(operator) = words.get(1) else {
            return self.test_truth(&subject, line);
        };
        let plain = operator.strip_prefix('!').unwrap_or(operator);
        let value = *words.get(2).unwrap_or(&"");
        let value = match plain {
            "=" => self.expand_before(value, end).filter(|value| !value.contains('$'))?,
            _ => value.to_owned(),
        };
        Some(self.test(&subject, plain, &value, line)? == (plain == *operator))
    }

    pub(super) fn test_truth(&mut self, subject: &str, line: &Line) -> Option<bool> {
        Some(!(self.test(subject, "=", "0", line)? || self.test(subject, "=", "", line)?))
    }

    /// The operators are those of `if`, and `=*` for equality regardless of case.
    pub(super) fn test(
        &mut self,
        subject: &str,
        operator: &str,
        value: &str,
        line: &Line,
    ) -> Option<bool> {
        let name = subject.strip_prefix("${").and_then(|name| name.strip_suffix('}'));
        let is_host = matches!(name, Some("host" | "ssl_preread_server_name"));
        let ignore_case = operator.ends_with('*') || is_host;
        let is_equality = operator.starts_with('=');
        if name == Some("request_method")
            && !is_equality
            && let Some(rest) = value.strip_prefix("^(?!")
            && let Some(excluded) = rest.trim_end_matches(".*$").strip_suffix(')')
        {
            return self.test(subject, operator, &format!("^{excluded}"), line).map(|holds| !holds);
        }

        let pattern = match operator {
            "=" | "=*" => Pattern::exact(value, ignore_case),
            "~" | "~*" => Pattern::search(value, ignore_case)?,
            _ => return None,
        };
        if !subject.contains('$') {
            return Some(pattern.covers(&Pattern::exact(subject, false)));
        }
        let Some(name) = name.filter(|name| !name.contains('$')) else {
            return self.test_joined(subject, operator, value, line);
        };
        if matches!(name, "uri" | "new_uri" | "request_uri") {
            return self.test_path(name, operator, value, line);
        }
        if pattern.covers(&Pattern::around("", "", false)) {
            return Some(true);
        }

        if matches!(name, "args" | "query_string") {
            return Some(self.case.holds(&[RequestSet::text(Field::QueryString, pattern)], line));
        }

        // A missing value is empty for nginx, but matches nothing for us.
        let is_negated = pattern.covers(&Pattern::exact("", false));
        let pattern = match (is_negated, is_equality || value == "^$") {
            (false, _) => pattern,
            (true, true) if matches!(name, "host" | "http_host") => return Some(false),
            (true, true) => Pattern::search("^.+$", false)?,
            (true, false) => return None,
        };
        let of = |field| vec![RequestSet::text(field, pattern.clone())];
        let sets = match name {
            "request_method" => {
                let names = if is_equality {
                    value
                } else {
                    if !value.starts_with('^') || !value.ends_with('$') {
                        line.note(Status::Changed, "only the whole names of methods match");
                    }
                    value.trim_start_matches(['^', '(', '?', ':']).trim_end_matches([')', '$'])
                };
                let names = if ignore_case { names.to_ascii_uppercase() } else { names.to_owned() };
                let are_names =
                    !names.is_empty() && names.chars().all(|c| c.is_ascii_uppercase() || c == '|');
                are_names.then(|| RequestSet::methods(&names.split('|').collect::<Vec<_>>()))?
            }
            "remote_addr" if is_equality && !self.has_real_ip && !value.contains('/') => {
                RequestSet::networks(&[network(value)?])
            }
            _ if is_host => of(Field::Host),
            _ if let Some(name) = name.strip_prefix("http_") => {
                of(Field::Header(name.to_ascii_lowercase().replace('_', "-")))
            }
            _ if let Some(name) = name.strip_prefix("arg_")
                && !value.contains(['%', '+']) =>
            {
                of(Field::Query(name.to_owned()))
            }
            _ => of(Field::Cookie(name.strip_prefix("cookie_")?.to_owned())),
        };
        self.has_inexact_test |= name.starts_with("arg_") || name.starts_with("cookie_");
        Some(self.case.holds(&sets, line) != is_negated)
    }

    fn test_path(&mut self, name: &str, operator: &str, value: &str, line: &Line) -> Option<bool> {
        if name == "request_uri"
            && let Some((path, query)) = split_uri_test(operator, value)
        {
            line.note(Status::Changed, "this tests the canonical path");
            return Some(
                self.test_path("uri", operator, &path, line)?
                    && self.test("${args}", operator, &query, line)?,
            );
        }

        let ignore_case = operator.ends_with('*');
        let paths = match operator.starts_with('=') {
            true => {
                value.chars().all(has_one_spelling).then(|| Pattern::exact(value, ignore_case))?
            }
            false => path_regex(value, ignore_case)?,
        };

        if name == "request_uri" {
            // A query must not undo a match, and no rule may be meant for one.
            let is_open = paths.matches(&format!("{}?a=b", paths.example()));
            if value.contains(['=', '&'])
                || value.contains("\\?")
                || !(is_open || value.ends_with('$'))
            {
                return None;
            }
            if !is_open {
                // The end of a query could match too.
                self.has_inexact_test = true;
                line.note(Status::Changed, "this holds only for requests without a query");
                return Some(
                    self.test_path("uri", operator, value, line)?
                        && self.test("${args}", "=", "", line)?,
                );
            }
            self.has_inexact_test |= !value.starts_with("^/")
                || value.trim_end_matches(['(', '.', '*', ')', '$']).contains(['*', '+']);
            line.note(Status::Changed, "this tests the canonical path, without the query");
        }

        let skipped =
            if name == "new_uri" { Vec::new() } else { std::mem::take(&mut self.case.rewrites) };
        let holds = self.case.has_path(&paths, line);
        self.case.rewrites.extend(skipped);
        Some(holds)
    }

    fn test_joined(
        &mut self,
        subject: &str,
        operator: &str,
        value: &str,
        line: &Line,
    ) -> Option<bool> {
        let splits = if operator.starts_with('=') {
            joined::equal_splits(subject, value, operator == "=*")?
        } else {
            let split = joined::regex_split(subject, value)?;
            let is_exact = value.starts_with('^')
                && !split[0].1.contains(['*', '+'])
                && (!split[0].0.contains('$')
                    || matches!(split[0].0, "${request_method}" | "${host}"));
            if !is_exact {
                self.has_inexact_test = true;
                line.note(
                    Status::Changed,
                    "each variable of this condition is matched separately, so the result may \
                     differ if a value contains the text between the variables",
                );
            }
            vec![split]
        };

        for split in splits {
            let mut holds = true;
            for (part, value) in split {
                holds = holds
                    && self.test(
                        Some(part).filter(|part| *part != subject)?,
                        operator,
                        &value,
                        line,
                    )?;
            }
            if holds {
                return Some(true);
            }
        }
        Some(false)
    }
}

/// Splits a test of `$request_uri` into one of the path and one of the query, if it says where each ends.
fn split_uri_test(operator: &str, value: &str) -> Option<(String, String)> {
    if operator.starts_with('=') {
        let (path, query) = value.split_once('?').unwrap_or((value, ""));
        return Some((path.to_owned(), query.to_owned()));
    }

    let (path, query) = match value.split_once(r"\?") {
        Some((path, query)) => (path, format!("^{query}")),
        None => (value.strip_suffix('$')?, "^$".to_owned()),
    };
    // Any other path may extend into the query, and a redirect may need its groups.
    let is_literal =
        !path.replace(r"\.", "").replace("/?", "").contains(['.', '(', '[', '|', '*', '+', '\\']);
    let has_query = !query.starts_with("^?") && !query.starts_with("^*") && !query.contains('|');
    (path.starts_with("^/") && is_literal && has_query).then(|| (format!("{path}$"), query))
}
