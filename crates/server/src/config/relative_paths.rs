//! Finds the relative paths that start at the working directory. Most start at the folder of the
//! configuration, so these few surprise.

use std::path::Path;

use evenkeel_config::{Check, Config};

/// A path that does not lead where the same path of a certificate would.
#[derive(Debug)]
pub(crate) struct PathHint {
    /// Such as `access_log.path`.
    pub(crate) key: String,
    pub(crate) message: String,
    pub(crate) advice: String,
}

/// The hints for a configuration in this file; none if it is in the working directory.
pub(crate) fn hints(config: &Config, file: &Path) -> Vec<PathHint> {
    let folder = Path::new(".").join(file.parent().unwrap_or(Path::new("")));
    let (Ok(here), Ok(folder)) = (Path::new(".").canonicalize(), folder.canonicalize()) else {
        return Vec::new();
    };
    let hint = |(key, path): (String, &Path)| PathHint {
        message: format!(
            "`{key}` is relative to the working directory, unlike certificates and includes: from \
             here, it is {}",
            here.join(path).display()
        ),
        advice: format!(
            "write an absolute path, such as \"{}\" beside the configuration",
            folder.join(path).display()
        ),
        key,
    };
    let differing =
        paths(config).into_iter().filter(|(_, path)| here.join(path) != folder.join(path));
    differing.map(hint).collect()
}

/// The paths that the process opens as they are written, with their keys.
fn paths(config: &Config) -> Vec<(String, &Path)> {
    // All other paths are inside of the new root.
    if let Some(root) = config.privileges.as_ref().and_then(|all| all.chroot.as_deref()) {
        return vec![("privileges.chroot".to_owned(), root)];
    }
    [written_files(config), programs(config)].concat()
}

/// The logs and the pid file, with their keys.
pub(crate) fn written_files(config: &Config) -> Vec<(String, &Path)> {
    let all = [
        (
            "access_log.path".to_owned(),
            config.access_log.as_ref().and_then(|log| log.path.as_deref()),
        ),
        (
            "admin.audit_log".to_owned(),
            config.admin.as_ref().and_then(|api| api.audit_log.as_deref()),
        ),
        ("pid_file".to_owned(), config.pid_file.as_deref()),
    ];
    all.into_iter().filter_map(|(key, path)| Some((key, path?))).collect()
}

/// The programs that are named by a path, with their keys.
pub(crate) fn programs(config: &Config) -> Vec<(String, &Path)> {
    let mut all = Vec::new();
    for pool in &config.pools {
        if let Some(sleep) = &pool.sleep {
            all.push((format!("pool.{}.sleep.start", pool.name), program(&sleep.start)));
            all.push((format!("pool.{}.sleep.stop", pool.name), program(&sleep.stop)));
        }
        for probe in pool.health.iter().flat_map(|health| &health.probes) {
            if let Check::Exec { command } = &probe.check {
                all.push((format!("pool.{}.health.command", pool.name), program(command)));
            }
        }
    }
    for issuer in &config.issuers {
        let command = issuer.dns.as_ref().and_then(|dns| program(&dns.command));
        all.push((format!("issuer.{}.dns.command", issuer.name), command));
    }
    for router in &config.routers {
        all.push((format!("vrrp.{}.check", router.name), program(&router.check)));
        all.push((format!("vrrp.{}.on_change", router.name), program(&router.on_change)));
    }
    all.into_iter().filter_map(|(key, path)| Some((key, path?))).collect()
}

/// The path of a command's program. A name without a slash is looked up in `PATH` instead.
fn program(command: &[String]) -> Option<&Path> {
    command.first().filter(|program| program.contains('/')).map(Path::new)
}
