//! Rule `pure`: a sans-I/O crate links to the `clippy.toml` that forbids I/O, and depends only on
//! crates that do the same.

use std::collections::BTreeSet;

use super::dependencies::DependencyEdge;
use super::levels::{folder, levels};
use super::source::File;
use super::{text, violation};

/// The settings with which clippy rejects clocks, files, sockets and threads.
const PURE_LINTS: &str = "crates/types/clippy.toml";
/// Every crate up to this level is sans-I/O. Above it, a crate says so with its `clippy.toml`.
const MAX_PURE_LEVEL: u8 = 3;

pub(super) fn check(needs: &[DependencyEdge], files: &[File]) -> Vec<String> {
    let levels = levels(files);
    let mut found = Vec::new();
    let mut pure_crates = BTreeSet::new();
    for need in needs {
        let Some(folder) = folder(need) else { continue };
        let path = format!("{}clippy.toml", need.home);
        let lints = text(files, &path);
        let must_be_pure = levels.get(folder).is_some_and(|level| *level <= MAX_PURE_LEVEL);
        if lints == text(files, PURE_LINTS) {
            pure_crates.insert(&need.dependent);
        } else if must_be_pure || !lints.is_empty() {
            let message = format!("is not {PURE_LINTS}, with which clippy forbids I/O: link to it");
            found.push(violation("pure", path, message));
        }
    }

    for need in needs.iter().filter(|need| need.is_workspace_member && !need.for_tests) {
        if pure_crates.contains(&need.dependent) && !pure_crates.contains(&need.name) {
            let message = format!("is sans-I/O, but depends on {}, which is not", need.name);
            found.push(violation("pure", &need.dependent, message));
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::super::dependencies::tests::edge;
    use super::super::source::tests::files;
    use super::*;

    #[test]
    fn low_levels_and_the_dependencies_of_pure_crates_are_pure() {
        let files = files(&[
            ("ARCHITECTURE.md", " level 4  core\n level 3  protocols"),
            (PURE_LINTS, "disallowed"),
            ("crates/protocols/mux/clippy.toml", "disallowed"),
            ("crates/core/cache/clippy.toml", "disallowed"),
            ("crates/core/bans/clippy.toml", "an outdated copy"),
        ]);
        let needs = [
            DependencyEdge { for_tests: true, ..edge("protocols/mux", "net") },
            edge("protocols/tls", "mux"),
            edge("core/net", "mux"),
            edge("core/bans", "mux"),
            edge("core/cache", "mux"),
            edge("core/cache", "net"),
        ];

        let found = check(&needs, &files);
        let places: Vec<_> = found.iter().filter_map(|it| it.split(": ").next()).collect();
        assert_eq!(
            places,
            ["crates/protocols/tls/clippy.toml", "crates/core/bans/clippy.toml", "cache"]
        );
    }
}
