//! Rule `level`: which folder of `crates/` may depend on which.

use std::collections::BTreeMap;

use super::dependencies::DependencyEdge;
use super::source::File;
use super::{text, violation};

pub(super) fn check(needs: &[DependencyEdge], files: &[File]) -> Vec<String> {
    let levels = levels(files);
    let folders: BTreeMap<&str, &str> =
        needs.iter().filter_map(|need| Some((need.dependent.as_str(), folder(need)?))).collect();

    let mut found = Vec::new();
    for (package, folder) in folders.iter().filter(|(_, folder)| !levels.contains_key(*folder)) {
        let message = format!("is in {folder}, which has no level: give it one in ARCHITECTURE.md");
        found.push(violation("level", package, message));
    }

    for need in needs.iter().filter(|need| need.is_workspace_member && !need.for_tests) {
        let Some(own) = folder(need) else { continue };
        let problem = match folders.get(need.name.as_str()) {
            None => "it is not in crates/".to_owned(),
            Some(other) if own != *other && levels.get(other) >= levels.get(own) => {
                format!("{other} is not below {own}")
            }
            Some(_) => continue,
        };
        let message = format!("depends on {}, but {problem}", need.name);
        found.push(violation("level", &need.dependent, message));
    }
    found
}

/// The level of each folder, from lines in `ARCHITECTURE.md` such as ` level 5  control  proxy │ remark`.
pub(super) fn levels(files: &[File]) -> BTreeMap<&str, u8> {
    let mut levels = BTreeMap::new();
    for line in text(files, "ARCHITECTURE.md").lines().filter_map(|it| it.strip_prefix(" level ")) {
        let mut words = line.split_whitespace().take_while(|word| *word != "│");
        if let Some(level) = words.next().and_then(|word| word.parse().ok()) {
            levels.extend(words.map(|folder| (folder, level)));
        }
    }
    levels
}

/// The folder of `crates/` that has the dependent.
pub(super) fn folder(need: &DependencyEdge) -> Option<&str> {
    need.home.strip_prefix("crates/")?.split('/').next()
}

#[cfg(test)]
mod tests {
    use super::super::dependencies::tests::edge;
    use super::super::source::tests::files;
    use super::*;

    #[test]
    fn a_folder_may_depend_only_on_itself_and_on_lower_levels() {
        let files = files(&[("ARCHITECTURE.md", " level 1  control  proxy │ new\n level 0  core")]);
        let needs = [
            DependencyEdge { is_workspace_member: false, ..edge("core/net", "tokio") },
            edge("core/state", "net"),
            edge("core/disk", "tcp"),
            edge("proxy/tcp", "state"),
            edge("control/admin", "tcp"),
            edge("control/fleet", "testkit"),
            DependencyEdge { is_workspace_member: false, ..edge("new/thing", "tokio") },
            DependencyEdge { for_tests: true, ..edge("core/cache", "tcp") },
        ];

        let found = check(&needs, &files);
        let packages: Vec<_> = found.iter().filter_map(|it| it.split(": ").next()).collect();
        assert_eq!(packages, ["thing", "disk", "admin", "fleet"]);
    }
}
