//! `[privileges]`.

use std::path::PathBuf;

use evenkeel_types::Capability;

use evenkeel_schema::prelude::*;

section! {
    /// With this table, the process gives up every capability that its configuration does not need,
    /// before it opens anything. Neither it nor a program that it starts can gain privileges again
    /// (`no_new_privs`).
    PRIVILEGES: PrivilegesKeys = "privileges";
    pub struct Privileges;

    /// The user to run as, by name or number.
    pub user: Option<String> = text("a user such as \"evenkeel\"", 255).needs_restart();
    /// The only group to run as, by name or number. Without this key, the primary group of `user`.
    pub group: Option<String> = text("a group such as \"evenkeel\"", 255).needs_restart();
    /// A folder that becomes the root of the file system. From then on, all paths are inside of it.
    pub chroot: Option<PathBuf> = text("a folder such as \"/var/lib/evenkeel\"", MAX_PATH_BYTES).needs_restart().privileged();
    /// Capabilities to keep for later configurations, although this one does not need them.
    pub keep: Vec<Capability> = one_or_list(&ValueKind::Keyword { words: keywords::<Capability>, later: &[] }, Capability::ALL.len()).needs_restart();
    /// Block system calls that no balancer needs, such as `ptrace`, `mount` and those for kernel
    /// modules.
    /// Why this default: The filter also applies to `exec` probes, whose system calls are unknown.
    pub seccomp: bool = flag(false).needs_restart();
}
