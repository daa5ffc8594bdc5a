//! Finds files that the original serves, and that we hide because a name begins with a dot.

use std::collections::BTreeMap;

use super::DraftConfig;
use crate::pattern::Pattern;
use crate::request_set::Field;
use crate::routes::Route;
use crate::statement::{Source, Status};
use crate::values::strings;

/// The files of tools and servers. Most roots have some, and serving them is a leak.
pub(crate) const PRIVATE_NAMES: [&str; 12] = [
    ".git*",
    ".hg*",
    ".svn",
    ".ht*",
    ".env*",
    ".user.ini",
    ".DS_Store",
    "._*",
    ".keep",
    ".nojekyll",
    ".editorconfig",
    ".dockerignore",
];

pub(crate) fn is_private(name: &str) -> bool {
    PRIVATE_NAMES.iter().any(|own| {
        *own == name || own.strip_suffix('*').is_some_and(|prefix| name.starts_with(prefix))
    })
}

impl DraftConfig {
    pub(crate) fn note_hidden_files(&self, source: &dyn Source) {
        let mut by_root = BTreeMap::new();

        for listener in &self.listeners {
            let of_sites = listener.sites.iter().map(|site| &site.routes);
            for routes in of_sites.chain([&listener.routes]) {
                for (at, route) in routes.iter().enumerate() {
                    let Some(root) = route.table.string(key!("files.root")) else { continue };
                    let Some(line) = route.table.line(key!("files.root")) else { continue };
                    // An internal route sends hidden files too.
                    if route.table.has(key!("internal")) {
                        continue;
                    }

                    let found = by_root
                        .entry(root)
                        .or_insert_with(|| source.hidden_files(root, is_private));
                    let problem = match found {
                        Ok(files) => match hidden_path(routes, at, files) {
                            Some(path) => format!("{path} would not be served"),
                            None => continue,
                        },
                        Err(why) => format!("some files may not be served ({why})"),
                    };
                    line.note(Status::Required, &format!("{problem}: names with a leading dot are hidden; rename them, or deny them in the original"));
                }
            }
        }
    }
}

/// A hidden path in the root that `routes[at]` names itself, or one of `files` that it would serve.
fn hidden_path(routes: &[Route], at: usize, files: &[String]) -> Option<String> {
    let route = &routes[at];
    let example = route.when.texts.get(&Field::Path).map(Pattern::example).unwrap_or_default();
    let stripped = route.table.string(key!("rewrite.strip_prefix")).unwrap_or_default();
    let added = route.table.string(key!("rewrite.add_prefix")).unwrap_or_default();
    let rewrite = route.table.value(key!("rewrite.regex")).map(strings).unwrap_or_default();

    let mut prefixes = vec![stripped];
    match rewrite[..] {
        [_, to] if is_hidden(to) => return Some(to.to_owned()),
        // All requests get one fixed file.
        [from, to] if from.ends_with('$') && !to.contains('{') => return None,
        // A rewrite cannot be inverted, so any leading segments may have been removed.
        [_, _] => prefixes.extend(example.match_indices('/').map(|(end, _)| &example[..end])),
        _ => {
            let named = route.when.texts.get(&Field::Path).map(|paths| paths.affix(false));
            let named = named.unwrap_or_default().trim_end().to_owned();
            if named.get(stripped.len()..).is_some_and(is_hidden) {
                return Some(named);
            }
        }
    }

    let is_served = |file: &&String| {
        let Some(rest) = file.strip_prefix(added.trim_end_matches('/')) else { return false };
        prefixes.iter().any(|prefix| takes(routes, at, &format!("{prefix}{rest}")))
    };
    files.iter().find(is_served).cloned()
}

/// Whether a request for this path can reach `routes[at]`.
fn takes(routes: &[Route], at: usize, path: &str) -> bool {
    let route = &routes[at];
    let requests = route.requests_for(path);
    let first =
        routes.iter().position(|own| !own.when.is_handed_over && own.when.covers(&requests));

    if route.when.is_handed_over {
        first.is_none_or(|first| routes[first].table.has(key!("next_route")))
    } else {
        first == Some(at)
    }
}

/// The path may be only the beginning of one, so `/.well` is not hidden.
fn is_hidden(path: &str) -> bool {
    path.split('/')
        .any(|name| name.starts_with('.') && !".well-known".starts_with(name) && !is_private(name))
}
