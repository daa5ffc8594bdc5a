//! `error_page`.

use std::rc::Rc;

use super::files;
use crate::nginx::scope::Scope;
use crate::nginx::variables::Variables;
use crate::statement::{Line, Status};
use crate::table::{Key, NextRoute, Table};
use crate::values::number;

/// nginx's own status for plain HTTP on a TLS port.
const PLAIN_REQUEST: u64 = 497;
/// For these reasons, nginx responds with 502 and we with 503.
const STOPPED_TARGET: [&str; 5] =
    ["no-target", "connect-refused", "connect-failed", "unreachable", "not-resolved"];
const UNTRANSLATED_NOTE: &str =
    "only `= @name` for the errors of files and targets is translated; see `next_route`";
const LOGIN_NOTE: &str = "browsers are redirected with 302, and API clients get the 401";

/// An `error_page … = @name` that applies to a route with a pool.
pub(in crate::nginx) struct PassedError<'l> {
    pub(in crate::nginx) line: &'l Line,
    statuses: Vec<u64>,
    /// The directive also applies to the responses of targets.
    intercepts: bool,
}

impl PassedError<'_> {
    /// `next` is what the named location does.
    pub(in crate::nginx) fn hand_over(self, route: &mut Table, next: Table) {
        let Self { line, statuses, intercepts } = self;
        if !intercepts {
            line.note(Status::Changed, "a target's own response with such a status is handed over too, but no POST that a target has read");
        } else if next.has(key!("pool")) {
            line.note(Status::Required, "a POST that the first target has read is handed over only with `retry.non_idempotent`");
        }
        route.hand_over(NextRoute { statuses, table: next, joined: None, line: line.clone() });
    }

    pub(in crate::nginx) fn note_untranslated(&self) {
        self.line.note(Status::Required, UNTRANSLATED_NOTE);
    }
}

/// Adds the pages of the errors that a complete route can have. Returns the errors that need another route.
///
/// `scope` responds to the request, and `guards` is the first scope that may have rejected it.
pub(in crate::nginx) fn translate<'l>(
    scope: &Scope<'l>,
    guards: &Scope<'l>,
    variables: &mut Variables<'_, '_>,
    route: &mut Table,
) -> Vec<PassedError<'l>> {
    let module = if route.has(key!("fastcgi")) { "fastcgi" } else { "proxy" };
    let intercepts =
        scope.on(&format!("{module}_intercept_errors")).filter(|_| route.has(key!("pool")));
    let passed = translate_statuses(scope, intercepts, |_| true, variables, route);

    if let Some(line) = intercepts.filter(|_| route.has(key!("errors.pages"))) {
        route.set(key!("errors.replace"), true, line);
    }
    if !Rc::ptr_eq(guards.innermost(), scope.innermost()) {
        translate_statuses(guards, None, |status| matches!(status, 401 | 403), variables, route);
    }
    passed
}

/// `intercepts` is the directive by which the pages also replace the responses of targets.
fn translate_statuses<'l>(
    scope: &Scope<'l>,
    intercepts: Option<&Line>,
    is_wanted: fn(u64) -> bool,
    variables: &mut Variables<'_, '_>,
    route: &mut Table,
) -> Vec<PassedError<'l>> {
    let mut passed = Vec::new();
    for line in scope.all("error_page") {
        let mut words = line.rest(1);
        let target = words.pop().unwrap_or_default();
        let new_status = words.pop_if(|word| word.starts_with('='));
        let mut statuses = Vec::new();
        for status in words.into_iter().filter_map(number).filter(|status| is_wanted(*status)) {
            let is_page = new_status.is_none() && target.starts_with('/') && status >= 400;
            let is_possible = intercepts.is_some() || can_occur(status, route);
            match status {
                401 if route.has(key!("forward_auth")) && !is_page => {
                    login(scope, target, line, variables, route);
                }
                404 if new_status == Some("=200")
                    && route.has(key!("files"))
                    && !route.has(key!("pool"))
                    && !route.has(key!("rewrite"))
                    && files::is_fallback(scope, target) =>
                {
                    route.set(key!("files.fallback"), target, line);
                }
                // Where the front script gets all missing files, this only concerns missing scripts.
                404 if is_page && target.contains(".php") => {
                    line.note(
                        Status::Changed,
                        "the script does not write the page for Evenkeel's own 404",
                    );
                }
                // The request has gone there already, if it could.
                _ if passing_line(scope, status).is_some()
                    && (!is_possible
                        || scope.innermost().is("location @*") && !route.has(key!("pool"))
                        || (status == 404 && intercepts.is_none())) => {}
                _ if passing_line(scope, status).is_some_and(|own| Rc::ptr_eq(own, line))
                    && route.has(key!("pool"))
                    && (status >= 500
                        || (intercepts.is_some()
                            && (status == 404 || !can_occur(status, route)))) =>
                {
                    statuses.push(status);
                }
                404 if for_missing_file(scope).is_some()
                    && intercepts.is_none()
                    && !route.has(key!("respond")) =>
                {
                    line.note(Status::Changed, "a request keeps its method, and a folder without an index page counts as missing");
                }
                PLAIN_REQUEST => {
                    line.note(Status::Missing, "plain HTTP on a TLS port gets no page");
                }
                _ if is_page && is_possible => page(scope, status, target, line, route),
                _ if is_page || (matches!(status, 401 | 403 | 404) && !is_possible) => {}
                _ => line.note(Status::Required, UNTRANSLATED_NOTE),
            }
        }

        // If all targets are down, nginx responds with 502 and we with 503.
        if statuses.contains(&502) && line_for(scope, 503).is_none() {
            statuses.push(503);
        }
        if !statuses.is_empty() {
            passed.push(PassedError { line, statuses, intercepts: intercepts.is_some() });
        }
    }
    passed
}

/// The `error_page STATUS = @name` in scope.
pub(in crate::nginx) fn passing_line<'l>(scope: &Scope<'l>, status: u64) -> Option<&'l Line> {
    let line = line_for(scope, status)?;
    matches!(line.words()[..], [.., "=", name] if scope.named(name).is_some()).then_some(line)
}

/// The `error_page 404 = /PATH` in scope. The page responds with its own status, like the last
/// resort of `try_files`.
pub(in crate::nginx) fn for_missing_file<'l>(scope: &Scope<'l>) -> Option<&'l Line> {
    let line = line_for(scope, 404)?;
    matches!(line.words()[..], [.., "=", path] if path.starts_with('/')).then_some(line)
}

fn line_for<'l>(scope: &Scope<'l>, status: u64) -> Option<&'l Line> {
    let status = status.to_string();
    scope.all("error_page").into_iter().find(|line| line.words().contains(&&*status))
}

/// Whether the balancer itself can respond with this status.
fn can_occur(status: u64, route: &Table) -> bool {
    let keys: &[&str] = match status {
        401 => &[key!("basic_auth"), key!("forward_auth")],
        403 => &[key!("allow"), key!("deny"), key!("files"), key!("forward_auth")],
        404 | 405 => &[key!("files")],
        429 => &[key!("rate_limit")],
        400 | 408 | 413 | 500 | 502..=504 => &[key!("pool")],
        _ => &[],
    };
    keys.iter().any(|key| route.has(key)) || route.status() == Some(status)
}

fn page(scope: &Scope<'_>, status: u64, target: &str, line: &Line, route: &mut Table) {
    let exists = |file: &String| scope.site.source.files(file).is_ok_and(|found| found.len() == 1);
    // Only these errors follow the guards. For the others, nginx denies a guarded page.
    let follows_guards = matches!(status, 404 | 502..=504) && !route.has(key!("respond"));
    let is_public = scope.of_path(target).is_some_and(|inner| !inner.has_guards());
    let file = files::page_file(scope, target).filter(|_| follows_guards || is_public);
    let Some(file) = file.filter(exists) else {
        return line.note(
            Status::Missing,
            "the page must be an HTML file that exists, without access rules; see docs/guides/error-pages.md",
        );
    };

    let mut names = vec![status.to_string()];
    if status == 502 && route.has(key!("pool")) && !line.words().contains(&"503") {
        names.extend(STOPPED_TARGET.map(str::to_owned));
    }
    for name in names {
        route.set(Key::named(key!("errors.pages.NAME"), &name), &file, line);
    }
    line.note(Status::Changed, "only browsers get the page, and a change to it needs a reload");
}

/// Where clients go that `auth_request` has rejected with 401.
fn login(
    scope: &Scope<'_>,
    target: &str,
    line: &Line,
    variables: &mut Variables<'_, '_>,
    route: &mut Table,
) {
    let mut variables_of_service = scope.all("auth_request_set").into_iter();
    if let Some(set) =
        variables_of_service.find(|set| set.rest(1) == [target, "$upstream_http_location"])
    {
        route.cite(set);
        route.set(key!("forward_auth.login_from_service"), true, line);
        return line.note(Status::Changed, LOGIN_NOTE);
    }

    let named = scope.named(target).map(|named| named.innermost());
    let redirect = match named.map(|named| named.all("return, rewrite, if, set")).as_deref() {
        Some([only]) if only.is("return 30*") => Some((only.word(2), *only)),
        _ => (!target.starts_with('@')).then_some((target, line)),
    };
    let to = redirect.and_then(|(to, line)| Some((variables.template(to, false)?, line)));
    match to {
        Some((to, redirect)) => {
            route.cite(line);
            route.set(key!("forward_auth.login"), to, redirect);
            line.note(Status::Changed, LOGIN_NOTE);
        }
        None => {
            line.note(Status::Required, "this must lead to one redirect; see `forward_auth.login`");
        }
    }
}
