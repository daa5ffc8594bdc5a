//! `file_server` and `handle_errors`.

use super::php::is_script;
use crate::caddy::request::{Action, EMPTY_ROOT, Flow, Request, unsupported};
use crate::caddy::syntax::{arguments, file_of};
use crate::draft::hidden_files::is_private;
use crate::pattern::path_regex;
use crate::statement::{Line, Status, flattened};
use crate::table::{Key, Table};
use crate::values::list;

/// The errors for which a page such as `/{err.status_code}.html` is looked for.
const ERROR_STATUSES: [&str; 8] = ["401", "403", "404", "413", "500", "502", "503", "504"];

pub(in crate::caddy) fn file_server(
    arguments: &[&str],
    line: &Line,
    request: &mut Request<'_>,
) -> Flow {
    let own_root = line.all("root").pop().map(|option| option.word(1));
    let root = request
        .root(own_root, line)
        .ok_or_else(|| Table::closed(line, "the root must be a fixed folder"))?;

    let passes_on = !line.all("pass_thru").is_empty();
    if passes_on
        && !request
            .try_files(&["{path}", "{path}/"], own_root, line)
            .ok_or_else(|| unsupported(line))?
    {
        return Ok(());
    }
    // A route with `php` would run a script that no `php_fastcgi` has taken.
    if root == EMPTY_ROOT
        || is_hidden(&root, line, request)?
        || (request.site.has_php && is_script(line, request))
    {
        return if passes_on { Ok(()) } else { Err(Table::response(404, line).into()) };
    }

    // These candidates name files that the request does not.
    let suffixes = request.file_test.iter().flat_map(|test| &test.suffixes);
    let mut pages = suffixes
        .filter(|suffix| !suffix.ends_with(".php"))
        .filter_map(|suffix| suffix.rsplit_once('.'));
    let hidden: Vec<_> = line.all("hide").into_iter().flat_map(|option| option.rest(1)).collect();
    if pages.any(|(_, extension)| {
        hidden.iter().any(|name| name.ends_with(extension) || name.ends_with(['*', '?']))
    }) {
        return Err(Table::closed(line, "a candidate of `try_files` may be hidden").into());
    }

    let mut route = Table::default();
    route.set(key!("files.root"), root, line);
    route.set(key!("files.index"), list(index_pages(line)), line);
    route.set(key!("files.precompressed"), false, line);
    if arguments == ["browse"] {
        route.set(key!("files.listing"), true, line);
    }

    for option in line.children() {
        match option.words()[..] {
            ["precompressed", ..] => route.set(key!("files.precompressed"), true, option),
            ["browse", ..] => {
                route.set(key!("files.listing"), true, option);
                option.note(Status::Changed, "the listing has Evenkeel's layout");
            }
            ["root" | "index" | "hide" | "pass_thru", ..] => route.cite(option),
            ["disable_canonical_uris" | "etag_file_extensions", ..] => {
                option.note(Status::Missing, "there is no such setting");
            }
            _ => return Err(unsupported(option).into()),
        }
    }

    line.note(Status::Changed, "names with a leading dot, and links out of the root, are not served; see docs/guides/static-files.md");
    if !request.uri.has_original_path() && !request.uri.names_file() {
        line.note(
            Status::Changed,
            "after a rewrite, a folder is served without a redirect to its final slash",
        );
    }
    Err(Action::Files(route))
}

/// Without scripts, and without the names that `hide` has for any folder.
fn index_pages(line: &Line) -> Vec<&str> {
    let hidden = line.all("hide").into_iter().flat_map(|option| option.rest(1));
    let hidden: Vec<_> = hidden
        .filter_map(|path| path_regex(&format!("^{}$", glob(path.rsplit('/').next()?)), false))
        .collect();

    let mut names =
        line.all("index").pop().map_or(vec!["index.html", "index.txt"], |option| option.rest(1));
    if names.extract_if(.., |name| hidden.iter().any(|pattern| pattern.matches(name))).count() > 0 {
        line.note(
            Status::Changed,
            "an index file whose name may match `hide` is not used as the index page of any folder",
        );
    }
    names.retain(|name| !name.ends_with(".php"));
    names
}

/// As a regular expression.
fn glob(name: &str) -> String {
    regex_syntax::escape(name).replace(r"\*", "[^/]*").replace(r"\?", "[^/]")
}

/// Caddy also hides its own configuration.
fn is_hidden(root: &str, line: &Line, request: &mut Request<'_>) -> Flow<bool> {
    let source = request.site.source;
    let own_files = [line, request.site.block].map(|line| source.absolute(file_of(line)));
    let listed = line.all("hide").into_iter().flat_map(|option| option.rest(1));

    for name in listed.chain(own_files.iter().map(String::as_str)) {
        let path = source.absolute(name).replace("/./", "/");
        let regex = match path.strip_prefix(root.trim_end_matches('/')) {
            _ if name.contains(['[', '{', '\\']) || name.contains("..") => {
                return Err(unsupported(line).into());
            }
            _ if !name.contains('/') && is_private(name) => continue,
            _ if !name.contains('/') => format!("/{}(?:$|/)", glob(name)),
            Some(below) => format!("^{}(?:$|/)", glob(below.trim_end_matches('/'))),
            None if name.contains(['*', '?']) || root.starts_with(&path) => {
                return Err(unsupported(line).into());
            }
            None => continue,
        };

        if request.case.has_path(&path_regex(&regex, false).ok_or_else(|| unsupported(line))?, line)
        {
            return Ok(true);
        }
    }
    Ok(false)
}

/// The keys for the `handle_errors` blocks of a site that only serve a page.
pub(in crate::caddy) fn error_pages(request: &mut Request<'_>) -> Table {
    let mut table = Table::default();

    for block in request.site.block.all("handle_errors") {
        let statuses =
            if block.word(1).is_empty() { ERROR_STATUSES.to_vec() } else { block.rest(1) };
        let pages: Vec<_> = statuses
            .into_iter()
            .filter_map(|status| Some((status, error_page(status, block, request)?)))
            .collect();
        for (status, file) in &pages {
            table.set(Key::named(key!("errors.pages.NAME"), status), file, block);
        }

        if !pages.is_empty() {
            block.children().iter().for_each(|line| drop(line.cite()));
            block.note(
                Status::Changed,
                "only browsers get the page, and a change to it needs a reload",
            );
        } else if flattened(block.children())
            .iter()
            .any(|line| line.is("reverse_proxy, php_fastcgi, redir, status"))
        {
            block.note(
                Status::Required,
                "only error pages are translated; `next_route` can pass a request to another route",
            );
        } else {
            block.note(
                Status::Missing,
                "errors get Evenkeel's pages; see docs/guides/error-pages.md",
            );
        }
    }
    table
}

fn error_page(status: &str, block: &Line, request: &mut Request<'_>) -> Option<String> {
    let is_plain = |line: &Line| {
        line.is("root, rewrite, file_server") && line.block.is_none() && arguments(line).0.is_none()
    };
    if !block.children().iter().all(is_plain) || block.all("file_server").is_empty() {
        return None;
    }

    let root = [block, request.site.block]
        .into_iter()
        .flat_map(|outer| outer.all("root"))
        .find(|line| is_plain(line))?;
    let root = request.root(arguments(root).1.pop(), root)?;
    request.variables.insert("err.status_code".to_owned(), status.to_owned());
    let page = request.constant(arguments(block.all("rewrite").first()?).1.first()?, block)?;

    let file = format!("{root}/{}", page.trim_start_matches('/'));
    request.site.source.files(&file).is_ok_and(|found| found.len() == 1).then_some(file)
}
