//! What direct server return needs of a machine.

use std::net::SocketAddr;
use std::path::Path;

use evenkeel_config::{Config, DsrService};
use evenkeel_net::netlink::route::{InterfaceState, is_permitted};
use evenkeel_types::shell_word;
use evenkeel_types::{ListenerName, TargetAddr};

use crate::error::DsrError;
use crate::next_hops;

/// Where systems usually have their BPF file system.
const DEFAULT_BPF_MOUNT: &str = "/sys/fs/bpf";

/// Everything that this machine lacks for the DSR listeners of a configuration. Changes nothing.
pub fn check_requirements(
    config: &Config,
    resolve: impl Fn(&TargetAddr) -> Vec<SocketAddr>,
) -> Vec<DsrError> {
    let mut all = Vec::new();
    for listener in &config.listeners {
        let Some(settings) = listener.dsr() else { continue };
        let link = link(settings);
        for error in
            [check_capabilities(), check_bpf_fs(settings), check_jit(), link.clone().map(drop)]
        {
            all.extend(error.err().filter(|error| !all.contains(error)));
        }
        let pool = config.pools.iter().find(|pool| Some(&pool.name) == listener.pool());
        let (Ok(link), Some(pool)) = (link, pool) else { continue };
        for target in pool.targets.iter().map(|target| &target.address).chain(&pool.emergency) {
            let route = next_hops::pick_address(&resolve(target))
                .map(|ip| next_hops::route(ip, settings.mode, link));
            all.extend(
                route
                    .and_then(Result::err)
                    .map(|cause| unreachable(&listener.name, target, &cause)),
            );
        }
    }
    all
}

/// The interface, if a program can be put on it.
pub(crate) fn check(settings: &DsrService) -> Result<InterfaceState, DsrError> {
    check_capabilities()?;
    check_bpf_fs(settings)?;
    link(settings)
}

pub(crate) fn link(settings: &DsrService) -> Result<InterfaceState, DsrError> {
    let name = &settings.interface;
    match InterfaceState::by_name(name) {
        Ok(link) if link.mac == [0; 6] => {
            Err(DsrError::new(format!("{name} is not an Ethernet interface")))
        }
        found => found.map_err(|error| DsrError::with_cause(&format!("interface {name}"), &error)),
    }
}

pub(crate) fn unreachable(
    listener: &ListenerName,
    target: &TargetAddr,
    cause: &DsrError,
) -> DsrError {
    DsrError::new(format!("listener {listener} cannot use target {target}: {}", cause.what))
}

fn check_capabilities() -> Result<(), DsrError> {
    if is_permitted() {
        return Ok(());
    }
    let program = std::env::current_exe().unwrap_or_else(|_| "evenkeel".into());
    let what = "XDP needs the capabilities CAP_BPF, CAP_PERFMON, CAP_NET_ADMIN and CAP_NET_RAW \
                (with [privileges]: a restart; for a systemd service: the drop-in that \
                `evenkeel doctor` prints, instead of setcap)";
    let command = format!(
        "setcap cap_bpf,cap_perfmon,cap_net_admin,cap_net_raw+ep {}",
        shell_word(&program.to_string_lossy())
    );
    Err(DsrError { what: what.to_owned(), commands: vec![command] })
}

fn check_bpf_fs(settings: &DsrService) -> Result<(), DsrError> {
    // Without /proc, skip the check; pinning will fail later if it must.
    let Ok(mounts) = std::fs::read_to_string("/proc/self/mounts") else { return Ok(()) };
    let folder = &settings.pin_directory;
    let real =
        Path::new(folder).ancestors().find_map(|path| path.canonicalize().ok()).unwrap_or_default();
    let holds_it = |line: &str| matches!(line.split(' ').collect::<Vec<_>>()[..], [_, at, "bpf", ..] if real.starts_with(at.replace("\\040", " ")));
    if mounts.lines().any(holds_it) {
        return Ok(());
    }
    let commands = if Path::new(folder).starts_with(DEFAULT_BPF_MOUNT) {
        vec![format!("mount -t bpf bpf {DEFAULT_BPF_MOUNT}")]
    } else {
        vec![
            format!("mkdir -p {}", shell_word(folder)),
            format!("mount -t bpf bpf {}", shell_word(folder)),
        ]
    };
    Err(DsrError {
        what: format!("`pin_directory` {folder} is not in a BPF file system"),
        commands,
    })
}

fn check_jit() -> Result<(), DsrError> {
    if std::fs::read_to_string("/proc/sys/net/core/bpf_jit_enable")
        .is_ok_and(|value| value.trim() == "0")
    {
        let what = "the kernel would interpret the XDP program, which is slow".to_owned();
        return Err(DsrError {
            what,
            commands: vec!["sysctl -w net.core.bpf_jit_enable=1".to_owned()],
        });
    }
    Ok(())
}
