//! The values of variables.
//!
//! `set` and `map` are evaluated when a directive reads their variable, so that only conditions
//! with an effect need routes. The result is text with only nginx's own variables in it.

mod conditions;
mod geo;
mod joined;
mod referers;

use std::collections::BTreeMap;
use std::rc::Rc;

use self::referers::Referers;
use super::map::MapTest;
use super::scope::{Scope, Site};
use super::syntax::variable;
use super::uri::{NewUri, UriParts};
use crate::pattern::{PathRewrite, Pattern};
use crate::routes::RequestCase;
use crate::statement::{Line, MAX_DEPTH, Status};
use crate::values::{is_bare, number, verbatim};

/// The most variables that are read for one request. Each can refer to several others.
const MAX_READS: usize = 10_000;
/// The longest value, which is also the limit of our templates.
const MAX_VALUE_BYTES: usize = 8 << 10;

/// Stands in a template for `$uri` after it has changed.
pub(super) const NEW_PATH: &str = "{new_path}";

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
    /// Whether nginx takes the client's address from a header, and we may take another one.
    pub(super) has_real_ip: bool,
    /// The expression that `$1` refers to.
    pub(super) groups: Option<Pattern>,
    /// Whether something was tested that routes do not read exactly like nginx, such as a cookie.
    pub(super) has_inexact_test: bool,
    pub(super) uri: Option<NewUri>,
    /// Set while the rules of a cache are evaluated.
    pub(super) cache_tests: Option<CacheTests>,
    referers: Referers<'l>,
    /// For each change of the URI, how many assignments preceded it.
    uri_changes: Vec<usize>,
    site: &'l Site<'l>,
    server: &'l Line,
    assignments: Vec<Assignment<'l>>,
    /// The results of `map` and `if` by their addresses, the latter for each URI. A test must not be repeated, since a route
    /// has one condition for each field.
    mapped: BTreeMap<usize, Option<String>>,
    tested: BTreeMap<(usize, usize), Option<bool>>,
    depth: usize,
    reads: usize,
}

/// What the rules of a cache have read.
#[derive(Clone, Copy, Default)]
pub(super) struct CacheTests {
    /// The query counts as empty, and other requests must bypass the cache.
    pub(super) of_query: usize,
    pub(super) has_cookie: bool,
}

#[derive(Clone, Copy)]
struct Assignment<'l> {
    set: &'l Line,
    /// The `if` around it, unless that is known to hold.
    guard: Option<&'l Line>,
    /// Whether routes can compute the value as it is written.
    is_known: bool,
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
            has_real_ip: !scope.knows_client(),
            groups: None,
            has_inexact_test: false,
            uri: None,
            cache_tests: None,
            referers: Referers::default(),
            uri_changes: Vec::new(),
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
        self.assignments.push(Assignment { set, guard, is_known: true });
    }

    /// Hides the earlier values of the variable.
    pub(super) fn assign_unknown(&mut self, set: &'l Line) {
        self.assignments.push(Assignment { set, guard: None, is_known: false });
    }

    /// If a text is a variable with a header of the `auth_request` service: the header's name, and the
    /// line that assigns it.
    pub(super) fn service_header(&self, text: &str) -> Option<(String, &'l Line)> {
        let last =
            self.assignments.iter().rfind(|one| one.set.word(1).eq_ignore_ascii_case(text))?;
        let name = last.set.word(2).strip_prefix("$upstream_http_")?;

        let is_header = last.set.is("auth_request_set") && name.chars().all(is_bare);
        is_header.then(|| (name.replace('_', "-").to_ascii_lowercase(), last.set))
    }

    /// Called before the rules of the innermost block run.
    pub(super) fn enter(&mut self, scope: &Scope<'l>) {
        self.referers.enter(scope);
    }

    /// Replaces all variables whose definition is known. The others are written as `${name}`.
    pub(super) fn expand(&mut self, text: &str) -> Option<String> {
        self.expand_before(text, self.assignments.len())
    }

    /// A text with variables as one of our templates.
    pub(super) fn template(&mut self, text: &str, has_groups: bool) -> Option<String> {
        let template = template(&self.expand(text)?, has_groups)?;
        match &self.uri {
            Some(uri) if template.contains(NEW_PATH) => {
                (!uri.path.contains('$')).then(|| template.replace(NEW_PATH, &uri.path))
            }
            _ => Some(template),
        }
    }

    /// The same for a key that can use the groups of the route's path.
    pub(super) fn route_template(&mut self, text: &str) -> Option<String> {
        let groups = self.groups.clone().filter(|_| self.uri.is_none());
        let template = self.template(text, groups.is_some())?;
        (!has_group(&template) || self.case.use_groups(&groups?)).then_some(template)
    }

    /// Applies a `rewrite`, or the last resort of `try_files`. `None` if routes cannot express that.
    pub(super) fn change_uri(&mut self, to: &str, line: &Line) -> Option<()> {
        let parts = UriParts::new(&self.expand(to)?);
        let drops_query = !parts.names_client_query && (!line.is("rewrite") || to.ends_with('?'));
        if drops_query {
            line.note(
                Status::Changed,
                "nginx drops the client's query here; Evenkeel does so only for `proxy_pass`",
            );
        }

        let mut path = template(&parts.path, self.groups.is_some())?;
        let query = template(&parts.query, self.groups.is_some())?;
        let groups = self.groups.clone().unwrap_or_else(|| Pattern::around("", "", false));
        let old = self.uri.clone().unwrap_or_else(|| NewUri {
            groups: Pattern::around("", "", false),
            path: "{path}".to_owned(),
            query: String::new(),
            drops_query: false,
            line: line.clone(),
        });

        // Later tests are about the new path.
        if path.contains("{path}") {
            self.case.rewrites.clear();
        }
        let rewrite = PathRewrite::new(&groups, &path.replace(NEW_PATH, "{path}"));
        match rewrite.added_prefix().filter(|_| has_group(&path)) {
            // That only serves to leave a location.
            Some("/") => {
                line.note(Status::Changed, "the path gets no second slash");
                NEW_PATH.clone_into(&mut path);
            }
            Some(prefix) => path = format!("{prefix}{NEW_PATH}"),
            None => {}
        }
        self.case.rewrites.push(rewrite);

        // A route has the groups of one expression, which is about the client's path.
        let has_groups = has_group(&path) || has_group(&query);
        if (has_groups && (old.path != "{path}" || has_group(&old.query)))
            || path.contains("{query}")
        {
            return None;
        }

        let earlier = if drops_query { "" } else { &old.query };
        let query = format!("{}&{earlier}", query.replace(NEW_PATH, &old.path));
        self.case.cite(line);
        self.uri_changes.push(self.assignments.len());
        self.uri = Some(NewUri {
            groups: if has_groups { groups } else { old.groups },
            path: path.replace(NEW_PATH, &old.path),
            query: query.trim_matches('&').to_owned(),
            drops_query: drops_query || old.drops_query,
            line: line.clone(),
        });
        Some(())
    }

    /// A result that rests on one must not be kept for other directives.
    fn assumptions(&self) -> usize {
        self.cache_tests.map_or(0, |tests| tests.of_query)
    }

    /// How often the URI had changed before this assignment.
    fn uri_version(&self, end: usize) -> usize {
        self.uri_changes.partition_point(|assignments| *assignments <= end)
    }

    /// Whether the condition of an `if` holds; `None` if routes cannot test it.
    pub(super) fn condition(&mut self, line: &Line) -> Option<bool> {
        self.condition_before(line, self.assignments.len())
    }

    /// Whether a text is neither empty nor `0`; `None` if routes cannot test it.
    pub(super) fn is_true(&mut self, text: &str, line: &Line) -> Option<bool> {
        let subject = self.expand(text)?;
        self.test_truth(&subject, line)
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
            let Assignment { set, guard, is_known } = self.assignments[at];
            if !set.word(1).eq_ignore_ascii_case(&written) {
                continue;
            }
            is_assigned = true;
            let value = match guard.map_or(Some(true), |guard| self.condition_before(guard, at)) {
                Some(false) => continue,
                Some(true) if !is_known => None,
                // The groups may be those of another expression by now.
                Some(true) => self.expand_before(set.word(2), at).filter(|value| !has_group(value)),
                None => None,
            };
            return self.accounted(set, value).map(Some);
        }
        if let Some(map) = self.site.maps.get(&written) {
            let address = Rc::as_ptr(map).addr();
            let assumed = self.assumptions();
            let value = self.mapped.get(&address).cloned().unwrap_or_else(|| self.map(map, end));
            if self.assumptions() == assumed {
                self.mapped.insert(address, value.clone());
            }
            return self.accounted(map, value).map(Some);
        }
        let Connection { is_tls, is_proxied, port } = self.connection;
        let value = match name {
            "uri" | "document_uri" => match self.uri_version(end) {
                0 => "${uri}",
                version if version == self.uri_changes.len() => "${new_uri}",
                _ => return None,
            },
            // Nothing is fetched in slices.
            "slice_range" => "${http_range}",
            "args" | "query_string" | "is_args" if let Some(tests) = &mut self.cache_tests => {
                tests.of_query += 1;
                ""
            }
            "http_cookie" if let Some(tests) = &mut self.cache_tests => {
                tests.has_cookie = true;
                return Some(None);
            }
            "invalid_referer" => {
                let is_valid = self.referers.allow(self.server, self.case)?;
                if is_valid { "" } else { "1" }
            }
            "content_type" => "${http_content_type}",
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
            _ => {
                return Some(
                    self.groups
                        .as_ref()
                        .and_then(|groups| groups.group_index(name))
                        .map(|number| format!("${{{number}}}")),
                );
            }
        };
        (name != "server_name" || !value.contains('$')).then(|| Some(value.to_owned()))
    }

    /// Cites the definition of a variable, or notes that it is lost.
    fn accounted(&mut self, line: &Line, value: Option<String>) -> Option<String> {
        match value {
            Some(_) => self.case.cite(line),
            None => line.note(Status::Missing, "routes cannot compute this variable"),
        }
        value
    }

    fn map(&mut self, map: &Line, end: usize) -> Option<String> {
        if map.is("geo") {
            return self.geo(map);
        }

        let subject = self.expand_before(map.word(1), end)?;
        let tests = self.site.map_tests(map);

        let mut search = self.case.search(0..tests.len());
        while let Some(at) = search.next(self.case) {
            let MapTest { operator, value, entry } = &tests[at];
            let was_inexact = self.has_inexact_test;
            if operator.is_empty() || self.test(&subject, operator, value, entry)? {
                self.case.cite(entry);
                return self.expand_before(entry.word(1), end).filter(|value| !has_group(value));
            }
            if self.has_inexact_test != was_inexact {
                search = self.case.search(at + 1..tests.len());
            }
        }
        Some(String::new())
    }
}

pub(super) fn has_group(expanded: &str) -> bool {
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
            "new_uri" => NEW_PATH.to_owned(),
            "?args" => "{query}".to_owned(),
            "ssl_server_name" => "{tls_server_name}".to_owned(),
            _ if has_groups && number(name).is_some() => format!("${{{name}}}"),
            _ if let Some(cookie) = name.strip_prefix("cookie_") => format!("{{cookie:{cookie}}}"),
            _ => format!("{{header:{}}}", name.strip_prefix("http_")?.replace('_', "-")),
        });
        out.push_str(&verbatim(plain));
    }
    Some(out)
}
