//! Combines what happens to a request if its file exists with what happens if the file is missing.

use crate::statement::{Line, Status};
use crate::table::{NextRoute, PATH_REWRITES, Table};

/// `fallback` is the one file that `missing` serves, if it does that.
pub(in crate::nginx) fn join(
    mut found: Table,
    missing: Table,
    fallback: Option<String>,
    test: &Line,
) -> Table {
    let agree = |keys: &[&str]| found.part(keys) == missing.part(keys);
    let is_same = agree(&[""]) && missing.next_routes.is_empty();

    if is_same || (found.has(key!("files")) && missing.status() == Some(404)) {
        found.cite_all(&missing);
        return found;
    }
    if found.is_rejection() || (found.has(key!("files")) && missing.is_rejection()) {
        test.note(
            Status::Changed,
            "where a rule rejects the request, a missing file may get another status",
        );
        found.cite_all(&missing);
        return found;
    }

    // The other keys of `forward_auth` only say which headers a target gets.
    let mut guards = evenkeel_config::guard_keys();
    guards.retain(|guard| *guard != key!("forward_auth"));
    guards.extend([key!("forward_auth.pool"), key!("forward_auth.path")]);
    if !guards.iter().all(|guard| !found.has(guard) || agree(&[guard])) {
        return Table::closed(test, "the last resort of files needs at least their access rules");
    }

    if let Some(file) = fallback
        && agree(&guards)
        && agree(&[key!("files.root"), key!("files.types")])
    {
        found.set(key!("files.fallback"), file, test);
        found.cite_all(&missing);
        return found;
    }

    let joined = if agree(&guards) { files_before_pool(&found, &missing) } else { None };
    let has_only_files = found.has(key!("files")) && !found.has(key!("pool"));
    let has_index_scripts =
        found.has(key!("php")) && found.string(key!("fastcgi.script")) == Some("none");

    match joined {
        Some(joined)
            if !has_only_files || found.has(key!("internal")) || missing.has(key!("fastcgi")) =>
        {
            joined
        }
        // A route with only files keeps the next route from running the scripts in its folder.
        _ if (has_only_files || has_index_scripts) && !missing.has(key!("php")) => {
            if has_index_scripts {
                test.note(
                    Status::Changed,
                    "a 404 from an index script also counts as a missing file",
                );
            }
            found.hand_over(NextRoute {
                statuses: vec![404],
                table: missing,
                joined,
                line: test.clone(),
            });
            found
        }
        _ => Table::closed(
            test,
            "a route can only serve the file that it has looked for, and a missing file cannot lead to a script of the client's choice",
        ),
    }
}

/// One route whose pool gets the requests without a file, if that means the same.
fn files_before_pool(found: &Table, missing: &Table) -> Option<Table> {
    let agree = |keys: &[&str]| found.part(keys) == missing.part(keys);
    let runs_script = missing.has(key!("fastcgi.script")) && !missing.has(key!("php"));

    // A fixed script does not read the rewritten path.
    let has_same_path = runs_script || agree(&PATH_REWRITES);
    let has_same_pool = !found.has(key!("pool"))
        || (runs_script && agree(&[key!("pool"), key!("fastcgi.root"), key!("fastcgi.params")]));
    let has_only_pool = missing.has(key!("pool")) && !missing.has(key!("files"));
    if !found.has(key!("files")) || !has_only_pool || !has_same_path || !has_same_pool {
        return None;
    }

    let mut joined = missing.clone();
    joined.add_local_headers(found);
    joined.extend(&found.part(&[key!("files"), key!("php")]));
    joined.extend(&found.part(&PATH_REWRITES));
    joined.cite_lines(found);
    Some(joined)
}
