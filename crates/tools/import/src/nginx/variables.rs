//! Variables, and the conditions on them.
//!
//! `set` and `map` are evaluated when a directive reads their variable, so that only conditions
//! with an effect need routes. The result is text with only nginx's own variables in it.

use std::collections::BTreeMap;
use std::rc::Rc;

use super::locations::{has_one_spelling, path_regex};
use super::scope::{Scope, Site};
use super::syntax::{condition_words, variable};
use crate::conditions::{Conditions, Field};
use crate::networks::network;
use crate::pattern::Pattern;
use crate::routes::RequestCase;
use crate::statement::{Line, LineStatus, MAX_DEPTH};
use crate::values::{number, verbatim};

/// The most variables that are read for one request. Each can refer to several others.
const MAX_READS: usize = 10_000;
/// The longest value, which is also the limit of our templates.
const MAX_VALUE_BYTES: usize = 8 << 10;

/// What a listener knows about all its connections.
#[derive(Clone, Copy)]
pub(super) struct Connection<'l> {
    pub(super) is_tls: bool,
    pub(super) is_proxied: bool,
    pub(super) port: &'l str,
}

pub(super) struct Variables<'a, 'l> {
    pub(super) case: &'a mut RequestCase,
    pub(super) connection: Connection<'l>,
    /// Whether nginx takes the client's address from a header, and we do not.
    pub(super) has_real_ip: bool,
    /// The expression that `$1` refers to.
    pub(super) groups: Option<Pattern>,
    /// Whether a parameter or a cookie was tested, which routes do not read exactly like nginx.
    pub(super) has_tested_pair: bool,
    site: &'l Site<'l>,
    server: &'l Line,
    assignments: Vec<Assignment<'l>>,
    /// The results of `map` and `if` by their addresses. A test must not be repeated, since a route
    /// has one condition for each field.
    mapped: BTreeMap<usize, Option<String>>,
    tested: BTreeMap<usize, Option<bool>>,
    depth: usize,
    reads: usize,
}

#[derive(Clone, Copy)]
struct Assignment<'l> {
    set: &'l Line,
    /// The `if` around it, unless that is known to hold.
    guard: Option<&'l Line>,
}

impl<'a, 'l> Variables<'a, 'l> {
    pub(super) fn new(
        case: &'a mut RequestCase,
        scope: &Scope<'l>,
        connection: Connection<'l>,
    ) -> Self {
        Self {
            case,
            connection,
            has_real_ip: scope.real_ip().is_some(),
            groups: None,
            has_tested_pair: false,
            site: scope.site,
            server: scope.server(),
            assignments: Vec::new(),
            mapped: BTreeMap::new(),
            tested: BTreeMap::new(),
            depth: 0,
            reads: 0,
        }
    }

    pub(super) fn assign(&mut self, set: &'l Line, guard: Option<&'l Line>) {
        self.assignments.push(Assignment { set, guard });
    }

    /// Replaces all variables whose definition is known. The others are written as `${name}`.
    pub(super) fn expand(&mut self, text: &str) -> Option<String> {
        self.expand_before(text, self.assignments.len())
    }

    /// A text with variables as one of our templates.
    pub(super) fn template(&mut self, text: &str, has_groups: bool) -> Option<String> {
        template(&self.expand(text)?, has_groups)
    }

    /// Whether the condition of an `if` holds; `None` if routes cannot test it.
    pub(super) fn condition(&mut self, line: &Line) -> Option<bool> {
        self.condition_before(line, self.assignments.len())
    }

    /// Only the assignments before `end` have happened.
    fn expand_before(&mut self, text: &str, end: usize) -> Option<String> {
        let mut parts = text.split('$');
        let mut out = parts.next()?.to_owned();
        for part in parts {
            let (name, plain) = variable(part)?;
            self.reads += 1;
            if self.depth >= MAX_DEPTH || self.reads > MAX_READS || out.len() > MAX_VALUE_BYTES {
                return None;
            }
            self.depth += 1;
            let value = self.value(&name.to_ascii_lowercase(), end);
            self.depth -= 1;
            out.push_str(&value?.unwrap_or_else(|| format!("${{{name}}}")));
            out.push_str(plain);
        }
        Some(out)
    }

    /// `Some(None)` if the configuration does not define it.
    fn value(&mut self, name: &str, end: usize) -> Option<Option<String>> {
        let written = format!("${name}");
        let mut is_assigned = false;
        for at in (0..end).rev() {
            let Assignment { set, guard } = self.assignments[at];
            if !set.word(1).eq_ignore_ascii_case(&written) {
                continue;
            }
            is_assigned = true;
            let value = match guard.map_or(Some(true), |guard| self.condition_before(guard, at)) {
                Some(false) => continue,
                // The groups may be those of another expression by now.
                Some(true) => self.expand_before(set.word(2), at).filter(|value| !has_group(value)),
                None => None,
            };
            return self.accounted(set, value).map(Some);
        }
        if let Some(map) = self.site.maps.get(&written) {
            let address = Rc::as_ptr(map).addr();
            let value = self.mapped.get(&address).cloned().unwrap_or_else(|| self.map(map, end));
            self.mapped.insert(address, value.clone());
            return self.accounted(map, value).map(Some);
        }
        let Connection { is_tls, is_proxied, port } = self.connection;
        let value = match name {
            "scheme" if is_tls => "https",
            "scheme" => "http",
            "https" if is_tls => "on",
            // We accept no early data.
            "https" | "ssl_early_data" => "",
            "server_port" => port,
            "server_name" => {
                let lines = self.server.all("server_name");
                lines.first().map_or("", |line| line.word(1).trim_start_matches('.'))
            }
            "proxy_protocol_addr" if is_proxied => "${remote_addr}",
            _ if is_assigned => "",
            _ => return Some(None),
        };
        Some(Some(value.to_owned())).filter(|_| name != "server_name" || !value.contains('$'))
    }

    /// Cites the definition of a variable, or notes that it is lost.
    fn accounted(&mut self, line: &Line, value: Option<String>) -> Option<String> {
        match value {
            Some(_) => self.case.cite(line),
            None => line.note(LineStatus::Missing, "routes cannot compute this variable"),
        }
        value
    }

    fn map(&mut self, map: &Line, end: usize) -> Option<String> {
        let subject = self.expand_before(map.word(1), end)?;
        let has_wildcards = !map.all("hostnames").is_empty();
        let entries = map.children().iter().filter(|entry| entry.words().len() == 2);
        let mut tests = Vec::new();
        for entry in entries {
            let key = entry.word(0);
            let mut add = |rank, operator, value| tests.push((rank, operator, value, entry));
            let wildcard = |regex: &str, name| regex.replace('@', &regex_syntax::escape(name));
            match key {
                "default" => add((5, 0), "", String::new()),
                // It is tested last, because the opposite becomes the condition.
                "" => add((4, 0), "=", String::new()),
                _ if let Some(regex) = key.strip_prefix("~*") => {
                    add((3, 0), "~*", regex.to_owned());
                }
                _ if let Some(regex) = key.strip_prefix('~') => add((3, 0), "~", regex.to_owned()),
                _ if has_wildcards && let Some(tail) = key.strip_prefix('*') => {
                    add((1, usize::MAX - tail.len()), "~*", wildcard("@$", tail));
                }
                _ if has_wildcards && let Some(parent) = key.strip_prefix('.') => {
                    add((1, usize::MAX - key.len()), "~*", wildcard(r"^(?:.*\.)?@$", parent));
                }
                _ if has_wildcards && let Some(head) = key.strip_suffix('*') => {
                    add((2, usize::MAX - head.len()), "~*", wildcard("^@", head));
                }
                _ => add((0, 0), "=*", key.strip_prefix('\\').unwrap_or(key).to_owned()),
            }
        }
        tests.sort_by_key(|(rank, ..)| *rank);
        for (_, operator, value, entry) in tests {
            if operator.is_empty() || self.test(&subject, operator, &value, entry)? {
                self.case.cite(entry);
                return self.expand_before(entry.word(1), end).filter(|value| !has_group(value));
            }
        }
        Some(String::new())
    }

    fn condition_before(&mut self, line: &Line, end: usize) -> Option<bool> {
        let address = Rc::as_ptr(line).addr();
        let result = self.tested.get(&address).copied().unwrap_or_else(|| self.evaluate(line, end));
        self.tested.insert(address, result);
        result
    }

    fn evaluate(&mut self, line: &Line, end: usize) -> Option<bool> {
        let words = condition_words(line)?;
        let subject =
            self.expand_before(words.first().filter(|word| word.starts_with('$'))?, end)?;
        let Some(operator) = words.get(1) else {
            return Some(
                !(self.test(&subject, "=", "0", line)? || self.test(&subject, "=", "", line)?),
            );
        };
        let plain = operator.strip_prefix('!').unwrap_or(operator);
        let value = *words.get(2).unwrap_or(&"");
        let value = match plain {
            "=" => self.expand_before(value, end).filter(|value| !value.contains('$'))?,
            _ => value.to_owned(),
        };
        Some(self.test(&subject, plain, &value, line)? == (plain == *operator))
    }

    /// The operators are those of `if`, and `=*` for equality regardless of case.
    fn test(&mut self, subject: &str, operator: &str, value: &str, line: &Line) -> Option<bool> {
        let name = subject.strip_prefix("${").and_then(|name| name.strip_suffix('}'));
        let is_host = matches!(name, Some("host" | "ssl_preread_server_name"));
        let ignore_case = operator.ends_with('*') || is_host;
        let is_equality = operator.starts_with('=');
        let pattern = match operator {
            "=" | "=*" => Pattern::exact(value, ignore_case),
            "~" | "~*" => Pattern::search(value, ignore_case)?,
            _ => return None,
        };
        if !subject.contains('$') {
            return Some(pattern.covers(&Pattern::exact(subject, false)));
        }
        let name = name.filter(|name| !name.contains('$'))?;
        // A missing value is empty for nginx, but matches nothing for us.
        let is_negated = pattern.covers(&Pattern::exact("", false));
        let pattern = match (is_negated, is_equality) {
            (false, _) => pattern,
            (true, true) if matches!(name, "host" | "http_host" | "uri") => return Some(false),
            (true, true) => Pattern::search("^.+$", false)?,
            (true, false) => return None,
        };
        let of = |field| vec![Conditions::text(field, pattern.clone())];
        let sets = match name {
            "request_method" => {
                let names = if is_equality {
                    value
                } else {
                    value.strip_prefix("^(")?.strip_suffix(")$")?
                };
                let are_names =
                    !names.is_empty() && names.chars().all(|c| c.is_ascii_uppercase() || c == '|');
                are_names.then(|| Conditions::methods(&names.split('|').collect::<Vec<_>>()))?
            }
            "remote_addr" if is_equality && !self.has_real_ip && !value.contains('/') => {
                Conditions::networks(&[network(value)?])
            }
            _ if is_host => of(Field::Host),
            "uri" if is_equality => value.chars().all(has_one_spelling).then(|| of(Field::Path))?,
            "uri" => path_regex(value, ignore_case).map(|_| of(Field::Path))?,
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
        self.has_tested_pair |= name.starts_with("arg_") || name.starts_with("cookie_");
        Some(self.case.holds(&sets, line) != is_negated)
    }
}

fn has_group(expanded: &str) -> bool {
    expanded.split("${").skip(1).any(|rest| rest.starts_with(|c: char| c.is_ascii_digit()))
}

/// An [expanded](Variables::expand) text as one of our templates.
pub(super) fn template(expanded: &str, has_groups: bool) -> Option<String> {
    let value = expanded
        .replace("${is_args}${args}", "${?args}")
        .replace("${is_args}${query_string}", "${?args}");
    let mut parts = value.split('$');
    let mut out = verbatim(parts.next()?);
    for part in parts {
        let (name, plain) = variable(part)?;
        out.push_str(&match name {
            "host" => "{host}".to_owned(),
            "request_id" => "{new_request_id}".to_owned(),
            "remote_addr" => "{client_ip}".to_owned(),
            "remote_port" => "{client_port}".to_owned(),
            "request_method" => "{method}".to_owned(),
            "request_uri" => "{path}{query}".to_owned(),
            "uri" => "{path}".to_owned(),
            "?args" => "{query}".to_owned(),
            "ssl_server_name" => "{tls_server_name}".to_owned(),
            _ if has_groups && number(name).is_some() => format!("${{{name}}}"),
            _ => format!("{{header:{}}}", name.strip_prefix("http_")?.replace('_', "-")),
        });
        out.push_str(&verbatim(plain));
    }
    Some(out)
}
