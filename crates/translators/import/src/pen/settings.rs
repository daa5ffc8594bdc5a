//! The settings of a pen process after it has read all options and commands.

use std::collections::BTreeMap;

use ipnet::IpNet;

use super::syntax::{OPERAND, fields};
use crate::networks::{AccessRules, network};
use crate::statement::Status::{Changed, Closed, Missing, Required, Unneeded};
use crate::statement::{Line, NoteRule, UNKNOWN_DIRECTIVE_NOTE};
use crate::values::number;

/// The settings that are translated, by their commands, with their options, and whether they need a
/// value.
const SETTINGS: [(&str, &str, bool); 27] = [
    ("blacklist", "-b", true),
    ("clients_max", "-c", true),
    ("conn_max", "-x", true),
    ("timeout", "-t", true),
    ("tracking", "-T", true),
    ("log", "-l", true),
    ("hash", "-h", false),
    ("http", "-H", false),
    ("roundrobin", "-r", false),
    ("stubborn", "-s", false),
    ("weight", "-W", false),
    ("prio", "", false),
    ("transparent", "", false),
    ("dummy", "", false),
    ("client_acl", "", true),
    ("idle_timeout", "", true),
    ("listen", "", true),
    ("source", "", true),
    ("ssl_sni_path", "", true),
    ("-B", "", true),
    ("-E", "", true),
    ("-G", "", true),
    ("-K", "", true),
    ("-R", "", false),
    ("-U", "", false),
    ("-e", "", true),
    ("-q", "", true),
];

const REMARKS: &[NoteRule] = &[
    (Missing, "-u, -j", "process privileges are not imported; see packaging/evenkeel.service"),
    (Unneeded, "-f, -p, -i, -X", "this is left to the service manager"),
    (
        Changed,
        "-C, control_acl, -w, web_stats",
        "the admin API and its dashboard replace it, at 127.0.0.1:9900; see `[admin]`",
    ),
    (
        Changed,
        "-L, -Z, ssl_ciphers, ssl_option, ssl_client_renegotiation_interval",
        "TLS 1.2 and 1.3 are used, with all ciphers that are secure",
    ),
    (
        Unneeded,
        "-a, -d, -D, -m, -n, -N, -P, -Q, -S, abort_on_error, ascii, block, debug, delayed_forward, epoll, kqueue, poll, select, \
         keepalive, peek, pending_max, tcp_nodelay, tcp_fastclose off, idlers 0, tarpit_acl -1",
        "it tunes pen",
    ),
    (
        Unneeded,
        "close, connection, control, exit, mode, pid, recent, servers, socket, status, write",
        "it sets nothing; see `evenkeel status`",
    ),
    (Missing, "ssl_ocsp_response", "put the response beside the certificate, as NAME.ocsp"),
    (Missing, "-A", "join these authorities in the file of `tls.client_ca`"),
    (
        Required,
        "dsr_if, dsr_ip, tarpit_acl",
        "direct server return is not imported; this listener relays",
    ),
    (Missing, "idlers, tcp_fastclose", "there is no such setting"),
];

/// The values of a server by their names in the command `server`, each with its line.
pub(super) type Server<'l> = BTreeMap<&'l str, (&'l str, &'l Line)>;

#[derive(Default)]
pub(super) struct Settings<'l> {
    lines: BTreeMap<&'l str, &'l Line>,
    pub(super) servers: BTreeMap<u64, Server<'l>>,
    lists: BTreeMap<u64, Vec<&'l Line>>,
    /// A line that is not understood, so that all clients must be rejected.
    pub(super) unknown: Option<&'l Line>,
}

impl<'l> Settings<'l> {
    pub(super) fn new(head: &'l Line) -> Self {
        let mut settings = Self::default();
        let mut operands = 0;
        for line in head.children() {
            let setting = SETTINGS
                .iter()
                .find(|(command, option, _)| [*command, *option].contains(&line.word(0)));
            match line.words()[..] {
                [OPERAND, word] => {
                    let server = settings.servers.entry(operands).or_default();
                    server.retain(|name, _| *name == "acl");
                    let values = fields(word).into_iter().map(|value| (value, line));
                    server.extend(
                        ["address", "port", "max", "hard", "weight", "prio"]
                            .into_iter()
                            .zip(values),
                    );
                    operands += 1;
                }
                ["server", slot, ref pairs @ ..]
                    if let Some(slot) = number(slot)
                        && pairs.chunks(2).all(is_of_server) =>
                {
                    settings
                        .servers
                        .entry(slot)
                        .or_default()
                        .extend(pairs.chunks(2).map(|pair| (pair[0], (pair[1], line))));
                }
                ["acl", list, "permit" | "deny", _, ..] if let Some(list) = number(list) => {
                    settings.lists.entry(list).or_default().push(line);
                }
                ["no", "acl", list] if let Some(list) = number(list) => {
                    drop(settings.lists.remove(&list));
                }
                ["no", name] if name != "client_acl" => drop(settings.lines.remove(name)),
                ["ssl_option", "no_tlsv1.2"] => drop(settings.lines.insert("no_tlsv1.2", line)),
                // Without its value, a command only queries the setting.
                [_] if matches!(setting, Some((.., true))) => {}
                [_, ..] if let Some((name, ..)) = setting => {
                    settings.lines.insert(name, line);
                }
                _ if line.remark(REMARKS).is_some() => {}
                _ => {
                    line.note(Closed, UNKNOWN_DIRECTIVE_NOTE);
                    settings.unknown = Some(line);
                }
            }
        }
        settings
    }

    pub(super) fn line(&self, name: &str) -> Option<&'l Line> {
        self.lines.get(name).copied()
    }

    pub(super) fn number(&self, name: &str) -> Option<(u64, &'l Line)> {
        let line = self.line(name)?;
        let value = number(line.word(1));
        if value.is_none() {
            line.note(Missing, "this is not a number; pen's default applies");
        }
        Some((value?, line))
    }

    /// The rules of an access list. Clients that match no entry get the opposite of the last one.
    pub(super) fn access(&self, list: u64) -> AccessRules {
        let mut access = AccessRules::default();
        let lines = self.lists.get(&list).map_or(&[][..], Vec::as_slice);
        for line in lines {
            let admits = line.word(2) == "permit";
            match entry(line) {
                Some(network) => access.push(admits, Some(&[network]), line),
                None if admits => {
                    line.note(Closed, "this is not a network, so it allows no client");
                }
                None => {
                    line.note(
                        Closed,
                        "this is not a network, so it rejects every client that reaches this rule",
                    );
                    access.push(false, None, line);
                }
            }
        }
        lines.last().into_iter().for_each(|last| access.push(last.word(2) != "permit", None, last));
        access
    }
}

fn is_of_server(pair: &[&str]) -> bool {
    match pair {
        ["acl" | "max" | "hard" | "blacklist" | "weight" | "prio", value] => {
            number(value).is_some()
        }
        _ => matches!(pair, ["address" | "port", _]),
    }
}

/// The network of an `acl` line. An address with bits outside its mask matches no client in pen.
pub(super) fn entry(line: &Line) -> Option<IpNet> {
    network(&line.rest(3).join("/"))
        .filter(|net| net.addr().is_ipv6() || net.addr().to_string() == line.word(3))
}
