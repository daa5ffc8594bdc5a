//! `types` and `default_type`. They decide whether a browser runs an uploaded file as a page.

use std::collections::BTreeMap;

use crate::nginx::locations::parts;
use crate::nginx::scope::Scope;
use crate::nginx::syntax::is_implied;
use crate::statement::{Line, Status};
use crate::table::Table;
use crate::values::inline_table;

/// What nginx knows without `types`.
const BUILT_IN: [(&str, &str); 3] =
    [("gif", "image/gif"), ("html", "text/html"), ("jpg", "image/jpeg")];

/// Sets the types of a route that serves the files of `folder`, a `root` or an `alias`.
pub(in crate::nginx) fn translate(scope: &Scope<'_>, folder: &Line, route: &mut Table) {
    let default_line = scope.last("default_type");
    let mut default = default_line.map(|line| line.word(1));
    if !is_implied(scope.site.top) {
        default.get_or_insert("text/plain");
    }

    let mut types = by_extension(scope);
    if let ("=", path) = parts(scope.innermost())
        && folder.is("alias")
    {
        // nginx takes the extension from the URL, and we take it from the file.
        if extension(path) != extension(folder.word(1)) {
            let known = types.replace(BTreeMap::new()).unwrap_or_else(built_in);
            default = known.get(&extension(path)).copied().or(default);
        }
    }

    if let Some(types) = types {
        route.set(key!("files.types"), inline_table(types), scope.last("types").unwrap_or(folder));
    } else {
        folder.note(Status::Changed, "this file has no `types`, so Evenkeel's own apply; import the whole nginx.conf to keep those of nginx");
    }
    match default.filter(|default| !default.is_empty()) {
        // That is our default too.
        Some("application/octet-stream") => route.cite(default_line.unwrap_or(folder)),
        Some(default) => {
            route.set(key!("files.default_type"), default, default_line.unwrap_or(folder));
        }
        None => {}
    }
}

/// Whether a file has the same type in both scopes.
pub(in crate::nginx) fn agree(one: &Scope<'_>, other: &Scope<'_>, path: &str) -> bool {
    let type_in = |scope: &Scope<'_>| {
        let listed = by_extension(scope).unwrap_or_else(built_in).remove(&extension(path));
        listed.or(scope.last("default_type").map(|line| line.word(1))).map(str::to_owned)
    };
    type_in(one) == type_in(other)
}

/// `None` if they are in a part of the configuration that was not imported.
fn by_extension<'l>(scope: &Scope<'l>) -> Option<BTreeMap<String, &'l str>> {
    let blocks = scope.all("types");
    if blocks.is_empty() {
        return (!is_implied(scope.site.top)).then(built_in);
    }

    let mut types = BTreeMap::new();
    for entry in
        blocks.into_iter().flat_map(|block| block.children()).filter(|entry| !entry.is("include"))
    {
        // nginx compares only what follows the last dot.
        let names =
            entry.rest(1).into_iter().filter(|name| !name.is_empty() && !name.contains(['.', '/']));
        types.extend(names.map(|name| (name.to_ascii_lowercase(), entry.word(0))));
    }
    Some(types)
}

fn built_in<'l>() -> BTreeMap<String, &'l str> {
    BUILT_IN.map(|(name, kind)| (name.to_owned(), kind)).into()
}

fn extension(path: &str) -> String {
    let name = path.rsplit('/').next().unwrap_or_default();
    name.rsplit_once('.').map(|(_, last)| last.to_ascii_lowercase()).unwrap_or_default()
}
