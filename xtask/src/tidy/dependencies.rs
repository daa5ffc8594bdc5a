//! The dependencies of the workspace's packages, as the other rules read them.

use std::path::Path;

use cargo_metadata::{DependencyKind, MetadataCommand};

use super::source::File;
use super::{TaskResult, text};

/// One package depends on another.
#[derive(Debug)]
pub(super) struct DependencyEdge {
    pub(super) dependent: String,
    /// Its folder in the workspace, as `crates/core/net/`.
    pub(super) home: String,
    pub(super) name: String,
    /// Only for tests, examples and benches.
    pub(super) for_tests: bool,
    /// The other package belongs to this workspace.
    pub(super) is_workspace_member: bool,
    /// The dependent enables features of the other package.
    pub(super) has_features: bool,
}

/// The dependencies of all packages, as cargo sees them; nothing is downloaded.
///
/// # Errors
/// If `cargo metadata` fails, for instance on an invalid manifest.
pub(super) fn needs(root: &Path) -> TaskResult<Vec<DependencyEdge>> {
    let mut cargo = MetadataCommand::new();
    cargo.current_dir(root).no_deps().other_options(["--offline".to_owned()]);
    let mut needs = Vec::new();
    let metadata = cargo.exec().map_err(|e| e.to_string())?;
    for package in metadata.packages {
        let home = package
            .manifest_path
            .strip_prefix(&metadata.workspace_root)
            .unwrap_or(&package.manifest_path);
        let need = |of: cargo_metadata::Dependency| DependencyEdge {
            dependent: package.name.to_string(),
            home: home.as_str().trim_end_matches("Cargo.toml").to_owned(),
            for_tests: of.kind == DependencyKind::Development,
            is_workspace_member: of.path.is_some(),
            has_features: !of.features.is_empty(),
            name: of.name,
        };
        needs.extend(package.dependencies.into_iter().map(need));
    }
    Ok(needs)
}

/// The names in the root manifest's `[workspace.dependencies]`.
pub(super) fn workspace_dependencies(files: &[File]) -> impl Iterator<Item = &str> {
    let table = text(files, "Cargo.toml")
        .split_once("[workspace.dependencies]")
        .map_or("", |(_, rest)| rest);
    let lines = table.lines().take_while(|line| !line.starts_with('['));
    lines.filter_map(|line| line.split_once('=')).map(|(name, _)| name.trim())
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    /// A dependency of the crate in `crates/{path}` on a member of the workspace.
    pub(crate) fn edge(path: &str, name: &str) -> DependencyEdge {
        DependencyEdge {
            dependent: path.rsplit('/').next().unwrap().to_owned(),
            home: format!("crates/{path}/"),
            name: name.to_owned(),
            for_tests: false,
            is_workspace_member: true,
            has_features: false,
        }
    }

    #[test]
    fn cargo_metadata_is_understood() {
        let needs = needs(Path::new(env!("CARGO_MANIFEST_DIR"))).unwrap();
        let is_there = |by: &str, of: &str, for_tests, is_ours| {
            let mut of = needs.iter().filter(|need| need.dependent == by && need.name == of);
            of.any(|need| (need.for_tests, need.is_workspace_member) == (for_tests, is_ours))
        };
        assert!(is_there("evenkeel-bench", "evenkeel-testkit", false, true));
        assert!(
            is_there("evenkeel", "evenkeel-testkit", true, true)
                && is_there("xtask", "syn", false, false)
        );
        assert!(super::needs(Path::new("/")).is_err());
    }
}
