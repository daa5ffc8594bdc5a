//! Where state is stored if the configuration has no `state_dir`.

use std::fs::DirBuilder;
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};

use evenkeel_acme::{StateDirs, transfer_storage};
use evenkeel_config::Config;
use evenkeel_net::process::is_root;
use tracing::warn;

const SYSTEM_STATE_DIR: &str = "/var/lib/evenkeel";

/// The folder for the automatic certificates of a configuration in this file.
pub fn certificate_folder(config: &Config, file: Option<&Path>) -> PathBuf {
    state_dirs(config, file).certificates(config)
}

/// The file for the deployed targets of a configuration in this file.
pub(crate) fn deployments_file(config: &Config, file: Option<&Path>) -> Option<PathBuf> {
    let folder = certificate_folder(config, file).with_file_name("deployments");
    if config.state_dir.is_some() || provided().is_some() {
        return Some(folder.join("pools.json"));
    }

    // All balancers of a user share the default folder, and are told apart by their files. The file
    // itself may be a link that changes with each version.
    let file = std::path::absolute(file?).ok()?;
    let place = file.parent()?.canonicalize().ok()?.join(file.file_name()?);
    let hash = evenkeel_balance::hash_bytes(place.as_os_str().as_encoded_bytes());
    Some(folder.join(format!("{hash:016x}.json")))
}

/// The file for a node's copy of the document that its fleet shares.
pub(crate) fn fleet_copy(config: &Config, file: Option<&Path>) -> Option<PathBuf> {
    let name = &config.fleet.as_ref()?.name;
    Some(deployments_file(config, file)?.with_extension(format!("fleet-{name}.json")))
}

/// The file for the endpoints that have agents.
pub(crate) fn endpoints_file(config: &Config, file: Option<&Path>) -> Option<PathBuf> {
    Some(deployments_file(config, file)?.with_extension("endpoints"))
}

/// The file for the problems whose end is yet to be notified.
pub(crate) fn notifications_file(config: &Config, file: Option<&Path>) -> Option<PathBuf> {
    Some(deployments_file(config, file)?.with_extension("notifications.json"))
}

/// The file for the operator's bans.
pub(crate) fn bans_file(config: &Config, file: Option<&Path>) -> Option<PathBuf> {
    if !config.store_bans {
        return None;
    }
    Some(deployments_file(config, file)?.with_extension("bans"))
}

/// The file for the history.
pub(crate) fn history_file(config: &Config, file: Option<&Path>) -> PathBuf {
    if let Some(named) = config.history.as_ref().and_then(|history| history.file.as_ref()) {
        return file.and_then(Path::parent).unwrap_or(Path::new("")).join(named);
    }

    // In a folder that balancers share, each has the name that its deployments have.
    let deployments = deployments_file(config, file);
    let stem = deployments.as_deref().and_then(Path::file_stem).filter(|stem| *stem != "pools");
    let folder = certificate_folder(config, file).with_file_name("history");
    folder.join(stem.unwrap_or("history".as_ref())).with_extension("db")
}

/// Gives the default folder of the history to the user that the process is about to become. If this fails,
/// a problem reports it.
pub(crate) fn prepare_history_for(user: u32, config: &Config, file: Option<&Path>) {
    if config.history.as_ref().is_some_and(|history| history.file.is_none())
        && let Some(folder) = history_file(config, file).parent()
        && std::fs::create_dir_all(folder).is_ok()
    {
        let _ = transfer_storage(folder, user);
    }
}

/// Gives the folder of deployments to the user that the process is about to become. If this fails, the
/// first deployment reports it.
pub(crate) fn prepare_deployments_for(user: u32, config: &Config, file: Option<&Path>) {
    let path = deployments_file(config, file);
    if let Some(folder) = path.as_deref().and_then(Path::parent)
        && (config.admin.is_some()
            || config.fleet.is_some()
            || config.notify.is_some()
            || config.store_bans
            || config.listeners.iter().any(|one| one.accepts_agents()))
        && std::fs::create_dir_all(folder).is_ok()
    {
        let _ = transfer_storage(folder, user);
    }
}

/// Creates the folder of the cache for the user that the process is about to become. A folder that
/// exists keeps its owner, since it may hold other files. If this fails, `status` reports it.
pub(crate) fn prepare_cache_for(user: u32, config: &Config) {
    let Some(disk) = &config.cache.disk else { return };
    if let Some(parent) = disk.folder.parent() {
        let _ = std::fs::create_dir_all(parent);
    }

    if DirBuilder::new().mode(0o700).create(&disk.folder).is_ok() {
        let _ = std::os::unix::fs::lchown(&disk.folder, Some(user), None);
    }
}

pub(crate) fn state_dirs(config: &Config, file: Option<&Path>) -> StateDirs {
    let variable =
        |name| std::env::var_os(name).map(PathBuf::from).filter(|path| path.is_absolute());
    // Files that root's experiments left in the folder of a service would be unreadable for it.
    let is_of_service =
        || std::fs::metadata(SYSTEM_STATE_DIR).is_ok_and(|folder| folder.uid() != 0);
    let home = variable("HOME").filter(|_| !is_root() || file.is_none() && is_of_service());
    let of_user = variable("XDG_STATE_HOME").or(home.map(|home| home.join(".local/state")));
    // After a change of user, the environment is still that of root.
    let of_user = of_user.filter(|_| config.privileges.iter().all(|own| own.user.is_none()));
    let default = provided().or(of_user.map(|dir| dir.join("evenkeel")));
    StateDirs {
        config_folder: file.and_then(Path::parent).map(Path::to_owned).unwrap_or_default(),
        default: default.unwrap_or_else(|| SYSTEM_STATE_DIR.into()),
    }
}

/// systemd's `StateDirectory=`; several folders are separated by colons.
pub(crate) fn provided() -> Option<PathBuf> {
    let all = std::env::var("STATE_DIRECTORY").ok()?;
    all.split(':').next().filter(|dir| !dir.is_empty()).map(PathBuf::from)
}

/// Gives the certificate folder to the user that the process is about to become, and creates it if
/// necessary. Returns it if it has content, which must still be readable afterwards.
pub(crate) fn prepare_for(user: u32, config: &Config, file: Option<&Path>) -> Option<PathBuf> {
    if config.listeners.iter().all(|listener| listener.automatic_tls().is_none()) {
        return None;
    }

    // If this fails, the first order reports it.
    let folder = certificate_folder(config, file);
    let _ = std::fs::create_dir_all(folder.parent()?);
    let _ = DirBuilder::new().mode(0o700).create(&folder);

    if let Err(error) = transfer_storage(&folder, user) {
        warn!("privileges.user: cannot change the owner of {error}");
    }

    let has_content = |folder: &Path| folder.read_dir().is_ok_and(|mut all| all.next().is_some());
    if has_content(&folder) {
        return Some(folder);
    }

    let former = certificate_folder(&Config { privileges: None, ..config.clone() }, file);
    if has_content(&former) {
        warn!(
            "privileges.user: the certificates in {} are not used; move them to {}",
            former.display(),
            folder.display()
        );
    }
    None
}
