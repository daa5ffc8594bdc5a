//! `root`, `alias`, `index` and `try_files`.

use std::rc::Rc;

use super::directives::SCRIPTS;
use super::locations::{canonical, parts, returned_paths};
use super::media_types;
use super::scope::Scope;
use crate::conditions::{Conditions, Field};
use crate::pattern::Pattern;
use crate::routes::RequestCase;
use crate::statement::{Line, LineStatus};
use crate::table::{RuleResult, Table};
use crate::values::{list, replacement, text, verbatim};

/// The directives that must be the same for files and for the location that gets other requests.
const GUARDS: [&str; 5] =
    ["allow, deny", "auth_basic", "auth_basic_user_file", "auth_request", "limit_req"];

/// Makes the route serve the files of a block without `proxy_pass`, if it has any. Returns the
/// scope of the named location that gets the other requests.
pub(super) fn serve<'l>(
    scope: &Scope<'l>,
    block: &'l Line,
    case: &mut RequestCase,
    route: &mut Table,
) -> RuleResult<Option<Scope<'l>>> {
    if !block.all(SCRIPTS).is_empty() || !block.all("stub_status").is_empty() {
        return Ok(None);
    }
    let tries = block.all("try_files").pop();
    let mut candidates = tries.map_or(vec!["$uri", "$uri/", "=404"], |line| line.rest(1));
    let last = candidates.pop().unwrap_or_default();
    let line = tries.unwrap_or(block);
    route.cite(line);
    if candidates.iter().any(|path| !matches!(*path, "$uri" | "$uri/" | "$uri/index.html")) {
        line.note(LineStatus::Required, "only `$uri`, `$uri/` and `$uri/index.html` can be tried");
    }
    let has_files = candidates.contains(&"$uri") && folder(scope, block, route);
    if let Some(folder) = scope.last("root, alias").filter(|_| has_files) {
        if route.has("rewrite.strip_prefix") && !ends_at_segment(block, case) {
            return Err(Table::response(404, folder));
        }

        index(scope, &candidates, line, route);
        media_types::translate(scope, folder, route);
        // `NAME.gz` may have other access rules than `NAME`.
        let precompressed = scope.on("gzip_static").or(scope.on("brotli_static"));
        route.set("files.precompressed", precompressed.is_some(), precompressed.unwrap_or(folder));
    }
    match last {
        "=404" => {}
        _ if last.starts_with('@') && !route.has("rewrite") => {
            return named(scope, last, line).map(Some);
        }
        _ if has_files && !route.has("rewrite") && is_fallback(scope, last) => {
            route.set("files.fallback", text(last), line);
        }
        _ => line.note(
            LineStatus::Required,
            "the last resort must be `=404`, a named location, or an HTML page in `root` without further rules",
        ),
    }
    Ok(None)
}

/// Whether the prefix of a location ends between two segments of the request's path. Otherwise
/// `strip_prefix` keeps it, so with `/a`, `/admin` would name the file of `/a/admin`.
fn ends_at_segment(location: &Line, case: &mut RequestCase) -> bool {
    let prefix = parts(location).1;
    let paths = [Pattern::exact(prefix, false), Pattern::around(&format!("{prefix}/"), "", false)];
    prefix.ends_with('/')
        || case.holds(&paths.map(|path| Conditions::text(Field::Path, path)), location)
}

/// Returns whether there is a folder that can be served.
fn folder(scope: &Scope<'_>, block: &Line, route: &mut Table) -> bool {
    let Some(line) = scope.last("root, alias") else { return false };
    let folder = line.word(1);
    let (kind, prefix) = parts(block);
    if line.is("alias")
        && kind == "="
        && !route.has("rewrite")
        && !folder.contains('$')
        && let Some((parent, name)) = folder.rsplit_once('/')
        && parent.starts_with('/')
        && !name.is_empty()
        && !name.starts_with('.')
    {
        route.set("files.root", text(parent), line);
        route.set("rewrite.regex", replacement("^.*$", &format!("/{}", verbatim(name))), line);
        return true;
    }
    let replaces_prefix = matches!(kind, "" | "^~")
        && (!prefix.ends_with('/') || folder.ends_with('/'))
        && (prefix.ends_with('/') || !prefix.contains('.'))
        && !block.all("alias").is_empty()
        && !route.has("rewrite");
    if !folder.starts_with('/') || folder.contains('$') || (line.is("alias") && !replaces_prefix) {
        line.note(
            LineStatus::Required,
            "files need a fixed, absolute folder, and `alias` a prefix to replace",
        );
        return false;
    }
    route.set("files.root", text(folder), line);
    if line.is("alias") && prefix != "/" {
        route.set("rewrite.strip_prefix", text(canonical(prefix).trim_end_matches('/')), line);
    }
    line.note(LineStatus::Changed, "hidden files and links that leave the folder are not served; index and fallback pages get the headers of the requested URL");
    true
}

fn index(scope: &Scope<'_>, candidates: &[&str], line: &Line, route: &mut Table) {
    if !candidates.contains(&"$uri/") {
        let names = candidates.iter().filter_map(|path| path.strip_prefix("$uri/"));
        return route.set("files.index", list(names.filter(|name| *name == "index.html")), line);
    }
    let lines = scope.all("index");
    let Some(last) = lines.last() else { return };
    let names = lines.iter().flat_map(|line| line.rest(1));
    // nginx passes `index.php` to the location that runs it. Its source must not be served.
    let (pages, others): (Vec<_>, Vec<_>) =
        names.partition(|name| is_page(name) && !name.contains('/'));
    if !others.is_empty() {
        last.note(LineStatus::Required, "only HTML pages can stand for their folder");
    }
    route.set("files.index", list(pages), last);
}

/// The file that nginx serves for an internal request for an HTML page, unless the page has guards
/// that `scope` lacks.
pub(super) fn page_file(scope: &Scope<'_>, path: &str) -> Option<String> {
    let inner = scope.of_path(path).filter(|_| is_page(path) && path.starts_with('/'))?;
    file_of(&inner, path)
        .filter(|_| only_serves_files(&inner, scope, path) && !inner.adds_guards_to(scope))
}

/// Whether nginx serves this page from the `root` in scope.
pub(super) fn is_fallback(scope: &Scope<'_>, path: &str) -> bool {
    page_file(scope, path).is_some()
        && scope.of_path(path).is_some_and(|inner| serves_same_file(scope, &inner, path))
}

/// Whether `inner` responds to an internal request with what `scope` would serve, apart from guards.
pub(super) fn serves_same_file(scope: &Scope<'_>, inner: &Scope<'_>, path: &str) -> bool {
    only_serves_files(inner, scope, path)
        && file_of(inner, path) == file_of(scope, path)
        && media_types::agree(scope, inner, path)
}

fn only_serves_files(inner: &Scope<'_>, from: &Scope<'_>, path: &str) -> bool {
    let location = inner.innermost();
    // The request has already passed the conditions of its own location, and those of the server,
    // but with another path.
    let is_passed = Rc::ptr_eq(location, from.innermost()) || location.is("server");
    let limits_get = location.all("limit_except").iter().any(|line| !line.words().contains(&"GET"));
    let conditions = inner.server().all("if").into_iter().chain(location.all("if"));
    let is_returned = conditions
        .filter_map(returned_paths)
        .any(|paths| paths.covers(&Pattern::exact(path, false)));

    inner.check_known().is_ok()
        && !is_returned
        && location.all("proxy_pass, grpc_pass, return, rewrite").is_empty()
        && location.all(SCRIPTS).is_empty()
        && (is_passed || (location.all("if").is_empty() && !limits_get))
}

fn file_of(scope: &Scope<'_>, path: &str) -> Option<String> {
    let line = scope.last("root, alias")?;
    let rest = if line.is("alias") { path.strip_prefix(parts(scope.innermost()).1)? } else { path };
    let folder = if line.is("alias") { line.word(1) } else { line.word(1).trim_end_matches('/') };
    (folder.starts_with('/') && !folder.contains(['$', '*'])).then(|| format!("{folder}{rest}"))
}

pub(super) fn is_page(path: &str) -> bool {
    !path.contains(['$', '?']) && matches!(path.rsplit_once('.'), Some((_, "html" | "htm")))
}

fn named<'l>(scope: &Scope<'l>, name: &str, line: &Line) -> RuleResult<Scope<'l>> {
    let only_forwards = |inner: &Scope<'_>| {
        let location = inner.innermost();
        !location.all("proxy_pass").is_empty()
            && location.all("return, rewrite, if, limit_except, try_files").is_empty()
    };
    let inner = scope.named(name).filter(only_forwards).ok_or_else(|| {
        Table::closed(line, "the named location must have `proxy_pass`, and no further rules")
    })?;
    inner.check_known()?;
    let differs = |phrases: &&str| {
        scope
            .all(phrases)
            .into_iter()
            .map(Rc::as_ptr)
            .ne(inner.all(phrases).into_iter().map(Rc::as_ptr))
    };
    if GUARDS.iter().any(differs) {
        return Err(Table::closed(line, "files and the named location need the same access rules"));
    }
    if differs(&"add_header") {
        line.note(LineStatus::Changed, "files get the response headers of the named location");
    }
    Ok(inner)
}
