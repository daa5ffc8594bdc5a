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
const MOUNT_KEYS: [&str; 2] = ["BindPaths", "BindReadOnlyPaths"];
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
    /// Creates a socket that other programs must see.
    Listen,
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
pub(crate) struct MissingPermission {
    pub(crate) path: PathBuf,
    pub(crate) metadata: Metadata,
    needed: u32,
}

impl Access {
    fn writes(self) -> bool {
        matches!(self, Self::Write | Self::Listen)
    }
}

impl MissingPermission {
    /// Whether the file's group already has the permission, so that the service can join it.
    pub(crate) fn is_granted_to_group(&self) -> bool {
        self.metadata.gid() != 0 && self.group_permissions() & self.needed == self.needed
    }

    /// Whether no user loses access if the file gets another group.
    pub(crate) fn is_group_unused(&self) -> bool {
        self.metadata.gid() == 0 || self.group_permissions() == 0
    }

    /// Its mode, with the permissions that the service's group needs for reading.
    pub(crate) fn shared_mode(&self) -> u32 {
        let group = if self.needed == READ { READ } else { READ | SEARCH };
        self.metadata.mode() & 0o7707 | group << 3
    }

    fn group_permissions(&self) -> u32 {
        (self.metadata.mode() >> 3) & (READ | WRITE | SEARCH)
    }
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
        self.harmful_mount(path, access)
            .or_else(|| self.hidden(path, access))
            .or_else(|| self.hidden(&real, access))
            .or_else(|| self.read_only(&real, access))
            .or_else(|| self.forbidden(path, &real, access))
    }

    /// The files and folders on the way to `path` whose modes keep the service from reading it.
    pub(crate) fn unreadable_steps(&self, path: &Path) -> Vec<MissingPermission> {
        let real = resolve_links(path);
        real.map(|real| self.missing_on_the_way(path, &real, Access::Read)).unwrap_or_default()
    }

    /// The name of its user, unless modes do not restrict the service.
    pub(crate) fn restricted_user(&self) -> Option<&str> {
        let capabilities = self.words("AmbientCapabilities");
        let ignores_modes = capabilities.iter().any(|one| one.starts_with("CAP_DAC_"));
        self.value("User").filter(|user| !ignores_modes && !["root", "0"].contains(user))
    }

    /// Its primary group, unless its user is unrestricted or dynamic.
    pub(crate) fn group(&self) -> Option<u32> {
        let (_, primary) = find_user(self.restricted_user()?)?;
        self.value("Group").map_or(primary, find_group)
    }

    /// Whether the path is in a folder that systemd gives to the service.
    pub(crate) fn owns(&self, path: &Path) -> bool {
        let is_in = |(key, parent): &(&str, &str)| {
            self.words(key).iter().any(|name| path.starts_with(Path::new(parent).join(name)))
        };
        path.starts_with("/run/credentials") || OWN_FOLDERS.iter().any(is_in)
    }

    /// A mount of a link keeps the release that the link led to at the start, and a read-only `/tmp`
    /// has no room for buffers.
    fn harmful_mount(&self, path: &Path, access: Access) -> Option<Denial> {
        let mounts = self.mounts();
        let mut above = mounts.iter().filter(|mount| path.starts_with(&mount.destination));
        let cause = above.find_map(|mount| match mount.harm()? {
            Harm::Link => Some("its mount does not follow changes of a link"),
            Harm::ReadOnlyTmp => access.writes().then_some("BindReadOnlyPaths= makes it read-only"),
        })?;

        // A drop-in can only remove all mounts.
        let mut settings = Vec::from(MOUNT_KEYS.map(|key| format!("{key}=")));
        for mount in &mounts {
            match mount.harm() {
                Some(_) => settings.extend(sharing_setting(&mount.destination)),
                None => settings.push(mount.setting()),
            }
        }
        Some(Denial::new(cause, settings))
    }

    fn hidden(&self, path: &Path, access: Access) -> Option<Denial> {
        let is_mounted = self.mount_of(path).is_some();

        // Nothing can be mounted below the inaccessible folders of `ProtectHome=yes`.
        let hides_homes =
            self.is_on("ProtectHome") || self.value("ProtectHome") == Some("tmpfs") && !is_mounted;
        let cause = if hides_homes && is_below(path, &HOMES) {
            "ProtectHome= hides it"
        } else if self.is_private_tmp(path) && !is_mounted && access != Access::Write {
            "PrivateTmp= hides it"
        } else {
            return None;
        };

        let mut settings = Vec::from_iter(sharing_setting(path));
        settings.extend(self.read_only(path, access).into_iter().flat_map(|one| one.settings));
        Some(Denial::new(cause, settings))
    }

    fn read_only(&self, path: &Path, access: Access) -> Option<Denial> {
        let is_strict = self.is_on("DynamicUser") || self.value("ProtectSystem") == Some("strict");
        let is_writable = !is_strict
            || self.owns(path)
            || self.is_private_tmp(path)
            || self.listed_above(&["ReadWritePaths", "BindPaths"], path).is_some();

        (access.writes() && !is_writable).then(|| {
            // With the minus, the service also starts while the folder is missing.
            let folder = format!("-{}", nearest_folder(path).display()).replace('%', "%%");
            Denial::new("ProtectSystem= makes it read-only", [format!("ReadWritePaths={folder:?}")])
        })
    }

    /// `real` is `path` with its links resolved.
    fn forbidden(&self, path: &Path, real: &Path, access: Access) -> Option<Denial> {
        let name = self.restricted_user()?;
        let missing = self.missing_on_the_way(path, real, access);

        let first = missing.first()?.path.display();
        let mut denial = Denial::new(format!("the user {name} has no permission for {first}"), []);
        let own_group = self
            .value("Group")
            .map_or_else(|| format!("\"$(id -g {})\"", shell_word(name)), shell_word);
        // Write access to a shared folder, such as `/var/log`, would give away too much.
        let may_change_group =
            find_user(name).is_some() && matches!(access, Access::Read | Access::Run);

        for step in &missing {
            if step.is_granted_to_group() {
                denial.settings.push(format!("SupplementaryGroups={}", step.metadata.gid()));
            } else if may_change_group && step.is_group_unused() {
                let mode = if step.needed == READ { "g=r" } else { "g=rx" };
                let path = shell_word(&step.path.to_string_lossy());
                denial.commands.push(format!("chmod {mode} {path}"));
                denial.commands.push(format!("chgrp {own_group} {path}"));
            }
        }
        Some(denial)
    }

    /// `real` is `path` with its links resolved.
    fn missing_on_the_way(
        &self,
        path: &Path,
        real: &Path,
        access: Access,
    ) -> Vec<MissingPermission> {
        // A dynamic user exists only while the service runs.
        let user = self.restricted_user().and_then(find_user).map(|(user, _)| user);

        // The folder of a link must be searchable too, like certbot's `live`.
        let mut missing = self.missing_permissions(user, real, access);
        if let Some(folder) = path.parent().and_then(resolve_links)
            && !real.starts_with(&folder)
        {
            missing.extend(self.missing_permissions(user, &folder, Access::Read));
        }
        missing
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

        // systemd creates the folders above a mount, unless the service sees the real home folders.
        let has_real_home =
            is_below(path, &HOMES) && self.value("ProtectHome") == Some("read-only");
        let top = self.mount_of(path).filter(|_| !has_real_home).unwrap_or_default();
        for step in path.ancestors().take_while(|step| step.starts_with(&top)) {
            let Ok(metadata) = step.metadata() else { continue };
            let needed = match access {
                _ if access.writes() && path.parent() == Some(step) && !path.exists() => {
                    WRITE | SEARCH
                }
                _ if step != path => SEARCH,
                Access::Read if !metadata.is_dir() => READ,
                Access::Read | Access::Run => SEARCH,
                Access::Connect | Access::Write | Access::Listen => WRITE,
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

    fn mounts(&self) -> Vec<Mount> {
        self.entries(&MOUNT_KEYS)
    }

    fn mount_of(&self, path: &Path) -> Option<PathBuf> {
        self.listed_above(&MOUNT_KEYS, path)
    }

    /// The entry of these settings that contains a path.
    fn listed_above(&self, keys: &[&'static str], path: &Path) -> Option<PathBuf> {
        let entries = self.entries(keys);
        let path = resolve_links(path)?;
        let mut folders = entries.iter().filter_map(|entry| resolve_links(&entry.destination));
        folders.find(|folder| path.starts_with(folder))
    }

    fn entries(&self, keys: &[&'static str]) -> Vec<Mount> {
        let mut all = Vec::new();
        for key in keys {
            let entries = self.values(key).into_iter().flat_map(split_quoted);
            all.extend(entries.map(|entry| Mount::new(key, entry)));
        }
        all
    }
}

/// An entry of `BindPaths=` or a similar setting.
struct Mount {
    key: &'static str,
    /// `PATH`, or `SOURCE:DESTINATION` with further options.
    entry: String,
    destination: PathBuf,
}

#[derive(Clone, Copy)]
enum Harm {
    Link,
    ReadOnlyTmp,
}

impl Mount {
    fn new(key: &'static str, entry: String) -> Self {
        let destination = entry.split(':').take(2).last().unwrap_or_default();
        let destination = destination.trim_start_matches(['-', '+']).into();
        Self { key, entry, destination }
    }

    /// Only a mount that a [`sharing_setting`] can replace counts.
    fn harm(&self) -> Option<Harm> {
        let path = &self.destination;
        if self.entry.contains(':') || sharing_setting(path).is_none() {
            return None;
        }

        if TEMPORARY.map(Path::new).contains(&path.as_path()) {
            return (self.key == "BindReadOnlyPaths").then_some(Harm::ReadOnlyTmp);
        }
        // On some systems, `/home` itself is a link.
        let mut steps = path.ancestors().filter(|step| step.components().count() > 2);
        steps.any(Path::is_symlink).then_some(Harm::Link)
    }

    fn setting(&self) -> String {
        let parts: Vec<_> = self.entry.split(':').map(|part| format!("{part:?}")).collect();
        format!("{}={}", self.key, parts.join(":"))
    }
}

/// The setting that shows the service all home folders, or the whole temporary folder with this path.
/// A mount of the path itself would keep the folder that was there at the start.
fn sharing_setting(path: &Path) -> Option<String> {
    if is_below(path, &HOMES) {
        return Some("ProtectHome=read-only".to_owned());
    }

    // `DynamicUser=` overrides `PrivateTmp=no`.
    let folder = TEMPORARY.into_iter().find(|folder| path.starts_with(folder))?;
    Some(format!("BindPaths={folder}"))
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

#[cfg(test)]
mod tests {
    use evenkeel_testkit::TempDir;

    use super::*;

    const SHIPPED: &str = include_str!("../../../../packaging/evenkeel.service");

    /// The settings that repair this use of a path.
    fn remedy(drop_in: &str, path: &Path, access: Access) -> Vec<String> {
        // Root is not subject to the modes of this machine's files.
        let unit = format!("{SHIPPED}User=root\n{drop_in}\n");
        let settings = Service::of_text(&unit).denial(path, access).unwrap().settings;

        let repaired = Service::of_text(&(unit + &settings.join("\n")));
        assert_eq!(repaired.denial(path, access), None, "{settings:?}");
        settings
    }

    #[test]
    fn the_settings_for_hidden_folders_name_no_path_that_a_deployment_changes() {
        let release = Path::new("/run/user/1000/shop/current/public");
        assert_eq!(remedy("", release, Access::Read), ["ProtectHome=read-only"]);
        assert_eq!(remedy("", "/tmp/app/a.sock".as_ref(), Access::Connect), ["BindPaths=/tmp"]);
        assert_eq!(remedy("", "/tmp/own.sock".as_ref(), Access::Listen), ["BindPaths=/tmp"]);
    }

    #[test]
    fn a_read_only_tmp_is_replaced_and_other_mounts_stay() {
        let drop_in = "BindReadOnlyPaths=\"-/tmp\" /srv/a:/srv/b";
        assert_eq!(
            remedy(drop_in, "/tmp".as_ref(), Access::Write)[2..],
            ["BindPaths=/tmp", "BindReadOnlyPaths=\"/srv/a\":\"/srv/b\""]
        );
    }

    #[test]
    fn a_mount_of_a_link_is_replaced() {
        let dir = TempDir::new();
        let current = dir.path().join("current");
        std::os::unix::fs::symlink(dir.path(), &current).unwrap();
        let Some(general) = sharing_setting(&current) else {
            evenkeel_testkit::skip!("the sandbox does not hide this temporary folder");
        };

        let drop_in = format!("BindReadOnlyPaths={}", current.display());
        assert_eq!(remedy(&drop_in, &current, Access::Read)[2..], [general]);
    }

    #[test]
    fn the_suggested_settings_remove_each_denial_of_the_sandbox() {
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
            let denial = Service::of_text(SHIPPED).denial(path.as_ref(), access);
            assert_eq!(
                denial.as_ref().and_then(|one| one.cause.split('=').next()),
                expected,
                "{path}"
            );

            let drop_in = denial.map(|one| one.settings.join("\n")).unwrap_or_default();
            let changed = Service::of_text(&format!("{SHIPPED}{drop_in}"));
            assert_eq!(changed.denial(path.as_ref(), access), None, "{drop_in}");
        }
    }
}
