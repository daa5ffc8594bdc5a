//! `root`, `alias`, `index` and `try_files`.

use std::rc::Rc;

use super::media_types;
use crate::nginx::directives::SCRIPTS;
use crate::nginx::locations::{canonical, parts, returned_paths};
use crate::nginx::scope::Scope;
use crate::nginx::uri::NewUri;
use crate::nginx::variables::{NEW_PATH, Variables, template};
use crate::pattern::Pattern;
use crate::request_set::{Field, RequestSet};
use crate::routes::RequestCase;
use crate::statement::{Line, Source, Status, flattened};
use crate::table::{RuleResult, Table};
use crate::values::list;

/// What `try_files` looks for before its last resort.
#[derive(Default)]
pub(in crate::nginx) struct Candidates {
    /// What precedes `$uri` in each.
    prefix: Option<String>,
    has_uri: bool,
    /// What precedes each plain `$uri`.
    places: Vec<String>,
    /// `$uri/`.
    pub(in crate::nginx) has_folder: bool,
    index: Vec<String>,
    extensions: Vec<String>,
    /// A file that is named without `$uri`.
    other: Option<String>,
    /// Whether `other` exists, so that no request gets to the last resort.
    pub(in crate::nginx) always_finds: bool,
}

impl Candidates {
    /// `only` limits them to one entry of the line.
    pub(in crate::nginx) fn new(
        tries: Option<&Line>,
        only: Option<&str>,
        scope: &Scope<'_>,
        variables: &mut Variables<'_, '_>,
    ) -> RuleResult<Self> {
        let Some(line) = tries else {
            return Ok(Self { has_uri: true, has_folder: true, ..Self::default() });
        };
        let mut words = line.rest(1);
        let last_resort = words.pop().unwrap_or_default();
        words.retain(|word| only.is_none_or(|only| *word == only));

        let folder = scope.last("root, alias");
        let is_in_regex =
            scope.owner("root, alias").is_some_and(|owner| parts(owner).0.starts_with('~'));
        if is_in_regex && folder.is_some_and(|folder| folder.is("alias")) && words != [""] {
            return Err(Table::closed(
                line,
                "in a location with a regular expression, nginx appends these names to the whole `alias`",
            ));
        }
        let folder = folder.and_then(|folder| variables.expand(folder.word(1)));

        let mut all = Self::default();
        for (at, word) in words.iter().enumerate() {
            let path = variables.expand(word).map(|path| path.replace("${new_uri}", "${uri}"));
            // A route looks for its fallback with each request, and responds with 404 without it.
            let is_fallback = at + 1 == words.len() && last_resort == "=404";
            let added = match path {
                Some(path) if is_fallback || path.contains('$') => all.add(&path, line),
                Some(path) => {
                    let exists = folder
                        .as_ref()
                        .map_or(Some(false), |folder| has_file(folder, &path, scope.site.source));
                    all.add_fixed(&path, exists, last_resort, line)
                }
                None => None,
            };

            if added.is_none() {
                line.note(Status::Required, "a route can try `$uri` in several folders, or with extensions and index files in a single folder, and then one fallback file");
            }
            if all.always_finds {
                break;
            }
        }
        Ok(all)
    }

    /// Adds a file without variables. `exists` is `None` if this machine lacks the folder.
    fn add_fixed(
        &mut self,
        path: &str,
        exists: Option<bool>,
        last_resort: &str,
        line: &Line,
    ) -> Option<()> {
        // A page that precedes the regular content is a switch, which comes and goes.
        let is_first_page = is_page(path) && !self.has_uri;
        if is_first_page || path.contains("maintenance") {
            line.note(
                Status::Required,
                &format!("only the import looks for {path}; see docs/guides/maintenance.md"),
            );
        }

        match exists {
            Some(true) => {
                line.note(
                    Status::Changed,
                    &format!("{path} exists, so what follows it is never tried"),
                );
                self.always_finds = true;
                return self.add(path, line);
            }
            None if last_resort.starts_with('=') => return self.add(path, line),
            None if self.has_uri => line.note(
                Status::Required,
                &format!("the result depends on whether {path} exists; import where the files are"),
            ),
            // Such a name is usually a placeholder.
            _ => line.note(Status::Changed, &format!("{path} is taken not to exist")),
        }
        Some(())
    }

    fn add(&mut self, path: &str, line: &Line) -> Option<()> {
        let Some((prefix, suffix)) = path.split_once("${uri}") else {
            let is_usable = self.other.is_none() && !(self.has_uri && path.contains('$'));
            return is_usable.then(|| self.other = Some(path.to_owned()));
        };

        let prefix = prefix.trim_end_matches('/');
        if path.matches('$').count() > 1 || self.other.is_some() {
            return None;
        }
        if suffix.is_empty() && !self.places.iter().any(|known| known == prefix) {
            self.places.push(prefix.to_owned());
        }

        // Only the file itself can be looked for in several places, which are then below the root.
        let first = self.prefix.get_or_insert_with(|| prefix.to_owned());
        if first != prefix {
            let has_only_files =
                !self.has_folder && self.index.is_empty() && self.extensions.is_empty();
            let is_plain = suffix.is_empty() || prefix.is_empty();
            if !is_plain || !(first.is_empty() || has_only_files) || prefix.contains("/.") {
                return None;
            }
            first.clear();
        }
        match suffix.split_at_checked(1) {
            None => self.has_uri = true,
            Some(("/", "")) => self.has_folder = true,
            Some(("/", name)) if is_page(name) && !name.contains('/') => {
                line.note(Status::Changed, "a folder is redirected to its URL with a final slash");
                self.index.push(name.to_owned());
            }
            Some((".", name)) if name != "php" && name.chars().all(char::is_alphanumeric) => {
                self.extensions.push(name.to_owned());
            }
            _ => return None,
        }
        Some(())
    }
}

/// The entries of a `try_files` before its last resort, if each has a group such as `$1`.
pub(in crate::nginx) fn names_by_groups(line: &Line) -> Vec<&str> {
    let has_group =
        |word: &&str| word.split('$').skip(1).any(|rest| rest.starts_with(char::is_numeric));

    let mut words = line.rest(1);
    words.pop();
    if words.iter().all(has_group) { words } else { Vec::new() }
}

/// Returns `None` if the folder is not on this machine.
fn has_file(folder: &str, path: &str, source: &dyn Source) -> Option<bool> {
    source.names_in(folder)?;

    let file = format!("{folder}{path}");
    let (parent, name) = file.rsplit_once('/')?;
    let names = source.names_in(parent).unwrap_or_default();
    Some(names.iter().any(|own| own == name) && !source.is_folder(&file))
}

/// Makes the route serve these files, if the scope has a folder. Returns the path in the root of the
/// one file that all requests get, if there is one.
pub(in crate::nginx) fn serve(
    scope: &Scope<'_>,
    tried: &Candidates,
    line: &Line,
    variables: &mut Variables<'_, '_>,
    route: &mut Table,
) -> RuleResult<Option<String>> {
    let Some(folder) = scope.last("root, alias") else { return Ok(None) };
    let mut uri = variables.uri.clone();
    match (&tried.other, tried.has_uri) {
        (None, false)
            if tried.has_folder
                && tried.extensions.is_empty()
                && line.words().pop() == Some("=404") =>
        {
            if !variables.case.has_path(&Pattern::around("", "/", false), line) {
                line.note(Status::Required, "a folder is served only if its URL ends with a slash");
                return Err(Table::response(404, line));
            }
        }
        (None, false) if tried.prefix.is_some() => {
            return Err(Table::closed(line, "a route also tries `$uri` itself"));
        }
        (None, false) => return Ok(None),
        (Some(path), false) => uri = Some(named_file(path, line, variables)?),
        (_, true) => {}
    }

    let fixed =
        set_root(scope, tried.prefix.as_deref().unwrap_or_default(), uri, variables, route)?;
    if !route.has(key!("files")) {
        return Ok(None);
    }

    if tried.has_folder
        && fixed.is_none()
        && folder.is("alias")
        && route.has(key!("rewrite.regex"))
        && scope.last("internal").is_none()
        && variables.groups.as_ref().is_some_and(has_open_end)
    {
        folder.note(
            Status::Required,
            "a folder is not redirected to its final slash, which breaks relative links",
        );
    }

    index(scope, tried, line, route);
    if tried.places.iter().any(|place| Some(place) != tried.prefix.as_ref()) {
        let places = tried.places.iter().map(|place| place.strip_prefix('/').unwrap_or("."));
        route.set(key!("files.search"), list(places), line);
    }
    if !tried.extensions.is_empty() {
        route.set(key!("files.extensions"), list(&tried.extensions), line);
    }
    if let Some(path) = tried.other.as_ref().filter(|_| tried.has_uri) {
        route.set(key!("files.fallback"), path, line);
    }
    if let Some(line) = scope.on("autoindex").filter(|_| tried.has_folder) {
        route.set(key!("files.listing"), true, line);
    }

    media_types::translate(scope, folder, route);
    // `NAME.gz` may have other access rules than `NAME`.
    let precompressed = scope.on("gzip_static").or(scope.on("brotli_static"));
    let cited = precompressed.unwrap_or(folder);
    route.set(key!("files.precompressed"), precompressed.is_some(), cited);
    Ok(fixed)
}

/// Returns false if the paths have a fixed end, such as an extension, and so name no folders.
fn has_open_end(paths: &Pattern) -> bool {
    let example = paths.example();
    ["a", "/a"].iter().any(|end| paths.matches(&format!("{example}{end}")))
}

/// An expanded path, which may have the groups of its location.
fn named_file(path: &str, line: &Line, variables: &Variables<'_, '_>) -> RuleResult<NewUri> {
    let groups = variables.groups.clone().filter(|_| variables.uri.is_none());
    let path = template(path, groups.is_some()).filter(|path| !path.contains(NEW_PATH));
    let path = path.ok_or_else(|| Table::closed(line, "this path cannot be expressed"))?;

    let groups = groups.unwrap_or_else(|| Pattern::around("", "", false));
    Ok(NewUri { groups, path, query: String::new(), drops_query: false, line: line.clone() })
}

/// Whether the prefix of a location ends between two segments of the request's path. Otherwise
/// `strip_prefix` keeps it, so with `/a`, `/admin` would name the file of `/a/admin`.
fn ends_at_segment(location: &Line, case: &mut RequestCase) -> bool {
    let prefix = parts(location).1;
    let paths = [Pattern::exact(prefix, false), Pattern::around(&format!("{prefix}/"), "", false)];
    prefix.ends_with('/')
        || case.holds(&paths.map(|path| RequestSet::text(Field::Path, path)), location)
}

/// Sets `files.root` if there is a folder that can be served, and the rewrite that leads into it.
/// Returns the path in it, if that is fixed.
pub(super) fn set_root(
    scope: &Scope<'_>,
    subfolder: &str,
    mut uri: Option<NewUri>,
    variables: &mut Variables<'_, '_>,
    route: &mut Table,
) -> RuleResult<Option<String>> {
    let Some((line, owner)) = scope.last("root, alias").zip(scope.owner("root, alias")) else {
        return Ok(None);
    };
    let mut folder = variables.expand(line.word(1)).unwrap_or_default() + subfolder;
    let mut is_usable = true;
    let mut stripped = None;

    match parts(owner) {
        _ if line.is("root") => {}
        // It names the whole file.
        ("=" | "~" | "~*", _) => {
            let end = folder.split('$').next().and_then(|fixed| fixed.rfind('/')).unwrap_or(0);
            is_usable = Rc::ptr_eq(owner, scope.innermost()) && !folder[end..].starts_with("/.");
            uri = Some(named_file(&folder.split_off(end), line, variables)?);
        }
        (_, prefix) => {
            let stem = canonical(prefix).trim_end_matches('/').to_owned();
            is_usable = subfolder.is_empty() && (folder.ends_with('/') || !prefix.ends_with('/'));
            match &mut uri {
                Some(uri) => {
                    uri.path = uri.path.strip_prefix(&stem).unwrap_or(&uri.path).to_owned();
                }
                None if folder.rsplit('/').next().is_some_and(|name| {
                    name.contains('.') && prefix.ends_with(name.rsplit('.').next().unwrap_or(name))
                }) =>
                {
                    if !variables.case.has_path(&Pattern::exact(prefix, false), line) {
                        return Err(Table::response(404, line));
                    }
                    uri = Some(named_file(
                        &folder.split_off(folder.rfind('/').unwrap_or(0)),
                        line,
                        variables,
                    )?);
                }
                None if !ends_at_segment(owner, variables.case) => {
                    return Err(Table::response(404, line));
                }
                None => stripped = Some(stem).filter(|stem| !stem.is_empty()),
            }
            is_usable &= variables.uri.as_ref().is_none_or(|uri| uri.path.starts_with(prefix));
        }
    }

    if !is_usable || !folder.starts_with('/') || folder.contains('$') {
        line.note(Status::Required, "files need a fixed, absolute folder, and an `alias` must end with `/` if its location does");
        return Ok(None);
    }
    line.note(Status::Changed, "hidden files and links that leave the folder are not served; index and fallback pages get the headers of the requested URL");

    route.set(key!("files.root"), folder, line);
    stripped.into_iter().for_each(|prefix| route.set(key!("rewrite.strip_prefix"), prefix, line));
    uri.iter().for_each(|uri| uri.write_path(route));
    Ok(uri.and_then(|uri| uri.fixed_path().map(str::to_owned)))
}

fn index(scope: &Scope<'_>, tried: &Candidates, line: &Line, route: &mut Table) {
    let mut pages: Vec<_> = tried.index.iter().map(String::as_str).collect();
    let lines = scope.all("index");
    if tried.has_folder && lines.is_empty() {
        pages.push("index.html");
    }

    for line in lines.iter().filter(|_| tried.has_folder) {
        route.cite(line);
        for name in line.rest(1) {
            match name {
                _ if name.contains('/') => line.note(
                    if is_last_resort(scope, name) { Status::Changed } else { Status::Required },
                    "a folder without an index file is treated like a missing file",
                ),
                _ if is_page(name) => pages.push(name),
                // nginx passes it to the location that runs it. Its source must not be served.
                _ if is_script(name) => {}
                _ => line.note(
                    Status::Required,
                    "only HTML pages and PHP scripts can stand for their folder",
                ),
            }
        }
    }

    pages.dedup();
    if pages != ["index.html"] {
        route.set(key!("files.index"), list(pages), line);
    }
}

/// Whether the server also sends the requests for missing files to this URI.
fn is_last_resort(scope: &Scope<'_>, uri: &str) -> bool {
    let lines = flattened(scope.server().children());
    lines.iter().any(|line| line.is("try_files") && line.words().pop() == Some(uri))
}

pub(super) fn is_script(name: &str) -> bool {
    !name.contains(['$', '/']) && name.as_bytes().ends_with(b".php")
}

/// The file that nginx serves for an internal request for an HTML page, unless the page has guards
/// that `scope` lacks.
pub(in crate::nginx) fn page_file(scope: &Scope<'_>, path: &str) -> Option<String> {
    let inner = scope.of_path(path).filter(|_| is_page(path) && path.starts_with('/'))?;
    file_of(&inner, path)
        .filter(|_| only_serves_files(&inner, scope, path) && !inner.adds_guards_to(scope))
}

/// Whether nginx serves this page from the `root` in scope.
pub(in crate::nginx) fn is_fallback(scope: &Scope<'_>, path: &str) -> bool {
    page_file(scope, path).is_some()
        && scope.of_path(path).is_some_and(|inner| serves_same_file(scope, &inner, path))
}

/// Whether `inner` responds to an internal request with what `scope` would serve, apart from guards.
pub(in crate::nginx) fn serves_same_file(scope: &Scope<'_>, inner: &Scope<'_>, path: &str) -> bool {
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

pub(in crate::nginx) fn is_page(path: &str) -> bool {
    !path.contains(['$', '?']) && matches!(path.rsplit_once('.'), Some((_, "html" | "htm")))
}
