//! Turns what the handlers did into the keys of a route.

use super::request::{Action, FileTest, Request, ResponseRule};
use super::uri::Uri;
use crate::statement::{Line, Status};
use crate::table::{HeaderChange, RuleResult, Side, Table};
use crate::values::list;

pub(super) struct Outcome {
    action: Action,
    uri: Uri,
    guards: Table,
    forwarding: Table,
    response_rules: Vec<ResponseRule>,
    pub(super) file_test: Option<FileTest>,
}

impl Outcome {
    pub(super) fn new(action: Action, request: Request<'_>) -> Self {
        let Request { uri, guards, forwarding, response_rules, file_test, .. } = request;
        Self { action, uri, guards, forwarding, response_rules, file_test }
    }

    pub(super) fn into_route(self, site: &Line) -> RuleResult<Table> {
        let headers = self.response_headers();
        let mut route = self.without_response_headers(site)?;
        route.extend(&headers);
        Ok(route)
    }

    /// One route for this outcome, which needs a file, and for the outcome without that file.
    pub(super) fn or_if_missing(
        mut self,
        mut missing: Self,
        test: &FileTest,
        site: &Line,
    ) -> RuleResult<Table> {
        let line = &test.line;
        let closed = || {
            Table::closed(
                line,
                "a missing file can only lead to a fixed file, a script, or a target with the same path",
            )
        };

        if self.is_rejection() {
            if !missing.is_rejection() {
                line.note(
                    self.status_of_wider_rule(&missing),
                    "Caddy rejects this path only if its file exists; Evenkeel always rejects it",
                );
            }
            return self.into_route(site);
        }
        self.share_guards(&mut missing, line)?;

        let serves_tested_file = self.uri.path == test.path && self.root() == Some(&test.root);
        let fallback = if missing.root() == self.root() { missing.uri.fixed_path() } else { None };
        let mut route = match (&self.action, &missing.action) {
            (Action::Nothing, Action::Script(_)) => {
                line.note(
                    Status::Changed,
                    "without `file_server`, the script also gets the paths of other files",
                );
                return missing.into_route(site);
            }
            _ if !serves_tested_file
                || (missing.uri.path == test.path && missing.root().is_some()) =>
            {
                let (one, other) = (self.into_route(site)?, missing.into_route(site)?);
                if one != other && !serves_tested_file {
                    return Err(closed());
                }
                same_files(one, &other, line).ok_or_else(closed)?
            }
            (Action::Files(_), Action::Files(_)) if let Some(page) = fallback => {
                if self.response_headers() != missing.response_headers() {
                    line.note(
                        Status::Changed,
                        "the fallback gets the headers of the requested path",
                    );
                }
                let index = if page.ends_with('/') { "index.html" } else { "" };
                let mut route = self.into_route(site)?;
                route.set(key!("files.fallback"), format!("{page}{index}"), line);
                route
            }
            (Action::Files(_), Action::Proxy(_)) if missing.uri.path == test.path => {
                line.note(
                    Status::Changed,
                    "the target gets all methods but GET and HEAD, even if the file exists",
                );
                self.before_target(missing, site)?
            }
            (Action::Files(_), Action::Script(_)) if missing.uri.names_file() => {
                let mut route = self.before_target(missing, site)?;
                route.set(key!("php"), true, line);
                route
            }
            (Action::Script(_), _) | (_, Action::Nothing) => {
                line.note(
                    Status::Changed,
                    "a missing script, or a missing file that nothing handles, gets 404",
                );
                self.into_route(site)?
            }
            _ if missing.action_table().and_then(Table::status) == Some(404) => {
                self.into_route(site)?
            }
            _ => return Err(closed()),
        };

        if route.has(key!("files")) {
            line.note(Status::Changed, "the path itself is tried first, and a folder gets its index page after a redirect; a candidate with guards of its own gets 403");
            set_candidates(test, &mut route).ok_or_else(closed)?;
        }
        route.cite(line);
        Ok(route)
    }

    /// A route that serves this outcome's files, and leaves other requests to `target`.
    fn before_target(self, target: Self, site: &Line) -> RuleResult<Table> {
        let local_headers = self.response_headers();
        let mut route = self.without_response_headers(site)?;

        route.extend(&target.into_route(site)?);
        route.add_local_headers(&local_headers);
        Ok(route)
    }

    /// If a fallback changes the path, a missing file escapes the rule for its path by accident.
    /// Otherwise the rule itself tests the file, and is meant to spare the other requests.
    fn status_of_wider_rule(&self, missing: &Self) -> Status {
        if self.uri.path == missing.uri.path { Status::Required } else { Status::Changed }
    }

    fn share_guards(&mut self, other: &mut Self, line: &Line) -> RuleResult {
        if self.guards == other.guards {
            return Ok(());
        }
        if self.guards.has_keys() && other.guards.has_keys() {
            return Err(Table::closed(line, "guards cannot depend on whether a file exists"));
        }

        line.note(self.status_of_wider_rule(other), "guards apply whether or not the file exists");
        self.guards.extend(&other.guards);
        other.guards.clone_from(&self.guards);
        Ok(())
    }

    fn without_response_headers(self, site: &Line) -> RuleResult<Table> {
        let needs_request = self.guards.has(key!("forward_auth"))
            || !matches!(self.action, Action::Respond(_) | Action::Nothing);
        let mut route = match self.action {
            Action::Nothing => Table::response(200, site),
            Action::Respond(route) => route,
            Action::Script(route) if self.uri.names_file() => route,
            Action::Files(mut route) => {
                self.uri.write_path(&mut route)?;
                route
            }
            Action::Proxy(mut route) | Action::Script(mut route) => {
                // The route for metrics has a fixed path.
                if !route.has(key!("rewrite.regex")) {
                    self.uri.write_path(&mut route)?;
                }
                self.uri.write_query(&mut route)?;
                route
            }
        };

        route.extend(&self.guards);
        if needs_request {
            route.extend(&self.forwarding);
        }
        if !route.has(key!("pool")) {
            route.unset(key!("rewrite.host"));
        }
        Ok(route)
    }

    fn response_headers(&self) -> Table {
        let has_target = matches!(self.action, Action::Proxy(_) | Action::Script(_));
        let mut table = Table::default();

        let (of_target, others): (Vec<_>, Vec<_>) =
            self.response_rules.iter().partition(|rule| rule.line.is("header_down"));
        for rule in of_target {
            table.header(Side::Response, &rule.name, rule.change.clone(), &rule.line);
        }

        let (deferred, immediate): (Vec<_>, Vec<_>) =
            others.into_iter().partition(|rule| rule.is_deferred);
        for (at, rule) in immediate.iter().enumerate() {
            let replaces = |later: &&ResponseRule| {
                later.name == rule.name && !matches!(later.change, HeaderChange::Add(_))
            };
            if immediate[at + 1..].iter().any(replaces) {
                continue;
            }

            // A target's own values are added to these. Only our own responses have these two.
            let change = match rule.change.clone() {
                HeaderChange::Set(value)
                    if has_target || !matches!(&*rule.name, "cache-control" | "content-type") =>
                {
                    HeaderChange::Add(value)
                }
                other => other,
            };
            table.header(Side::Response, &rule.name, change, &rule.line);
        }

        for rule in deferred {
            table.header(Side::Response, &rule.name, rule.change.clone(), &rule.line);
        }
        table
    }

    fn is_rejection(&self) -> bool {
        self.action_table().is_some_and(Table::is_rejection)
    }

    fn root(&self) -> Option<&str> {
        self.action_table()?.string(key!("files.root"))
    }

    fn action_table(&self) -> Option<&Table> {
        match &self.action {
            Action::Respond(route)
            | Action::Proxy(route)
            | Action::Files(route)
            | Action::Script(route) => Some(route),
            Action::Nothing => None,
        }
    }
}

/// The route for existing files, if the other looks for the same file, and so responds with 404.
fn same_files(found: Table, missing: &Table, line: &Line) -> Option<Table> {
    if found != *missing {
        line.note(Status::Changed, "a 404 gets the headers of an existing file");
    }
    (found.string(key!("files.root")) == missing.string(key!("files.root"))).then_some(found)
}

/// Translates the candidates of `try_files` that extend the requested path.
fn set_candidates(test: &FileTest, route: &mut Table) -> Option<()> {
    let mut extensions = Vec::new();
    let mut index = Vec::new();

    for suffix in test.suffixes.iter().filter(|suffix| !matches!(suffix.as_str(), "" | "/")) {
        match suffix.split_at_checked(1)? {
            (_, name) if name.contains('/') || name == "php" => return None,
            (".", extension) => extensions.push(extension),
            ("/", name) if route.has(key!("php")) || !name.ends_with(".php") => index.push(name),
            ("/", _) => {}
            _ => return None,
        }
    }

    if !extensions.is_empty() {
        route.set(key!("files.extensions"), list(extensions), &test.line);
    }
    // Without `{path}/`, a folder counts as missing.
    let has_fallback = route.has(key!("pool")) || route.has(key!("files.fallback"));
    if !index.is_empty() || (has_fallback && !test.suffixes.contains(&"/".to_owned())) {
        index.dedup();
        route.set(key!("files.index"), list(index), &test.line);
    }
    Some(())
}
