//! What a node of a cluster tells its agents. Each command is one line in a stream of its own, and is answered by one line.

use std::fmt;
use std::time::Duration;

use evenkeel_base::{NodeName, TargetAddr};
use evenkeel_mux::Limits;
use evenkeel_net::{Buffers, Stream, Tunnel, rt};

use crate::talk::{receive_line, send};

/// The first byte of a stream with a command.
pub(crate) const COMMAND: u8 = b'C';
/// How long an agent may take to carry one out.
const TIMEOUT: Duration = Duration::from_secs(15);
/// How much of an agent's complaint is passed on.
const MOST_CHARACTERS: usize = 200;

/// The limits of a tunnel to a node of a cluster. It is given up soon, since that costs none of its streams.
pub(crate) fn cluster_limits() -> Limits {
    Limits { ping_after: Duration::from_secs(5), ping_timeout: Duration::from_secs(5), ..Limits::default() }
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Command {
    /// Where to turn if this node fails.
    Nodes(Vec<TargetAddr>),
    /// Open another tunnel, to this node; it will replace this one.
    Move(NodeName, TargetAddr),
}

impl Command {
    pub(crate) fn parse(line: &str) -> Option<Self> {
        // A node has no business with the unix sockets of an agent's machine.
        let address = |word: &str| word.parse().ok().filter(|at: &TargetAddr| at.authority().is_some());
        let mut words = line.split(' ');
        match words.next()? {
            "nodes" => Some(Self::Nodes(words.filter_map(address).collect())),
            "move" => Some(Self::Move(words.next()?.parse().ok()?, address(words.next()?)?)),
            _ => None,
        }
    }

    /// Returns once the agent has carried it out.
    ///
    /// # Errors
    /// Why it has not.
    pub(crate) async fn send(&self, tunnel: &Tunnel, buffers: &Buffers) -> Result<(), String> {
        let stream = tunnel.open().map_err(|reason| reason.meaning().to_owned())?;
        send(&stream, format!("{}{self}\n", char::from(COMMAND)).as_bytes()).await;
        match rt::timeout(TIMEOUT, receive_line(&stream, &mut buffers.buffer())).await.flatten().as_deref() {
            Some("ok") => Ok(()),
            Some(line) => Err(line.trim_start_matches("failed ").chars().take(MOST_CHARACTERS).collect()),
            None => Err("the agent did not answer".to_owned()),
        }
    }
}

impl fmt::Display for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Nodes(addresses) => {
                f.write_str("nodes")?;
                addresses.iter().try_for_each(|address| write!(f, " {address}"))
            }
            Self::Move(node, address) => write!(f, "move {node} {address}"),
        }
    }
}

/// Answers a command. `fault`: why it was not carried out.
pub(crate) async fn reply(stream: Stream, fault: Option<&str>) {
    let line = fault.map_or("ok\n".to_owned(), |fault| format!("failed {}\n", fault.replace('\n', " ")));
    send(&stream, line.as_bytes()).await;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_read_as_written_and_lead_to_no_local_socket() {
        for line in ["nodes", "nodes 10.0.0.1:8001 [::1]:1 lb.example.com:443", "move lb2 10.0.0.2:8001"] {
            assert_eq!(Command::parse(line).unwrap().to_string(), line);
        }
        for line in ["", "widen 2", "move lb2", "move lb/2 a:1", "move lb2 unix:/run/docker.sock"] {
            assert_eq!(Command::parse(line), None, "{line}");
        }
    }
}
