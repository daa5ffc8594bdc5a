//! Rule `cycle`: sibling modules do not import each other in a cycle, because none of them could
//! be understood before the others.
//!
//! On every level, a module with all its submodules counts as one node among its siblings. A module
//! and its own submodules may import each other. An item that a module only re-exports (`pub use`)
//! belongs to the node that defines it, and a re-export is not an import.
//!
//! A folder whose `mod.rs` only declares modules groups files for the reader and is not a node: its
//! modules count as siblings of the modules beside the folder.

use std::collections::BTreeSet;

use super::source::File;
use super::violation;

/// The name of the crate root's node.
const ROOT: &str = "lib";
/// Through how many modules a re-export is followed.
const MAX_REEXPORT_DEPTH: u32 = 5;

/// A path in a file, resolved from the root of its package.
struct PathRef<'a> {
    module: &'a [&'a str],
    path: Vec<&'a str>,
    /// In a `use` declaration.
    is_import: bool,
    is_reexport: bool,
}

pub(super) fn check(files: &[File]) -> Vec<String> {
    let packages: BTreeSet<&str> = files.iter().filter_map(|file| Some(source(file)?.0)).collect();
    let cycle = |package| {
        let edges = edges_in_cycles(imports(files, package));
        let edges: Vec<String> = edges.iter().map(|(from, to)| format!("{from} → {to}")).collect();
        let message = format!("files import each other in a cycle: {}", edges.join(", "));
        (!edges.is_empty()).then(|| violation("cycle", package, message))
    };
    packages.into_iter().filter_map(cycle).collect()
}

/// The imports that are part of a cycle, or between cycles: repeatedly removes nodes without
/// incoming or without outgoing edges.
fn edges_in_cycles(mut edges: BTreeSet<(String, String)>) -> BTreeSet<(String, String)> {
    loop {
        let (from, to): (BTreeSet<String>, BTreeSet<String>) = edges.iter().cloned().unzip();
        let before = edges.len();
        edges.retain(|(importer, imported)| to.contains(importer) && from.contains(imported));
        if edges.len() == before {
            return edges;
        }
    }
}

/// The imports between sibling modules, as importer and imported. Groups are not nodes.
fn imports(files: &[File], package: &str) -> BTreeSet<(String, String)> {
    let is_of_it = |file: &&File| source(file).is_some_and(|(its, _)| its == package);
    let files: Vec<(Vec<&str>, &File)> =
        files.iter().filter(is_of_it).filter_map(|file| Some((source(file)?.1, file))).collect();
    let modules: BTreeSet<&[&str]> = files.iter().map(|(module, _)| &**module).collect();
    let names: Vec<PathRef<'_>> =
        files.iter().flat_map(|(module, file)| names(file, module, &modules)).collect();
    let groups: BTreeSet<&[&str]> =
        files.iter().filter(|(_, file)| is_group(file)).map(|(module, _)| &**module).collect();
    let edges = names.iter().filter(|name| !name.is_reexport);
    edges
        .filter_map(|name| {
            edge(name.module, defining_module(&name.path, &names, &modules), &groups)
        })
        .collect()
}

/// The module that defines an item, even if the path leads through re-exports.
fn defining_module<'a>(
    path: &'a [&'a str],
    names: &'a [PathRef<'a>],
    modules: &BTreeSet<&'a [&'a str]>,
) -> &'a [&'a str] {
    let (mut path, mut module) = (path, &path[..0]);
    for _ in 0..MAX_REEXPORT_DEPTH {
        let mut beginnings = (0..=path.len()).rev().map(|end| &path[..end]);
        module = beginnings.find_map(|part| modules.get(part).copied()).unwrap_or_default();
        let passes_it_on = |name: &&PathRef<'_>| {
            name.is_import && name.module == module && name.path.last() == path.get(module.len())
        };
        match names.iter().find(passes_it_on) {
            Some(name) if !path.starts_with(&name.path) => path = &name.path,
            _ => break,
        }
    }
    module
}

/// An import between two modules, as an edge between the sibling nodes that contain them.
fn edge(from: &[&str], to: &[&str], groups: &BTreeSet<&[&str]>) -> Option<(String, String)> {
    let shared = from.iter().zip(to).take_while(|(from, to)| from == to).count();
    let node = |module: &[&str]| {
        let mut ancestors = (shared + 1..=module.len()).map(|end| &module[..end]);
        match ancestors.find(|ancestor| !groups.contains(ancestor)) {
            Some(node) => Some(node.join("/")),
            None => module.is_empty().then(|| ROOT.to_owned()),
        }
    };
    node(from).zip(node(to)).filter(|(from, to)| from != to)
}

/// Whether a file is a `mod.rs` that only declares modules.
fn is_group(file: &File) -> bool {
    let mut items = file.words.split_inclusive(|word| word == ";");
    file.path.ends_with("/mod.rs")
        && items.all(|item| matches!(item, [.., keyword, _, end] if keyword == "mod" && end == ";"))
}

/// The package and module of a file; `None` outside of `src`.
fn source(file: &File) -> Option<(&str, Vec<&str>)> {
    let (package, path) = file.path.split_once("/src/")?;
    let path = path.strip_suffix(".rs")?.trim_end_matches("/mod");
    let is_root = ["lib", "main"].contains(&path);
    Some((package, if is_root { Vec::new() } else { path.split('/').collect() }))
}

/// All paths in a file that lead into its own package; `use a::{b, c}` contains two.
fn names<'a>(
    file: &'a File,
    module: &'a [&'a str],
    modules: &BTreeSet<&[&str]>,
) -> Vec<PathRef<'a>> {
    let words: Vec<&str> = file.words.iter().map(String::as_str).collect();
    let mut found = Vec::new();
    for (at, word) in words.iter().enumerate() {
        // The module's own parts are named without a prefix.
        let begins = ["crate", "super", "self"].contains(word)
            || modules.contains(&*[module, &[*word]].concat());
        if !begins || words[..at].ends_with(&[":", ":"]) {
            continue;
        }
        let is_import = words[..at].ends_with(&["use"]);
        let is_reexport = matches!(words[..at], [.., "pub" | ")", "use"]);
        let mut paths = Vec::new();
        parse_use_tree(&words[at..], Vec::new(), &mut paths);
        // A single `self` is a value.
        let paths = paths.into_iter().filter(|path| path.len() > 1);
        found.extend(paths.map(|path| PathRef {
            module,
            path: absolute(module, &path),
            is_import,
            is_reexport,
        }));
    }
    found
}
/// Collects the path at the beginning of `words`, or all paths of a group such as `{a, b::c}`;
/// returns how many words they took.
fn parse_use_tree<'a>(
    words: &[&'a str],
    mut path: Vec<&'a str>,
    found: &mut Vec<Vec<&'a str>>,
) -> usize {
    let word = |at: usize| words.get(at).copied().unwrap_or("}");
    let mut at = 0;
    while word(at) != "{" {
        path.push(word(at));
        at += 1;
        if [word(at), word(at + 1)] != [":", ":"] {
            found.push(path);
            return at;
        }
        at += 2;
    }
    at += 1;
    while word(at) != "}" {
        at += match word(at) {
            "," => 1,
            "as" => 2,
            _ => parse_use_tree(&words[at..], path.clone(), found),
        };
    }
    at + 1
}

/// The path from the crate's root, without `crate`, `super` and `self`.
fn absolute<'a>(module: &[&'a str], path: &[&'a str]) -> Vec<&'a str> {
    let mut at = if path[0] == "crate" { Vec::new() } else { module.to_vec() };
    for part in path {
        match *part {
            "crate" | "self" => {}
            "super" => drop(at.pop()),
            name => at.push(name),
        }
    }
    at
}

#[cfg(test)]
mod tests {
    use super::super::source::tests::files;
    use super::*;

    /// What is found in a crate with these files.
    fn found(texts: &[(&str, &str)]) -> String {
        let paths: Vec<String> =
            texts.iter().map(|(name, _)| format!("bench/load/src/{name}.rs")).collect();
        let texts: Vec<(&str, &str)> =
            paths.iter().zip(texts).map(|(path, (_, text))| (&**path, *text)).collect();
        let found = check(&files(&texts)).pop().unwrap_or_default();
        let found = found.trim_start_matches("bench/load: files import each other in a cycle: ");
        found.trim_end_matches(" [cycle]").to_owned()
    }

    #[test]
    fn cycles_of_any_length_are_reported_without_unrelated_edges() {
        let two = [
            ("lib", "mod a; mod b;"),
            ("a", "use crate::b::B;"),
            ("b", "fn b() { super::a::a() }"),
        ];
        assert_eq!(found(&two), "a → b, b → a");
        let three = [
            ("a", "use crate::{b, d};"),
            ("b", "use crate::c::C;"),
            ("c", "use crate::a;"),
            ("d", ""),
            ("e", "use crate::a;"),
        ];
        assert_eq!(found(&three), "a → b, b → c, c → a");
        assert_eq!(found(&three[1..]), "");
    }

    #[test]
    fn module_with_its_submodules_is_one_node_among_its_siblings() {
        let within = [
            ("a/mod", "mod b; use b::B;"),
            ("a/b", "use super::{A, c::C};"),
            ("a/c", "use crate::a::A;"),
        ];
        assert_eq!(found(&within), "");
        let cycle = [
            ("a", "mod b; mod c; use c::C;"),
            ("a/b", "use super::C;"),
            ("a/c", "use crate::a::b::B;"),
        ];
        assert_eq!(found(&cycle), "a/b → a/c, a/c → a/b");
        assert_eq!(
            found(&[("a", ""), ("a/b", "use crate::d::D;"), ("d", "m!(crate::a::A);")]),
            "a → d, d → a"
        );
    }

    #[test]
    fn reexport_counts_as_an_import_of_the_defining_module() {
        let root =
            ("lib", "mod a; mod b; pub use a::{A, C}; pub(crate) use crate::b::B; struct D;");
        assert_eq!(found(&[root, ("a", "use crate::B;"), ("b", "use crate::A;")]), "a → b, b → a");
        assert_eq!(found(&[root, ("a", "use crate::B;"), ("b", "use crate::D;")]), "");
        let user = ("lib", "mod a; struct D; fn d() { a::a() }");
        assert_eq!(found(&[user, ("a", "use crate::D;")]), "a → lib, lib → a");
    }

    #[test]
    fn imports_in_tests_are_ignored() {
        let tests = "#[cfg(test)]\nmod tests { use crate::a::A; }";
        assert_eq!(found(&[("a", "use crate::b;"), ("b", tests)]), "");
    }

    #[test]
    fn a_grouping_folder_is_not_a_node() {
        let tree = |c| {
            [
                ("a/mod", "pub mod b; pub mod c;"),
                ("a/b", "use crate::d::D;"),
                ("a/c", c),
                ("d", "use crate::a::c::C;"),
            ]
        };
        assert_eq!(found(&tree("")), "");
        assert_eq!(found(&tree("use super::b::B;")), "a/b → d, a/c → a/b, d → a/c");
    }
}
