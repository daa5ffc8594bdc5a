//! nginx looks the index page of a folder up anew, so the rules of another location may apply to it.
//!
//! This finds the folders that the locations name. For any other, `files` itself refuses an index
//! page whose own route has further guards.

use std::rc::Rc;

use super::files;
use super::locations::{IndexFolder, parts, pattern};
use super::scope::Scope;
use crate::conditions::{Conditions, Field};
use crate::pattern::Pattern;
use crate::routes::RequestCase;
use crate::table::{RuleResult, Table};

/// The scope of the index page, if the request is for a folder and that scope has further guards.
pub(super) fn guarded_scope<'l>(
    scope: &Scope<'l>,
    case: &mut RequestCase,
) -> RuleResult<Option<Scope<'l>>> {
    let location = scope.innermost();
    if location.all("try_files").pop().is_some_and(|line| !line.words().contains(&"$uri/")) {
        return Ok(None);
    }

    let mut names: Vec<_> = scope.all("index").into_iter().flat_map(|line| line.rest(1)).collect();
    if names.is_empty() {
        names.push("index.html");
    }

    let own_folder = format!("{}/", parts(location).1.trim_end_matches('/'));
    for name in names.into_iter().filter(|name| files::is_page(name)) {
        let mut folders = scope.site.index_folders(scope.server(), name);
        // Unlike a prefix, these may match a folder and not the page in it.
        let example = pattern(location)
            .filter(|_| matches!(parts(location).0, "=" | "~" | "~*"))
            .map(|own| own.example());
        if let Some(path) = example.filter(|path| path.starts_with('/') && path.ends_with('/')) {
            folders.push(IndexFolder { path, has_subfolders: false, is_example: true });
        }

        for IndexFolder { mut path, has_subfolders, is_example } in folders {
            if has_subfolders
                && !parts(location).0.starts_with('~')
                && own_folder.starts_with(&path)
            {
                path.clone_from(&own_folder);
            }
            let page = format!("{path}{name}");
            let inner =
                scope.of_path(&page).filter(|inner| files::serves_same_file(scope, inner, &page));
            if inner.as_ref().is_some_and(|inner| !inner.adds_guards_to(scope)) {
                continue;
            }

            let mut paths = vec![Pattern::exact(&path, false)];
            paths.extend(has_subfolders.then(|| Pattern::around(&path, "/", false)));
            let is_own =
                scope.of_path(&path).is_some_and(|found| Rc::ptr_eq(found.innermost(), location));
            if is_example && is_own && inner.is_none() {
                // `files` recognises guards, but not another handler.
                paths = vec![Pattern::around("", "/", false)];
            }

            let requests: Vec<_> =
                paths.into_iter().map(|path| Conditions::text(Field::Path, path)).collect();
            if case.holds(&requests, location) {
                // A route cannot have two guards of one kind.
                let why = format!(
                    "nginx passes {page} to a location with other rules, so its folder is not served"
                );
                let inner = inner.filter(|_| !scope.has_guards());
                return inner.map(Some).ok_or_else(|| Table::closed(location, &why));
            }
        }
    }
    Ok(None)
}
