//! Only a running balancer knows whether a file exists. So the rules run once for each answer, and
//! this joins both results into one route.

use crate::statement::{Line, LineStatus};
use crate::table::{PATH_REWRITES, Table};
use crate::values::text;

const GUARDS: [&str; 6] =
    ["allow", "deny", "basic_auth", "forward_auth.pool", "forward_auth.path", "internal"];

/// `fallback` is the one file that `missing` serves, if it does that.
pub(in crate::nginx) fn join(
    mut found: Table,
    mut missing: Table,
    fallback: Option<String>,
    test: &Line,
) -> Table {
    let agree = |keys: &[&str]| found.part(keys).content() == missing.part(keys).content();
    let rejects =
        |route: &Table| route.value("respond.status").is_some_and(|status| status >= "400");
    let runs_script = missing.has("fastcgi.script") && !missing.has("php");

    if agree(&[""]) || (found.has("files") && missing.value("respond.status") == Some("404")) {
        found.cite_all(&missing);
        return found;
    }
    if rejects(&found) || (found.has("files") && rejects(&missing)) {
        test.note(
            LineStatus::Changed,
            "where a rule rejects the request, a missing file may get another status",
        );
        found.cite_all(&missing);
        return found;
    }
    if !agree(&GUARDS) {
        return Table::closed(test, "files and their last resort need the same access rules");
    }

    if let Some(file) = fallback.filter(|_| agree(&["files.root", "files.types"])) {
        found.set("files.fallback", text(file), test);
        found.cite_all(&missing);
        return found;
    }

    // A fixed script does not read the rewritten path.
    let has_same_path = runs_script || agree(&PATH_REWRITES);
    let has_same_pool =
        !found.has("pool") || (runs_script && agree(&["pool", "fastcgi.root", "fastcgi.params"]));
    if !found.has("files")
        || !missing.has("pool")
        || missing.has("files")
        || !has_same_path
        || !has_same_pool
    {
        return Table::closed(
            test,
            "a missing file must lead to another in its folder, to one script, or with its path to a target",
        );
    }

    missing.add_local_headers(&found);
    missing.extend(&found.part(&["files", "php"]));
    missing.extend(&found.part(&PATH_REWRITES));
    missing.cite_lines(&found);
    missing
}
