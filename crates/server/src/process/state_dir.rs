//! The state folder: where it is, what each file in it is called, and who owns it.

use std::ffi::{OsStr, OsString};
use std::fs::DirBuilder;
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};

use evenkeel_acme::{StateDirs, transfer_state};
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
    if is_dedicated(config) {
        return Some(folder.join("pools.json"));
    }

    Some(folder.join(instance_name(file?)?).with_extension("json"))
}

/// The path without an extension of the files that only this balancer uses, also in a `state_dir` that
/// others share. `None` if nothing identifies it.
pub(crate) fn instance_path(
    config: &Config,
    file: Option<&Path>,
    is_program: bool,
) -> Option<PathBuf> {
    let name = match file {
        Some(file) => instance_name(file)?,
        // A command such as `evenkeel http` is its own configuration.
        None if is_program => {
            let words: Vec<OsString> = std::env::args_os().skip(1).collect();
            hashed_name(&words.join(OsStr::new("\0")))
        }
        None if config.state_dir.is_some() => "pools".to_owned(),
        None => return None,
    };
    Some(certificate_folder(config, file).with_file_name("deployments").join(name))
}

/// Whether the state folder was chosen for this balancer, unlike the default one.
pub(crate) fn is_dedicated(config: &Config) -> bool {
    config.state_dir.is_some() || provided().is_some()
}

/// The folder for the last copies of lists and discovered targets, if there is no `state_dir`.
pub(crate) fn copies_folder(config: &Config, file: Option<&Path>) -> Option<PathBuf> {
    let default = state_dirs(config, file).default;
    provided().or_else(|| Some(default.join("deployments").join(instance_name(file?)?)))
}

/// All balancers of a user share the default folder, and are told apart by their files. The file
/// itself may be a link that changes with each version.
fn instance_name(file: &Path) -> Option<String> {
    let file = std::path::absolute(file).ok()?;
    let place = file.parent()?.canonicalize().ok()?.join(file.file_name()?);
    Some(hashed_name(place.as_os_str()))
}

fn hashed_name(identity: &OsStr) -> String {
    format!("{:016x}", evenkeel_balance::hash_bytes(identity.as_encoded_bytes()))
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

/// Gives the state to the user that the process is about to become, who could create no folder itself.
/// Returns the folder of certificates if it has content, which must still be readable afterwards.
///
/// What fails here is reported by the first write.
pub(crate) fn prepare_for(user: u32, config: &Config, file: Option<&Path>) -> Option<PathBuf> {
    let certificates = certificate_folder(config, file);
    let root = certificates.parent()?;
    let has_automatic_tls = config.listeners.iter().any(|one| one.automatic_tls().is_some());

    let _ = std::fs::create_dir_all(root.join("deployments"));
    if config.history.as_ref().is_some_and(|history| history.file.is_none()) {
        let _ = std::fs::create_dir(root.join("history"));
    }
    if has_automatic_tls {
        let _ = DirBuilder::new().mode(0o700).create(&certificates);
    }

    if let Err(error) = transfer_state(root, user, is_dedicated(config)) {
        warn!("privileges.user: cannot change the owner of {error}");
    }
    prepare_cache_for(user, config);

    if !has_automatic_tls {
        return None;
    }
    if has_content(&certificates) {
        return Some(certificates);
    }
    warn_of_unused_certificates(&certificates, config, file);
    None
}

/// Gives what a run as root has stored in the folder of the service to the user of that service.
pub(crate) fn return_to_service(config: &Config, file: Option<&Path>) {
    let root = Path::new(SYSTEM_STATE_DIR);
    if is_root()
        && certificate_folder(config, file).parent() == Some(root)
        && let Ok(folder) = root.metadata()
        && folder.uid() != 0
        && let Err(error) = transfer_state(root, folder.uid(), true)
    {
        warn!("the service may be unable to use its state; cannot change the owner of {error}");
    }
}

/// Creates the folder of the cache for the user that the process is about to become. A folder that
/// exists keeps its owner, since it may hold other files. If this fails, `status` reports it.
fn prepare_cache_for(user: u32, config: &Config) {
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
fn provided() -> Option<PathBuf> {
    let all = std::env::var("STATE_DIRECTORY").ok()?;
    all.split(':').next().filter(|dir| !dir.is_empty()).map(PathBuf::from)
}

fn has_content(folder: &Path) -> bool {
    folder.read_dir().is_ok_and(|mut all| all.next().is_some())
}

/// A user has another default folder than root.
fn warn_of_unused_certificates(folder: &Path, config: &Config, file: Option<&Path>) {
    let former = certificate_folder(&Config { privileges: None, ..config.clone() }, file);
    if has_content(&former) {
        warn!(
            "privileges.user: the certificates in {} are not used; move them to {}",
            former.display(),
            folder.display()
        );
    }
}
