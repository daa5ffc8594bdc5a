//! Predicts whether the service can use a path, from its sandbox (systemd.exec(5)) and the modes of
//! files. Only certain failures are reported: an ACL or another root folder counts as access.

use std::fs::Metadata;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use evenkeel_disk::has_acl;
use evenkeel_net::process::{find_group, find_user, is_in_group};
use evenkeel_types::shell_word;

use super::environment::split_quoted;
use super::unit::Service;

const HOMES: [&str; 3] = ["/home", "/root", "/run/user"];
const TEMPORARY: [&str; 2] = ["/tmp", "/var/tmp"];
/// `ProtectSystem=strict` does not apply to these.
const KERNEL_FOLDERS: [&str; 3] = ["/dev", "/proc", "/sys"];
/// The settings that give the service folders of its own, and where those are.
const OWN_FOLDERS: [(&str, &str); 4] = [
    ("RuntimeDirectory", "/run"),
    ("StateDirectory", "/var/lib"),
    ("LogsDirectory", "/var/log"),
    ("CacheDirectory", "/var/cache"),
];

const READ: u32 = 0o4;
const WRITE: u32 = 0o2;
const SEARCH: u32 = 0o1;

/// What the service does with a path.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Access {
    Read,
    Run,
    Connect,
    /// Includes creating it.
    Write,
}

/// Why the service cannot use a path.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Denial {
    pub(crate) cause: String,
    /// The lines of a drop-in that removes the cause, if one can.
    pub(crate) settings: Vec<String>,
    /// The commands that change the files instead.
    pub(crate) commands: Vec<String>,
}

impl Denial {
    fn new(cause: impl Into<String>, settings: impl Into<Vec<String>>) -> Self {
        Self { cause: cause.into(), settings: settings.into(), commands: Vec::new() }
    }
}

/// A file or folder whose mode denies the service the bits in `needed`.
struct MissingPermission {
    path: PathBuf,
    metadata: Metadata,
    needed: u32,
}

impl Service {
    /// `path` is absolute, and need not exist.
    pub(crate) fn denial(&self, path: &Path, access: Access) -> Option<Denial> {
        let has_other_root = self.value("RootDirectory").or(self.value("RootImage")).is_some();
        if has_other_root || self.owns(path) || is_below(path, &KERNEL_FOLDERS) {
            return None;
        }

        // A link may lead into a hidden folder, or lie in one.
        let real = resolve_links(path)?;
        let hidden = self.hidden(path, access).or_else(|| self.hidden(&real, access));
        hidden
            .or_else(|| self.read_only(&real, access))
            .or_else(|| self.forbidden(path, &real, access))
    }

    fn owns(&self, path: &Path) -> bool {
        let is_in = |(key, parent): &(&str, &str)| {
            self.words(key).iter().any(|name| path.starts_with(Path::new(parent).join(name)))
        };
        path.starts_with("/run/credentials") || OWN_FOLDERS.iter().any(is_in)
    }

    fn hidden(&self, path: &Path, access: Access) -> Option<Denial> {
        let mount = match access {
            Access::Write => setting("BindPaths", nearest_folder(path)),
            _ => setting("BindReadOnlyPaths", nearest_folder(path)),
        };
        let is_mounted = self.mount_of(path).is_some();

        // Nothing can be mounted below the inaccessible folders of `ProtectHome=yes`.
        let hides_homes =
            self.is_on("ProtectHome") || self.value("ProtectHome") == Some("tmpfs") && !is_mounted;
        if hides_homes && is_below(path, &HOMES) {
            let settings = ["ProtectHome=tmpfs".to_owned(), mount];
            return Some(Denial::new("ProtectHome= hides it", settings));
        }

        let is_hidden = self.is_private_tmp(path) && !is_mounted && access != Access::Write;
        is_hidden.then(|| Denial::new("PrivateTmp= hides it", [mount]))
    }

    fn read_only(&self, path: &Path, access: Access) -> Option<Denial> {
        let is_strict = self.is_on("DynamicUser") || self.value("ProtectSystem") == Some("strict");
        let is_writable = !is_strict
            || self.owns(path)
            || self.is_private_tmp(path)
            || self.listed_above(&["ReadWritePaths", "BindPaths"], path).is_some();

        (access == Access::Write && !is_writable).then(|| {
            let writable = setting("ReadWritePaths", nearest_folder(path));
            Denial::new("ProtectSystem= makes it read-only", [writable])
        })
    }

    /// `real` is `path` with its links resolved.
    fn forbidden(&self, path: &Path, real: &Path, access: Access) -> Option<Denial> {
        let name = self.value("User").filter(|user| !["root", "0"].contains(user))?;
        if self.words("AmbientCapabilities").iter().any(|one| one.starts_with("CAP_DAC_")) {
            return None;
        }
        // A dynamic user exists only while the service runs.
        let user = find_user(name).map(|(user, _)| user);

        // The folder of a link must be searchable too, like certbot's `live`. If the link itself is
        // mounted, the service does not see that folder.
        let mut missing = self.missing_permissions(user, real, access);
        if let Some(folder) = path.parent().and_then(resolve_links)
            && !real.starts_with(&folder)
            && self.mount_of(&folder) == self.mount_of(real)
        {
            missing.extend(self.missing_permissions(user, &folder, Access::Read));
        }

        let first = missing.first()?.path.display();
        let mut denial = Denial::new(format!("the user {name} has no permission for {first}"), []);
        let own_group = self
            .value("Group")
            .map_or_else(|| format!("\"$(id -g {})\"", shell_word(name)), shell_word);
        // Write access to a shared folder, such as `/var/log`, would give away too much.
        let may_change_group = user.is_some() && matches!(access, Access::Read | Access::Run);

        for MissingPermission { path, metadata, needed } in &missing {
            let group = metadata.gid();
            let group_permissions = (metadata.mode() >> 3) & (READ | WRITE | SEARCH);
            // No user loses access if such a group is replaced.
            let is_group_unused = group == 0 || group_permissions == 0;

            if group != 0 && group_permissions & needed == *needed {
                denial.settings.push(format!("SupplementaryGroups={group}"));
            } else if may_change_group && is_group_unused {
                let mode = if *needed == READ { "g=r" } else { "g=rx" };
                let path = shell_word(&path.to_string_lossy());
                denial.commands.push(format!("chmod {mode} {path}"));
                denial.commands.push(format!("chgrp {own_group} {path}"));
            }
        }
        Some(denial)
    }

    /// Examines a path without links, and then the folders above it.
    fn missing_permissions(
        &self,
        user: Option<u32>,
        path: &Path,
        access: Access,
    ) -> Vec<MissingPermission> {
        let mut missing = Vec::new();
        if self.owns(path) {
            return missing;
        }

        // systemd creates the folders above a mount.
        let top = self.mount_of(path).unwrap_or_default();
        for step in path.ancestors().take_while(|step| step.starts_with(&top)) {
            let Ok(metadata) = step.metadata() else { continue };
            let needed = match access {
                Access::Write if path.parent() == Some(step) && !path.exists() => WRITE | SEARCH,
                _ if step != path => SEARCH,
                Access::Read if !metadata.is_dir() => READ,
                Access::Read | Access::Run => SEARCH,
                Access::Connect | Access::Write => WRITE,
            };
            if self.permissions(user, &metadata) & needed != needed && !has_acl(step) {
                missing.push(MissingPermission { path: step.to_owned(), metadata, needed });
            }
        }
        missing
    }

    /// A file's mode, shifted so that the lowest three bits apply to the service.
    fn permissions(&self, user: Option<u32>, file: &Metadata) -> u32 {
        if user == Some(file.uid()) {
            return file.mode() >> 6;
        }

        let mut groups = self.words("SupplementaryGroups").into_iter().chain(self.value("Group"));
        let is_member = groups.any(|group| find_group(group) == Some(file.gid()))
            || user.is_some_and(|user| is_in_group(user, &file.gid().to_string()));
        if is_member { file.mode() >> 3 } else { file.mode() }
    }

    fn is_private_tmp(&self, path: &Path) -> bool {
        is_below(path, &TEMPORARY) && (self.is_on("PrivateTmp") || self.is_on("DynamicUser"))
    }

    fn mount_of(&self, path: &Path) -> Option<PathBuf> {
        self.listed_above(&["BindPaths", "BindReadOnlyPaths"], path)
    }

    /// The entry of these settings that contains a path. Of `SOURCE:DESTINATION`, the latter counts.
    fn listed_above(&self, keys: &[&str], path: &Path) -> Option<PathBuf> {
        let destination = |entry: String| {
            resolve_links(entry.split(':').take(2).last()?.trim_start_matches(['-', '+']).as_ref())
        };
        let entries = keys.iter().flat_map(|key| self.values(key)).flat_map(split_quoted);
        let path = resolve_links(path)?;
        entries.filter_map(destination).find(|folder| path.starts_with(folder))
    }
}

fn is_below(path: &Path, folders: &[&str]) -> bool {
    folders.iter().any(|folder| path.starts_with(folder))
}

/// Follows the links in the part of a path that exists.
fn resolve_links(path: &Path) -> Option<PathBuf> {
    path.ancestors().find_map(|start| {
        let mut real = start.canonicalize().ok()?;
        real.extend(path.strip_prefix(start).ok()?);
        Some(real)
    })
}

/// The path itself if it is a folder. A mount of a file would miss its next version.
fn nearest_folder(path: &Path) -> &Path {
    path.parent().filter(|_| !path.is_dir()).unwrap_or(path)
}

/// With the minus, the service also starts while the folder is missing.
fn setting(key: &str, folder: &Path) -> String {
    format!("{key}={:?}", format!("-{}", folder.display()).replace('%', "%%"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_suggested_settings_remove_each_denial_of_the_sandbox() {
        let shipped = include_str!("../../../../packaging/evenkeel.service");
        for (path, access, expected) in [
            ("/run/user/no one/site/a.html", Access::Read, Some("ProtectHome")),
            ("/run/user/no one/logs/a.log", Access::Write, Some("ProtectHome")),
            ("/var/tmp/no-app/a.sock", Access::Connect, Some("PrivateTmp")),
            ("/var/log/no-app/a.log", Access::Write, Some("ProtectSystem")),
            ("/var/log/evenkeel/a.log", Access::Write, None),
            ("/var/lib/evenkeel/site", Access::Read, None),
            ("/dev/stdout", Access::Write, None),
            ("/etc/passwd", Access::Read, None),
        ] {
            let denial = Service::of_text(shipped).denial(path.as_ref(), access);
            assert_eq!(
                denial.as_ref().and_then(|one| one.cause.split('=').next()),
                expected,
                "{path}"
            );

            let drop_in = denial.map(|one| one.settings.join("\n")).unwrap_or_default();
            let changed = Service::of_text(&format!("{shipped}{drop_in}"));
            assert_eq!(changed.denial(path.as_ref(), access), None, "{drop_in}");
        }
    }
}
