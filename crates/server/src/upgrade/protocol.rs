//! The upgrade protocol: the state that the old process passes to the new one. It travels over the
//! new process's standard input, which needs no name and which no other process can reach.
//!
//! ```text
//! old process (`send`)                           new process (`receive`)
//! version, listening sockets, keys, END  ──────▶ starts
//!                                        ◀────── PREPARED, or FAILED at any time before READY
//! roles, health, counters, clients,
//! control channels, END                  ──────▶ accepts connections
//!                                        ◀────── READY: until here, the old one keeps everything
//! counters, clients, UDP flows, END      ──────▶ receives datagrams
//! idle connections, relays, CONFIRM      ──────▶
//!                                        ◀────── ACCEPTED or REJECTED, for each relay
//!                                        ◀────── SERVING: until here, the old one can resume
//! counters, clients, END                 ──────▶ serves the admin API, may be upgraded in turn
//! counters, clients, connections …       ──────▶ until the old process has exited
//! ```
//!
//! A message is a label, and fields on further lines. Unknown labels are skipped, since the
//! versions may differ.
//!
//! Adding a label therefore needs no new [`FORMAT_VERSION`]; changing the meaning or the fields of
//! a message does. The new process rejects an unknown version before `PREPARED`, so the old one
//! keeps serving.

use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::path::PathBuf;
use std::str::FromStr;

use evenkeel_net::{ActivatedSocket, BoundSocket, FdChannel};
use evenkeel_tls::{TicketKeys, TokenKey};
use evenkeel_types::{BindAddr, ListenerName};
use evenkeel_worker::ListenAddr;

use crate::upgrade::preserved::PreservedState;

/// Set for a new process that should read the upgrade state from its standard input.
pub(crate) const UPGRADE_ENV_VAR: &str = "EVENKEEL_TAKES_OVER";
/// The version of the message format.
const FORMAT_VERSION: &str = "1";
/// The first message; followed by the format version.
const VERSION: &str = "version";
/// The last fields of `VERSION` and of `PREPARED`: the versions of the messages about relays, and of
/// the [control channels](crate::upgrade::control). Both processes require them.
pub(crate) const SUBPROTOCOLS: [&str; 2] = ["relays-1", "control-1"];
/// A control channel; followed by the ID of the old process at its other end.
pub(crate) const OLD_PROCESS: &str = "old-process";
/// Asks for `SERVING`, once the workers have everything that was sent before.
pub(crate) const CONFIRM: &str = "confirm";
pub(crate) const SERVING: &str = "serving";
/// Followed by the new process's error, of at most [`MAX_ERROR_BYTES`].
pub(crate) const FAILED: &str = "failed\n";
pub(crate) const MAX_ERROR_BYTES: usize = 16 << 10;
/// Followed by the listener, its configured and its actual address.
const SOCKETS: &str = "sockets";
const WORKERS: &str = "workers";
const ACTIVATED: &str = "activated";
const ADMIN: &str = "admin";
const SYNC: &str = "sync";
/// An open log file; followed by its configured path.
const LOG: &str = "log";
/// Followed by the name of a virtual router whose addresses are on this machine.
pub(crate) const ROUTER: &str = "router";
/// Followed by the name of a virtual router that gave up its addresses on request.
pub(crate) const GIVEN_UP: &str = "given-up";
const COOKIES: &str = "cookies";
const TICKETS: &str = "tickets";
/// Followed by a record of upgrade state for the registry.
pub(crate) const NOTE: &str = "note\n";
/// Followed by a binary batch of affinity table entries.
pub(crate) const CLIENTS: &[u8] = b"clients\n";
/// An upstream UDP socket; followed by the worker, the listener's address and the socket's number.
pub(crate) const MAPPING: &str = "outlet";
/// Followed by flows of the last such socket.
pub(crate) const FLOWS: &str = "flows";
/// A connection; followed by the worker and the listener.
pub(crate) const IDLE: &str = "idle";
/// Followed by a part of a relay's record, in binary. The first part has the client's socket.
pub(crate) const RELAY_PART: &[u8] = b"relay-part\n";
/// Ends an offer of a relay, and has the target's socket; followed by the worker.
pub(crate) const RELAY: &str = "relay";
/// The responses to offers, in their order.
pub(crate) const ACCEPTED: &str = "accepted";
pub(crate) const REJECTED: &str = "rejected";
pub(crate) const END: &str = "end";
pub(crate) const PREPARED: &str = "prepared";
pub(crate) const READY: &str = "ready";

/// A message, and the socket that it is about.
pub(crate) type Message = (Vec<u8>, Option<OwnedFd>);

/// Whether the fields of `VERSION` or `PREPARED` have all [`SUBPROTOCOLS`].
pub(crate) fn has_subprotocols(fields: &[&str]) -> bool {
    SUBPROTOCOLS.iter().all(|name| fields.contains(name))
}

/// The sockets of one address, one per worker.
#[derive(Debug)]
pub(crate) struct InheritedSockets {
    pub(crate) name: ListenerName,
    pub(crate) configured: ListenAddr,
    pub(crate) at: ListenAddr,
    pub(crate) sockets: Vec<OwnedFd>,
}

/// What a process takes over when it starts; usually nothing.
#[derive(Debug, Default)]
pub(crate) struct InheritedState {
    pub(crate) sockets: Vec<InheritedSockets>,
    /// The number of workers in the old process.
    pub(crate) workers: Option<usize>,
    /// The sockets of the service manager.
    pub(crate) activated: Vec<ActivatedSocket>,
    /// The admin API's socket.
    pub(crate) admin: Option<(BindAddr, OwnedFd)>,
    /// The socket of `[sync]`.
    pub(crate) sync: Option<(BindAddr, OwnedFd)>,
    /// For cookies without a configured secret.
    pub(crate) cookie_key: Option<TokenKey>,
    pub(crate) ticket_keys: Option<TicketKeys>,
    /// The open log files, in case they cannot be opened again.
    pub(crate) logs: Vec<(PathBuf, OwnedFd)>,
    pub(crate) preserved: PreservedState,
}

impl InheritedState {
    /// Receives the legacy of the process before, and returns it with the connection to that; or
    /// else the sockets of the service manager. `warn` gets a log message for each skipped message.
    ///
    /// # Errors
    /// The process before ended meanwhile or uses an unknown format version, or a socket is of no
    /// use.
    pub(crate) fn receive(warn: impl Fn(&str)) -> io::Result<(Self, Option<FdChannel>)> {
        let mut inherited = Self::default();
        if std::env::var_os(UPGRADE_ENV_VAR).is_none() {
            inherited.activate(evenkeel_net::process::take_activated_sockets())?;
            return Ok((inherited, None));
        }
        let from = FdChannel::from(io::stdin().as_fd().try_clone_to_owned()?);
        let (first, _) = from.receive()?.ok_or(io::ErrorKind::UnexpectedEof)?;
        check_version(&String::from_utf8_lossy(&first))?;

        loop {
            let (label, mut sockets) = from.receive()?.ok_or(io::ErrorKind::UnexpectedEof)?;
            if inherited.preserved.receive(&label) {
                continue;
            }
            let label = String::from_utf8_lossy(&label);
            let parts: Vec<&str> = label.split('\n').collect();
            match *parts.as_slice() {
                [SOCKETS, name, configured, at] => {
                    let name = or_invalid_data(ListenerName::new(name))?;
                    let configured = parsed(configured)?;
                    let at = parsed(at)?;
                    let same = |entry: &&mut InheritedSockets| {
                        entry.name == name && entry.configured == configured
                    };
                    match inherited.sockets.iter_mut().find(same) {
                        Some(entry) => entry.sockets.append(&mut sockets),
                        None => inherited.sockets.push(InheritedSockets {
                            name,
                            configured,
                            at,
                            sockets,
                        }),
                    }
                }
                [ADMIN, at] => inherited.admin = Some(parsed(at)?).zip(sockets.pop()),
                [SYNC, at] => inherited.sync = Some(parsed(at)?).zip(sockets.pop()),
                [LOG, path] => inherited.logs.extend(Some(PathBuf::from(path)).zip(sockets.pop())),
                [WORKERS, count] => inherited.workers = Some(parsed(count)?),
                [ACTIVATED] => inherited.activate(sockets)?,
                [COOKIES, key] => inherited.cookie_key = Some(parsed(key)?),
                [TICKETS, period, key, previous] => {
                    let keys = [parsed(key)?, parsed(previous)?];
                    inherited.ticket_keys = Some(TicketKeys { period: parsed(period)?, keys });
                }
                [END] => break,
                // A label from a later version, for a feature that this version lacks.
                _ => warn(&skipped_warning(label.as_bytes())),
            }
        }
        Ok((inherited, Some(from)))
    }

    fn activate(&mut self, sockets: Vec<OwnedFd>) -> io::Result<()> {
        sockets
            .into_iter()
            .try_for_each(|socket| ActivatedSocket::new(socket).map(|one| self.activated.push(one)))
    }

    /// The service manager's socket with this address.
    pub(crate) fn activated(&self, at: &ListenAddr) -> Option<&ActivatedSocket> {
        self.activated.iter().find(|one| one.transport == at.transport && one.address == at.address)
    }

    /// The sockets for this address, with the actual address. If the kernel chose the port, they
    /// belong to the listener with the same name.
    pub(crate) fn take(
        &mut self,
        name: &ListenerName,
        configured: &ListenAddr,
    ) -> Option<(ListenAddr, Vec<BoundSocket>)> {
        let is_it = |entry: &InheritedSockets| {
            entry.configured == *configured && (entry.configured == entry.at || entry.name == *name)
        };
        let at = self.sockets.iter().position(is_it)?;
        let InheritedSockets { at, sockets, .. } = self.sockets.swap_remove(at);
        let sockets = sockets
            .into_iter()
            .map(|socket| BoundSocket::inherited(at.transport, &at.address, socket))
            .collect();
        Some((at, sockets))
    }

    /// Sends all of it to the process at the other end.
    pub(crate) fn send(&self, to: &FdChannel) -> io::Result<()> {
        to.send(format!("{VERSION}\n{FORMAT_VERSION}\n{}", SUBPROTOCOLS.join("\n")), &[])?;
        for entry in &self.sockets {
            let label = format!("{SOCKETS}\n{}\n{}\n{}", entry.name, entry.configured, entry.at);
            to.send(label, &entry.sockets.iter().map(AsFd::as_fd).collect::<Vec<_>>())?;
        }
        to.send(ACTIVATED, &self.activated.iter().map(AsFd::as_fd).collect::<Vec<_>>())?;
        for (label, bound) in [(ADMIN, &self.admin), (SYNC, &self.sync)] {
            bound.iter().try_for_each(|(at, socket)| {
                to.send(format!("{label}\n{at}"), &[socket.as_fd()])
            })?;
        }
        for (path, file) in &self.logs {
            to.send(format!("{LOG}\n{}", path.display()), &[file.as_fd()])?;
        }
        self.preserved.send(to)?;
        let workers = self.workers.map(|count| format!("{WORKERS}\n{count}"));
        let cookies = self.cookie_key.as_ref().map(|key| format!("{COOKIES}\n{}", key.reveal()));
        let tickets = self.ticket_keys.as_ref().map(|TicketKeys { period, keys }| {
            format!("{TICKETS}\n{period}\n{}\n{}", keys[0].reveal(), keys[1].reveal())
        });
        workers
            .into_iter()
            .chain(cookies)
            .chain(tickets)
            .try_for_each(|text| to.send(text, &[]))?;
        to.send(END, &[])
    }
}

/// The log message for a message that cannot be used. It shows only the label, because fields may
/// contain keys.
pub(crate) fn skipped_warning(message: &[u8]) -> String {
    let label = message.split(|byte| *byte == b'\n').next().unwrap_or_default().escape_ascii();
    format!(
        "upgrade: skipped an unknown or incomplete message `{label}` from the old process; continuing without that state"
    )
}

/// Checks the first message of the old process.
fn check_version(message: &str) -> io::Result<()> {
    let fields: Vec<&str> = message.split('\n').collect();
    let cause = match *fields {
        [VERSION, FORMAT_VERSION, ..] if has_subprotocols(&fields) => return Ok(()),
        [VERSION, version, ..] if version != FORMAT_VERSION => format!(
            "the old process uses upgrade format version {}, but this program supports only version {FORMAT_VERSION}",
            version.escape_debug()
        ),
        _ => "the old process is older than 0.9.0".to_owned(),
    };
    let message = format!(
        "{cause}; the old process keeps serving, and changing to this program needs a restart"
    );
    Err(io::Error::new(io::ErrorKind::InvalidData, message))
}

fn parsed<T: FromStr>(text: &str) -> io::Result<T> {
    text.parse().map_err(|_| io::ErrorKind::InvalidData.into())
}

fn or_invalid_data<T, E>(read: Result<T, E>) -> io::Result<T> {
    read.map_err(|_| io::ErrorKind::InvalidData.into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::TcpListener;

    #[test]
    fn a_socket_is_found_by_its_address_and_by_name_if_the_kernel_chose_the_port() {
        let socket = || vec![OwnedFd::from(TcpListener::bind("127.0.0.1:0").unwrap())];
        let name = |name| ListenerName::new(name).unwrap();
        let address = |text: &str| text.parse::<ListenAddr>().unwrap();
        let entry = |listener, configured, at| {
            let configured = address(configured);
            let at = address(at);
            InheritedSockets { name: name(listener), configured, at, sockets: socket() }
        };
        let sockets = vec![
            entry("a", "127.0.0.1:0", "127.0.0.1:4711"),
            entry("b", "127.0.0.1:0", "127.0.0.1:4712"),
            entry("d", "udp:127.0.0.1:80", "udp:127.0.0.1:80"),
            entry("c", "127.0.0.1:80", "127.0.0.1:80"),
        ];
        let mut inherited = InheritedState { sockets, ..InheritedState::default() };
        let mut taken =
            |listener, at| inherited.take(&name(listener), &address(at)).map(|taken| taken.0);
        assert_eq!(taken("b", "127.0.0.1:0"), Some(address("127.0.0.1:4712")));
        assert_eq!(taken("b", "127.0.0.1:0"), None);
        assert_eq!(taken("renamed", "127.0.0.1:80"), Some(address("127.0.0.1:80")));
        assert_eq!(taken("d", "127.0.0.1:81"), None);
    }
}
