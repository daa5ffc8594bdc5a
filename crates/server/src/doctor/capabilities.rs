//! How to grant capabilities: with a drop-in if a systemd service runs this program, and otherwise
//! with `setcap`.
//!
//! File capabilities break the service. The kernel refuses to execute a file whose capabilities
//! exceed the unit's `CapabilityBoundingSet`, and clears `AmbientCapabilities` for any other.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use evenkeel_config::Config;
use evenkeel_types::Capability;

use super::MissingRequirement;
use crate::process::privileges;

const UNIT: &str = "evenkeel.service";
const DROP_IN_FOLDER: &str = "evenkeel.service.d";
/// Where systemd looks for units, in order of precedence, unless `SYSTEMD_UNIT_PATH` says otherwise.
const UNIT_PATH: &str = "/etc/systemd/system:/run/systemd/system:/usr/local/lib/systemd/system:\
                         /usr/lib/systemd/system:/lib/systemd/system";

/// Adapts the `setcap` commands among the requirements to how `program` is run.
pub(super) fn adapt(
    mut all: Vec<MissingRequirement>,
    config: &Config,
    program: &str,
) -> Vec<MissingRequirement> {
    let is_setcap = |one: &MissingRequirement| {
        one.commands.first().is_some_and(|command| command.starts_with("setcap "))
    };
    let needed = privileges::needed(config);
    if let Some(service) = Service::find().filter(|service| service.runs(program)) {
        // The capabilities of this process say nothing about those of the service.
        all.retain(|one| !is_setcap(one));
        let own = file_capabilities(program).into_iter().chain(service.examine(config, &needed));
        return own.chain(all).collect();
    }
    for one in all.iter_mut().filter(|one| is_setcap(one)) {
        one.what += "\n# setcap is not for a systemd service, which then cannot start: install the \
                     unit first, and run `evenkeel doctor` again";
        // setcap replaces the file's existing capabilities.
        if needed.contains(&Capability::NetBindService) {
            one.commands[0] = one.commands[0].replacen("+ep ", ",cap_net_bind_service+ep ", 1);
        }
    }
    all
}

/// The removal of the program's file capabilities, if it has any.
fn file_capabilities(program: &str) -> Option<MissingRequirement> {
    let run = |getcap| Command::new(getcap).arg(program).output().ok();
    let output = ["getcap", "/usr/sbin/getcap", "/sbin/getcap"].into_iter().find_map(run)?;
    (!output.stdout.is_empty()).then(|| MissingRequirement {
        what: format!("{UNIT} cannot run a program that has file capabilities"),
        commands: vec![format!("setcap -r {}", quoted(program))],
    })
}

/// The installed service.
struct Service {
    /// The unit and its drop-ins, in the order in which they apply.
    text: String,
    /// The folder for local drop-ins.
    folder: PathBuf,
}

impl Service {
    fn find() -> Option<Self> {
        let path = std::env::var_os("SYSTEMD_UNIT_PATH").filter(|path| !path.is_empty());
        let mut path = path.unwrap_or_else(|| UNIT_PATH.into());
        if path.as_encoded_bytes().ends_with(b":") {
            path.push(UNIT_PATH);
        }
        let folders: Vec<PathBuf> = std::env::split_paths(&path).collect();
        let mut text = folders.iter().find_map(|at| fs::read_to_string(at.join(UNIT)).ok())?;
        let files =
            folders.iter().rev().filter_map(|at| fs::read_dir(at.join(DROP_IN_FOLDER)).ok());
        // Of two files with the same name, the map keeps the later one.
        let drop_ins: BTreeMap<OsString, PathBuf> = files
            .flatten()
            .flatten()
            .map(|file| (file.file_name(), file.path()))
            .filter(|(_, path)| path.extension().is_some_and(|extension| extension == "conf"))
            .collect();
        for drop_in in drop_ins.values().filter_map(|path| fs::read_to_string(path).ok()) {
            text = format!("{text}\n{drop_in}");
        }
        Some(Self { text, folder: folders.first()?.join(DROP_IN_FOLDER) })
    }

    fn runs(&self, program: &str) -> bool {
        let words = self.words("ExecStart");
        let start = words.first().map_or("", |word| word.trim_matches(['"', '@', '-', ':']));
        let real = |path: &str| Path::new(path).canonicalize().ok();
        real(start).is_some_and(|start| Some(start) == real(program))
    }

    /// The words of a setting. Assignments add up, and an empty one resets it.
    fn words(&self, key: &str) -> Vec<&str> {
        let mut words = Vec::new();
        let assignments = self.text.lines().filter_map(|line| line.split_once('='));
        for (_, value) in assignments.filter(|(name, _)| name.trim() == key) {
            if value.trim().is_empty() {
                words.clear();
            }
            words.extend(value.split_whitespace());
        }
        words
    }

    fn is_on(&self, key: &str) -> bool {
        matches!(self.words(key).last().copied(), Some("yes" | "true" | "on" | "1"))
    }

    /// Whether a setting is a list of what is allowed. Adding to any other would restrict the
    /// service.
    fn is_allow_list(&self, key: &str) -> bool {
        self.words(key).first().is_some_and(|word| !word.starts_with('~'))
    }

    /// The lines of a drop-in with what the service lacks.
    fn missing_lines(&self, needed: &[Capability], has_virtual_mac: bool) -> Vec<String> {
        let needs = |capability, word| needed.contains(&capability).then_some(word);
        let names: Vec<&str> = needed.iter().map(|capability| capability.as_str()).collect();
        let families =
            [needs(Capability::NetAdmin, "AF_NETLINK"), needs(Capability::NetRaw, "AF_PACKET")];
        let has_user = self.is_on("DynamicUser")
            || self.words("User").last().is_some_and(|user| !["root", "0"].contains(user));
        let settings: [(&str, Vec<&str>); 4] = [
            ("AmbientCapabilities", names.clone()),
            ("CapabilityBoundingSet", names),
            ("RestrictAddressFamilies", families.into_iter().flatten().collect()),
            ("SystemCallFilter", needs(Capability::Bpf, "bpf").into_iter().collect()),
        ];
        let mut lines = Vec::new();
        for (key, mut wanted) in settings {
            let applies =
                if key == "AmbientCapabilities" { has_user } else { self.is_allow_list(key) };
            let granted = self.words(key);
            wanted.retain(|word| !granted.contains(word));
            if applies && !wanted.is_empty() {
                lines.push(format!("{key}={}", wanted.join(" ")));
            }
        }
        if has_virtual_mac && self.is_on("ProtectKernelTunables") {
            lines.push("ProtectKernelTunables=no".to_owned());
        }
        lines
    }

    fn examine(&self, config: &Config, needed: &[Capability]) -> Option<MissingRequirement> {
        let lines = self.missing_lines(needed, config.routers.iter().any(|one| one.virtual_mac));
        let words: Vec<String> = lines.iter().map(|line| quoted(line)).collect();
        let file = quoted(&self.folder.join("capabilities.conf").to_string_lossy());
        (!lines.is_empty()).then(|| MissingRequirement {
            what: format!("{UNIT} does not allow all that is needed; restart it after this change"),
            commands: vec![
                format!("mkdir -p {}", quoted(&self.folder.to_string_lossy())),
                format!("printf '%s\\n' '[Service]' {} >>{file}", words.join(" ")),
                "systemctl daemon-reload".to_owned(),
            ],
        })
    }
}

/// A word for a shell.
fn quoted(text: &str) -> String {
    format!("'{}'", text.replace('\'', "'\\''"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_drop_in_adds_what_is_missing_and_restricts_nothing() {
        let shipped = include_str!("../../../../packaging/evenkeel.service");
        let with_vrrp = shipped.to_owned() + include_str!("../../../../packaging/vrrp.conf");
        for (text, expected) in [
            (
                &*with_vrrp,
                &[
                    "AmbientCapabilities=CAP_PERFMON CAP_BPF",
                    "CapabilityBoundingSet=CAP_PERFMON CAP_BPF",
                    "SystemCallFilter=bpf",
                ][..],
            ),
            ("User=root\nSystemCallFilter=~@mount", &[][..]),
            ("ProtectKernelTunables=true", &["ProtectKernelTunables=no"][..]),
            ("SystemCallFilter=@basic-io\nSystemCallFilter=", &[][..]),
            (
                "User = lb\n# AmbientCapabilities=CAP_BPF\nAmbientCapabilities=CAP_NET_RAW CAP_PERFMON",
                &["AmbientCapabilities=CAP_NET_BIND_SERVICE CAP_NET_ADMIN CAP_BPF"][..],
            ),
        ] {
            let service = Service { text: text.to_owned(), folder: PathBuf::new() };
            assert_eq!(service.missing_lines(Capability::ALL, true), expected, "{text}");
        }
    }
}
