//! `[privileges]`. They are dropped before anything is opened, so that what works at the start also
//! works in a reload and in an upgrade.

use std::io;
use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use evenkeel_config::{Config, Privileges, SourceAddr};
use evenkeel_net::process;
use evenkeel_telemetry::humanize::cause;
use evenkeel_types::{BindAddr, Capability};

/// Passes the restrictions already in force to the new process of an upgrade, since they can be
/// neither repeated nor undone.
const CONFINED_ENV_VAR: &str = "EVENKEEL_CONFINED";
const FIRST_UNPRIVILEGED_PORT: u16 = 1024;

static ARE_DROPPED: AtomicBool = AtomicBool::new(false);

/// Whether [`confine`] has dropped privileges.
pub(crate) fn are_dropped() -> bool {
    ARE_DROPPED.load(Relaxed)
}

/// Identifies the restrictions of the old process; `None` if it had none, or this is no upgrade.
pub(crate) fn inherited_fingerprint() -> Option<String> {
    std::env::var(CONFINED_ENV_VAR)
        .ok()
        .filter(|_| std::env::var_os(crate::upgrade::protocol::UPGRADE_ENV_VAR).is_some())
}

/// Drops privileges as configured. The process must have no other threads yet. `before_leaving_root`
/// gets the next user, unless that stays root.
///
/// # Errors
/// What is impossible, and what to do.
pub(crate) fn confine(
    config: &Config,
    file: Option<&Path>,
    before_leaving_root: impl FnOnce(u32) -> io::Result<()>,
) -> Result<(), String> {
    let inherited = inherited_fingerprint();
    if inherited.is_some() && inherited != config.privileges.as_ref().map(fingerprint) {
        return Err(
            "[privileges] has changed, which needs a restart instead of an upgrade".to_owned()
        );
    }
    let Some(privileges) = &config.privileges else { return Ok(()) };
    let is_first = inherited.is_none();
    // Like a reload, an upgrade gives up no capability: a rollback may need it again.
    let keep = if is_first {
        [needed(config), privileges.keep.clone()].concat()
    } else {
        Capability::ALL.to_vec()
    };
    let (user, group) = if is_first { identity(privileges)? } else { (None, None) };
    if let Some(root) = privileges.chroot.as_ref().filter(|_| is_first) {
        change_root(root).map_err(|error| {
            format!(
                "privileges.chroot: cannot enter {}: {}; it needs a folder, and a start as root",
                root.display(),
                cause(&error)
            )
        })?;
    }
    let storage = user.and_then(|user| super::state_dir::prepare_for(user, config, file));
    if let Some(user @ 1..) = user
        && process::is_root()
    {
        before_leaving_root(user).map_err(|error| {
            format!("privileges.user: cannot start the process that reads keys: {}", cause(&error))
        })?;
    }
    process::drop_privileges(user, group, &keep).map_err(|error| {
        format!(
            "privileges: cannot change the user or group: {}; start as root, or as that user",
            cause(&error)
        )
    })?;
    if let Some(storage) = storage
        && let Err(error) = storage.read_dir()
    {
        return Err(format!(
            "privileges.user: cannot read the certificates in {}: {}; give the user access to that folder and those above it",
            storage.display(),
            cause(&error)
        ));
    }
    if privileges.seccomp && is_first {
        process::restrict_system_calls(keep.contains(&Capability::Bpf)).map_err(|error| {
            format!("privileges.seccomp: {}; this machine does not support it", cause(&error))
        })?;
    }
    ARE_DROPPED.store(true, Relaxed);
    Ok(())
}

/// Lets the new process of an upgrade inherit the capabilities that this one kept. Call it on the
/// thread that spawns the process.
pub(crate) fn pass_on(config: &Config, command: &mut Command) -> io::Result<()> {
    let Some(privileges) = &config.privileges else { return Ok(()) };
    command.env(CONFINED_ENV_VAR, fingerprint(privileges));
    process::raise_ambient_capabilities()
}

/// The capabilities that a configuration needs.
pub(crate) fn needed(config: &Config) -> Vec<Capability> {
    let own = config
        .admin
        .iter()
        .map(|admin| &admin.bind)
        .chain(config.peer_sync().map(|sync| &sync.bind));
    let own = own.chain(config.cluster.iter().map(|cluster| &cluster.bind));
    let mut ports = config
        .listeners
        .iter()
        .flat_map(|listener| &listener.bind)
        .chain(own)
        .filter_map(BindAddr::port);
    let is_transparent = config.pools.iter().any(|pool| pool.source == Some(SourceAddr::Client));
    let has_routers = !config.routers.is_empty();
    let has_dsr = config.listeners.iter().any(|listener| listener.dsr().is_some());
    let needs = [
        (
            Capability::NetBindService,
            ports.any(|port| (1..FIRST_UNPRIVILEGED_PORT).contains(&port)),
        ),
        (Capability::NetAdmin, has_routers || is_transparent || has_dsr),
        (Capability::NetRaw, has_routers || has_dsr),
        (Capability::Perfmon, has_dsr),
        (Capability::Bpf, has_dsr),
    ];
    needs
        .into_iter()
        .filter_map(|(capability, is_needed)| is_needed.then_some(capability))
        .collect()
}

fn fingerprint(Privileges { user, group, chroot, seccomp, keep: _ }: &Privileges) -> String {
    format!("{user:?} {group:?} {chroot:?} {seccomp}")
}

/// The user ID and the group ID.
fn identity(privileges: &Privileges) -> Result<(Option<u32>, Option<u32>), String> {
    let unknown = |kind, name| {
        format!(
            "privileges.{kind}: there is no {kind} {name:?}; add it with `{kind}add --system {name}`"
        )
    };
    let user = privileges
        .user
        .as_deref()
        .map(|name| process::find_user(name).ok_or_else(|| unknown("user", name)));
    let group = privileges
        .group
        .as_deref()
        .map(|name| process::find_group(name).ok_or_else(|| unknown("group", name)));
    match (user.transpose()?, group.transpose()?) {
        (Some((user, None)), None) => {
            Err(format!("privileges.user: {user} has no group; set `group`, too"))
        }
        (Some((user, primary)), group) => Ok((Some(user), group.or(primary))),
        (None, group) => Ok((None, group)),
    }
}

fn change_root(root: &Path) -> io::Result<()> {
    let here = std::env::current_dir();
    std::os::unix::fs::chroot(root)?;
    // The old working directory would allow escaping the chroot.
    here.and_then(std::env::set_current_dir).or_else(|_| std::env::set_current_dir("/"))
}
