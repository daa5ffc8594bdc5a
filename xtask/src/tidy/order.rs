//! Rule `order`: if a crate's root docs list levels of modules, as in `//! level 2  a  b`, a module
//! imports only from lower levels.
//!
//! The rule `cycle` lets two grouping folders import from each other. Here each folder is one module.

use std::collections::BTreeMap;

use super::cycles::{ROOT, imports};
use super::source::File;
use super::violation;

pub(super) fn check(files: &[File]) -> Vec<String> {
    let mut found = Vec::new();
    for root in files {
        let Some(package) = root.path.strip_suffix("/src/lib.rs") else { continue };
        let levels = levels(&root.text);
        if levels.is_empty() {
            continue;
        }

        for (from, to) in imports(files, package, |_| false) {
            // Levels apply neither to the root nor within a module.
            if from == ROOT || from.contains('/') {
                continue;
            }

            let message = match (levels.get(&*from), levels.get(&*to)) {
                (Some(own), Some(other)) if other < own => continue,
                (Some(_), Some(_)) => format!("{from} imports {to}, which is not on a lower level"),
                (None, _) => format!("{from} has no level"),
                (_, None) => format!("{to} has no level"),
            };
            found.push(violation("order", &root.path, message));
        }
    }
    found
}

fn levels(root: &str) -> BTreeMap<&str, u8> {
    let mut levels = BTreeMap::new();
    for line in root.lines().filter_map(|line| line.strip_prefix("//! level ")) {
        let mut words = line.split_whitespace();
        if let Some(Ok(level)) = words.next().map(str::parse::<u8>) {
            levels.extend(words.map(|module| (module, level)));
        }
    }
    levels
}

#[cfg(test)]
mod tests {
    use super::super::source::tests::files;
    use super::*;

    #[test]
    fn modules_import_only_from_lower_levels() {
        let upwards = Some("a imports d, which is not on a lower level");
        for (docs, expected) in [
            ("", None),
            ("//! level 2  a\n//! level 1  d", None),
            ("//! level 2  d\n//! level 1  a", upwards),
            ("//! level 1  a  d", upwards),
            ("//! level 1  a", Some("d has no level")),
            ("//! level 1  d", Some("a has no level")),
        ] {
            let found = check(&files(&[
                ("x/src/lib.rs", &format!("{docs}\nmod a; mod d; pub use d::D;")),
                ("x/src/a/mod.rs", "mod b; mod c;"),
                ("x/src/a/b.rs", "use crate::D; use super::c::C;"),
                ("x/src/a/c.rs", ""),
                ("x/src/d.rs", ""),
            ]));

            let expected = expected.map(|message| format!("x/src/lib.rs: {message} [order]"));
            assert_eq!(found, expected.as_slice(), "{docs}");
        }
    }
}
