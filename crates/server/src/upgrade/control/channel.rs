//! The messages of a control channel, whose version is part of
//! [`SUBPROTOCOLS`](crate::upgrade::protocol::SUBPROTOCOLS).
//!
//! A request and a response are each a list of records, with one field per line. The first record
//! of a request names it. An unknown request gets an empty response, and further fields are ignored.

use std::io;
use std::os::fd::{AsFd, OwnedFd};

use evenkeel_net::FdChannel;

/// Revokes unused grants, and asks for what is in flight.
pub(super) const USAGE: &str = "usage";
/// A record of that request: its sender also grants the permits of listeners. Only 0.9.0 reads it.
pub(super) const LISTENER_GRANTS: &str = "listener-grants";
/// In the response to that: followed by a record of what counters have gained.
pub(super) const GAINED: &str = "gained\n";
/// The further records are grants.
pub(super) const GRANT: &str = "grant";
/// The further records are changes of pools.
pub(super) const MIRROR: &str = "mirror";
/// The further records are the configuration as TOML, and the results of lookups.
pub(super) const CONFIG: &str = "config";
/// The further records are changed entries of the ban table.
pub(super) const BANS: &str = "bans";
/// The further records and the response are those of [`super::sessions`].
pub(super) const SESSIONS: &str = "sessions-1";
/// The further records are the sessions of logins that have changed. The request has the cursor that the
/// first record of the last response had.
pub(super) const LOGINS: &str = "logins-1";
/// Followed by the most connections to list.
pub(super) const LIST: &str = "list";
/// Followed by an ID, a listener, a pool and a target; empty ones match any connection. The
/// response is the number of connections closed.
pub(super) const CLOSE: &str = "close";
/// Asks for the credentials of its agents.
pub(super) const AGENTS: &str = "agents";
/// The further records name agents that are no longer authorized.
pub(super) const REVOKE: &str = "revoke";
pub(super) const REOPEN_LOGS: &str = "reopen-logs";
/// Followed by the filter of the process log.
pub(super) const LOG_FILTER: &str = "log-filter";
/// Has one end of another control channel.
pub(super) const CONNECT: &str = "connect";
/// The sender has been replaced; followed by `true`, which 0.9.0 requires.
pub(super) const REPLACED: &str = "replaced";
/// Close all connections, and exit.
pub(super) const EXIT: &str = "exit";

/// Begins the last message of a list; [`MORE`] begins the others.
const LAST: u8 = b'.';
const MORE: u8 = b'+';
/// The part of a list that fits into one message.
const PART_BYTES: usize = 60 << 10;

/// A request or a response.
#[derive(Debug, Default)]
pub(super) struct Batch {
    pub(super) records: Vec<String>,
    pub(super) socket: Option<OwnedFd>,
}

impl Batch {
    pub(super) fn request(head: &str, mut records: Vec<String>) -> Self {
        records.insert(0, head.to_owned());
        Self { records, socket: None }
    }

    pub(super) fn send(self, channel: &FdChannel) -> io::Result<()> {
        let text = self.records.join("\0");
        let mut rest = text.as_bytes();
        while let Some((part, later)) = rest.split_at_checked(PART_BYTES) {
            channel.send([&[MORE], part].concat(), &[])?;
            rest = later;
        }
        channel.send([&[LAST], rest].concat(), self.socket.as_ref().map(AsFd::as_fd).as_slice())
    }

    /// `None` once the other process has closed the channel.
    pub(super) fn receive(channel: &FdChannel) -> Option<Self> {
        let mut bytes = Vec::new();
        loop {
            let (message, mut sockets) = channel.receive().ok()??;
            let (marker, part) = message.split_first()?;
            bytes.extend_from_slice(part);
            if *marker == LAST {
                let text = String::from_utf8_lossy(&bytes);
                let records = text.split_terminator('\0').map(str::to_owned).collect();
                return Some(Self { records, socket: sockets.pop() });
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_of_any_size_arrive_unchanged() {
        let (ours, theirs) = FdChannel::pair().unwrap();
        let large = "é".repeat(PART_BYTES / 2);
        for records in [vec![], vec![large.clone()], vec!["a\n".to_owned(), large]] {
            Batch { records: records.clone(), socket: None }.send(&ours).unwrap();
            assert_eq!(Batch::receive(&theirs).unwrap().records, records);
        }
        drop(ours);
        assert!(Batch::receive(&theirs).is_none());
    }
}
