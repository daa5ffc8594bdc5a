//! Rule `unused`: every dependency is used. Each one costs build time and maintenance.
//!
//! `cargo machete` would not replace this rule. It accepts a regular dependency that only tests use,
//! and does not check the table of the workspace.

use std::collections::BTreeSet;

use super::dependencies::{DependencyEdge, workspace_dependencies};
use super::source::File;
use super::violation;

/// The empty crate whose dependencies only unify features.
const WORKSPACE_HACK: &str = "evenkeel-workspace-hack";
/// Indirect dependencies that it names for the features which the Kubernetes client adds to them.
const INDIRECT: [&str; 5] = ["either", "derive_more", "futures", "tokio-util", "tower"];

pub(super) fn check(needs: &[DependencyEdge], files: &[File]) -> Vec<String> {
    let mut found = Vec::new();
    let needs: Vec<_> = needs.iter().filter(|need| need.dependent != WORKSPACE_HACK).collect();
    for need in needs.iter().filter(|need| !only_sets_features(need) && !is_named(need, files)) {
        let where_it_may_be = if need.for_tests { "tests" } else { "code other than tests" };
        found.push(violation(
            "unused",
            &need.dependent,
            format!("no {where_it_may_be} of it names {}", need.name),
        ));
    }
    let needed: BTreeSet<&str> = needs.iter().map(|need| &*need.name).chain(INDIRECT).collect();
    for name in workspace_dependencies(files).filter(|name| !needed.contains(name)) {
        found.push(violation("unused", "Cargo.toml", format!("no crate depends on {name}")));
    }
    found
}

/// Returns true for a dependency that only gives tests the features of the workspace. A package that
/// links one of our crates indirectly has to name it, since `workspace-hack` has only external crates.
fn only_sets_features(need: &DependencyEdge) -> bool {
    let configures_own_crate = need.for_tests && need.is_workspace_member && need.has_features;
    configures_own_crate || need.name == WORKSPACE_HACK || need.name == need.dependent
}

/// Whether the package's sources mention the dependency.
fn is_named(need: &DependencyEdge, files: &[File]) -> bool {
    // The library of the package `md-5` has another name.
    let name = if need.name == "md-5" { "md5".to_owned() } else { need.name.replace('-', "_") };
    let in_tests = need.for_tests || need.home.starts_with("tests/") || need.home == "bench/micro/";
    let is_its = |file: &&File| file.path.starts_with(&need.home);
    let names_it =
        |file: &File| file.words.contains(&name) || in_tests && file.text.contains(&name);
    files.iter().filter(|file| file.path.ends_with(".rs")).filter(is_its).any(names_it)
}

#[cfg(test)]
mod tests {
    use super::super::source::tests::files;
    use super::*;

    #[test]
    fn a_dependency_is_named_where_it_is_needed() {
        let code = "use a_b::c; #[cfg(test)] mod tests { use d::e; }";
        let files = files(&[
            ("crates/core/net/src/lib.rs", code),
            ("crates/core/net/tests/pair.rs", "use f::g;"),
        ]);
        let found = |of: &str, for_tests| {
            let dependent = "evenkeel-net".to_owned();
            let home = "crates/core/net/".to_owned();
            let need = DependencyEdge {
                dependent,
                home,
                name: of.to_owned(),
                for_tests,
                is_workspace_member: false,
                has_features: false,
            };
            check(&[need], &files).into_iter().find(|message| message.starts_with("evenkeel-net"))
        };
        assert_eq!((found("a-b", false), found("d", true), found("f", true)), (None, None, None));
        assert_eq!(
            found("d", false).unwrap(),
            "evenkeel-net: no code other than tests of it names d [unused]"
        );
        assert_eq!(found("h", true).unwrap(), "evenkeel-net: no tests of it names h [unused]");
    }

    #[test]
    fn unused_workspace_dependencies_are_reported() {
        let found =
            check(&[], &files(&[("Cargo.toml", "[workspace.dependencies]\nclap = \"4\"\n")]));
        assert_eq!(found, ["Cargo.toml: no crate depends on clap [unused]"]);
    }
}
