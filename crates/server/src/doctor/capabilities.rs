//! How to grant capabilities: with a drop-in if a systemd service runs this program, and otherwise
//! with `setcap`.
//!
//! File capabilities break the service. The kernel refuses to execute a file whose capabilities
//! exceed the unit's `CapabilityBoundingSet`, and clears `AmbientCapabilities` for any other.

use std::process::Command;

use evenkeel_config::Config;
use evenkeel_types::Capability;
use evenkeel_types::shell_word;

use super::MissingRequirement;
use crate::process::privileges;
use crate::service::{Service, UNIT};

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
    if let Some(service) = Service::running(program.as_ref()) {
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
        commands: vec![format!("setcap -r {}", shell_word(program))],
    })
}

impl Service {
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
        (!lines.is_empty()).then(|| MissingRequirement {
            what: format!("{UNIT} does not allow all that is needed; restart it after this change"),
            commands: self.drop_in_commands("capabilities.conf", &lines),
        })
    }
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
            let service = Service::of_text(text);
            assert_eq!(service.missing_lines(Capability::ALL, true), expected, "{text}");
        }
    }
}
