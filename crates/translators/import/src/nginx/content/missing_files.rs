//! Only a running balancer knows whether a file exists. So the rules run once for each answer, and
//! this joins both results into one route.

use crate::statement::{Line, Status};
use crate::table::{PATH_REWRITES, Table};

/// `fallback` is the one file that `missing` serves, if it does that.
pub(in crate::nginx) fn join(
    mut found: Table,
    mut missing: Table,
    fallback: Option<String>,
    test: &Line,
) -> Table {
    let agree = |keys: &[&str]| found.part(keys) == missing.part(keys);
    let runs_script = missing.has(key!("fastcgi.script")) && !missing.has(key!("php"));

    if agree(&[""]) || (found.has(key!("files")) && missing.status() == Some(404)) {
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
    if !agree(&guards) {
        return Table::closed(test, "files and their last resort need the same access rules");
    }

    if let Some(file) = fallback
        && agree(&[key!("files.root"), key!("files.types")])
    {
        found.set(key!("files.fallback"), file, test);
        found.cite_all(&missing);
        return found;
    }

    // A fixed script does not read the rewritten path.
    let has_same_path = runs_script || agree(&PATH_REWRITES);
    let has_same_pool = !found.has(key!("pool"))
        || (runs_script && agree(&[key!("pool"), key!("fastcgi.root"), key!("fastcgi.params")]));
    if !found.has(key!("files"))
        || !missing.has(key!("pool"))
        || missing.has(key!("files"))
        || !has_same_path
        || !has_same_pool
    {
        return Table::closed(
            test,
            "a request for a missing file can only go to another file in the same folder, to one fixed script, or to a target with its path unchanged",
        );
    }

    missing.add_local_headers(&found);
    missing.extend(&found.part(&[key!("files"), key!("php")]));
    missing.extend(&found.part(&PATH_REWRITES));
    missing.cite_lines(&found);
    missing
}
