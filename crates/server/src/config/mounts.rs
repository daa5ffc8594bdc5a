//! Finds files that a container sees in an outdated version.
//!
//! A bind mount of one file stays with its inode. Editors and certificate tools replace the file
//! instead of writing to it, so a reload would read the old content, and report no change.

use std::path::{Path, PathBuf};

use evenkeel_types::decode_text_lossy;

use super::loader::included_by;

/// A warning for each such mount that the configuration in `file` uses. This blocks.
pub(crate) fn warnings(file: &Path) -> Vec<String> {
    let table = std::fs::read("/proc/self/mountinfo").unwrap_or_default();
    warnings_for(&decode_text_lossy(&table), file)
}

fn warnings_for(table: &str, file: &Path) -> Vec<String> {
    let mut mounts: Vec<_> = table.lines().filter_map(outdated_mount).collect();
    if mounts.is_empty() {
        return Vec::new();
    }

    let named = included_by(file);
    let used = [vec![file.to_owned()], named.files, named.others, named.certificates].concat();
    let used: Vec<_> = used.iter().flat_map(|path| path.canonicalize()).collect();
    mounts.retain(|mount| used.contains(mount));

    let warning = |mount: &PathBuf| {
        format!(
            "{} was replaced on the host, but its old version is still mounted here; restart the \
             container, and mount the folder instead of the file",
            mount.display()
        )
    };
    mounts.iter().map(warning).collect()
}

/// The mount point in a line of proc_pid_mountinfo(5), if its source has been deleted.
fn outdated_mount(line: &str) -> Option<PathBuf> {
    let mut fields = line.split(' ').skip(3);
    let source = fields.next()?;
    let mount = fields.next()?;
    source.ends_with("//deleted").then(|| mount.replace("\\040", " ").into())
}

#[cfg(test)]
mod tests {
    use evenkeel_testkit::TempDir;

    use super::*;

    #[test]
    fn only_replaced_files_of_the_configuration_are_reported() {
        let dir = TempDir::new();
        let file = dir.write("main.toml", "include = 'a site.toml'");
        dir.write("a site.toml", "");

        for (mount, expected) in [
            ("/srv/a//deleted {dir}/main.toml", 1),
            ("/srv/a//deleted {dir}/a\\040site.toml", 1),
            ("/srv/a//deleted {dir}/unused.toml", 0),
            ("/srv/a {dir}/main.toml", 0),
        ] {
            let table = dir.expand(&format!("7 6 8:1 {mount} ro - ext4 /dev/sda1 rw"));
            assert_eq!(warnings_for(&table, &file).len(), expected, "{mount}");
        }
    }
}
