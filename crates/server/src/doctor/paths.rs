//! The files, folders and sockets of a configuration that the systemd service cannot use.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use evenkeel_config::{Config, DiscoverySource};
use evenkeel_types::{BindAddr, TargetAddr};

use super::MissingRequirement;
use crate::config::loader::included_by;
use crate::config::relative_paths;
use crate::service::{Access, Denial, Service, UNIT};

/// What the service cannot open; nothing unless `file` is its configuration.
pub fn doctor_of_service(config: &Config, file: &Path) -> Vec<MissingRequirement> {
    let Some(service) = Service::of_file_with_any_program(file) else { return Vec::new() };
    if config.privileges.as_ref().is_some_and(|privileges| privileges.chroot.is_some()) {
        return Vec::new();
    }

    // A remedy for one path can take another one away, as when it shows the real home folders.
    let used = used_paths(config, file, &service);
    let denials = used.iter().filter_map(|(path, access)| service.denial(path, *access));
    let remedies: Vec<String> = denials.flat_map(|denial| denial.settings).collect();
    let repaired = (!remedies.is_empty()).then(|| service.with_settings(&remedies));

    let examine = |(path, access): (PathBuf, Access)| {
        let after_repair = || repaired.as_ref()?.denial(&path, access);
        let Denial { cause, settings, mut commands } =
            service.denial(&path, access).or_else(after_repair)?;
        let verb = match access {
            Access::Read => "read",
            Access::Run => "run",
            Access::Connect => "connect to",
            Access::Write => "write to",
            Access::Listen => "listen on",
        };
        // The output is a shell script, so a name must not leave its comment.
        let what = format!("{UNIT} cannot {verb} {}: {cause}", path.display())
            .replace(char::is_control, " ");

        if !settings.is_empty() {
            commands.extend(service.drop_in_commands("paths.conf", &settings));
            commands.push("# then: systemctl restart evenkeel".to_owned());
        }
        // The script of a switch reads the commands line by line.
        if commands.iter().any(|command| command.contains(char::is_control)) {
            commands.clear();
        }
        Some(MissingRequirement { what, commands })
    };
    used.into_iter().filter_map(examine).collect()
}

fn used_paths(config: &Config, file: &Path, service: &Service) -> BTreeSet<(PathBuf, Access)> {
    let mut used = BTreeSet::new();
    let mut add =
        |path: &Path, access| used.extend(std::path::absolute(path).map(|path| (path, access)));
    let folder = file.parent().unwrap_or(Path::new(""));

    let named = included_by(file);
    let read = [vec![file.to_owned()], named.files, named.others, named.certificates].concat();
    // The loader also looks for optional files.
    for path in read.iter().filter(|path| path.exists()).chain(&named.served) {
        add(path, Access::Read);
    }

    for (_, path) in relative_paths::written_files(config) {
        add(&service.resolve(path), Access::Write);
    }
    for (_, path) in relative_paths::programs(config) {
        add(&service.resolve(path), Access::Run);
    }
    let temporary = service.variables().remove("TMPDIR").unwrap_or_else(|| "/tmp".to_owned());
    let buffers = config.buffers.folder.as_deref().unwrap_or(temporary.as_ref());
    add(&service.resolve(buffers), Access::Write);
    if let Some(disk) = &config.cache.disk {
        add(&service.resolve(&disk.folder), Access::Write);
    }
    if let Some(path) = &config.state_dir {
        add(&folder.join(path), Access::Write);
    }

    for address in config.listeners.iter().flat_map(|listener| &listener.bind) {
        if let BindAddr::Unix(path) = address {
            add(&service.resolve(path), Access::Listen);
        }
    }
    if let Some(BindAddr::Unix(path)) = config.admin.as_ref().map(|admin| &admin.bind) {
        add(&service.resolve(path), Access::Write);
    }

    let daemon = config.docker.as_ref().and_then(|docker| docker.daemon());
    let mut dialed = Vec::from_iter(&daemon);
    for pool in &config.pools {
        dialed.extend(pool.targets.iter().map(|target| &target.address).chain(&pool.emergency));
        match pool.discover.as_ref().map(|discover| &discover.discovery_source) {
            Some(DiscoverySource::Docker(address)) => dialed.push(address),
            Some(DiscoverySource::File(name)) => add(&folder.join(name), Access::Read),
            _ => {}
        }
    }
    for address in dialed {
        if let TargetAddr::Unix(path) = address {
            add(&service.resolve(path), Access::Connect);
        }
    }
    used
}
