//! The command line: the part of `evenkeel agent` that needs no HTTP proxy and no pool.

use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use clap::error::ErrorKind;
use clap::{Args, Parser};
use evenkeel_agent::TunnelUrl;
use evenkeel_types::{PoolName, TargetAddr, TargetName, parse_duration_argument};

use crate::log::log;

const EXAMPLES: &str = "\
Examples:
  evenkeel-agent http shop 3000 --connect https://lb.example.com:8001
  evenkeel-agent tcp db 10.0.0.5:5432 --connect https://lb.example.com:8001

The agent sends the token in EVENKEEL_AGENT_TOKEN, if that is set.";

const FULL_PROGRAM: &str = "\
For UDP, several servers, a configuration file, --host-header, --timeout and all other options, \
use the full program: `evenkeel agent`.";

/// A longer time is a mistake, and could overflow the clock.
const MAX_DURATION: Duration = Duration::from_secs(30 * 24 * 3600);

/// Publish a server through an Evenkeel balancer, without opening a port
#[derive(Debug, Parser)]
#[command(name = "evenkeel-agent", version, after_help = format!("{EXAMPLES}\n\n{FULL_PROGRAM}"))]
enum Command {
    /// Connect to a balancer, and pass its HTTP requests to a server
    #[command(after_help = EXAMPLES)]
    Http(AgentArgs),
    /// Connect to a balancer, and pass its TCP connections to a server
    #[command(after_help = EXAMPLES)]
    Tcp(AgentArgs),
}

#[derive(Debug, Args)]
pub(crate) struct AgentArgs {
    /// The name under which the balancer's clients find the server
    #[arg(value_parser = PoolName::endpoint)]
    pub(crate) endpoint: PoolName,
    /// The server: PORT on this machine, HOST:PORT or unix:/path
    #[arg(value_name = "ADDRESS", value_parser = server_address)]
    pub(crate) server: ServerAddress,
    /// URL of the balancer's tunnel listener, with a path if a proxy publishes it under one
    #[arg(long, value_name = "URL", default_value = "http://127.0.0.1:8001", value_parser = url)]
    pub(crate) connect: TunnelUrl,
    /// Trust the authorities in this file, instead of the system's
    #[arg(long, value_name = "FILE")]
    pub(crate) ca: Option<PathBuf>,
    /// Present the client certificate in this file, which also holds its key
    #[arg(long, value_name = "FILE")]
    pub(crate) certificate: Option<PathBuf>,
    /// Connect through this HTTP proxy, with USER:PASSWORD from EVENKEEL_PROXY_CREDENTIALS if that
    /// is set
    #[arg(long, value_name = "URL")]
    pub(crate) proxy: Option<String>,
    /// The tenant that has signed the token
    #[arg(long, value_name = "NAME", value_parser = tenant)]
    pub(crate) tenant: Option<String>,
    /// The name that the balancer shows for this agent [default: the host name]
    #[arg(long, value_name = "NAME", value_parser = TargetName::new)]
    pub(crate) name: Option<TargetName>,
    /// Take the token from this file instead of EVENKEEL_AGENT_TOKEN, and follow its changes
    #[arg(long, value_name = "FILE")]
    pub(crate) token_file: Option<PathBuf>,
    /// Use TLS to the server, and accept any certificate from it, such as a self-signed one
    #[arg(long)]
    pub(crate) insecure_server: bool,
    /// Wait this long for a connection to the server
    #[arg(long, value_name = "TIME", default_value = "2s", value_parser = positive_duration)]
    pub(crate) connect_timeout: Duration,
    /// End a connection after this time without data; 0: never
    #[arg(long, value_name = "TIME", default_value = "0", value_parser = duration)]
    pub(crate) idle_timeout: Duration,
}

/// Where the server listens.
#[derive(Debug, Clone)]
pub(crate) enum ServerAddress {
    /// A port of this machine, on whichever loopback address accepts the connection.
    Loopback([SocketAddr; 2]),
    Other(TargetAddr),
}

/// Exits with code 2 if the command line is invalid.
pub(crate) fn parse() -> AgentArgs {
    match Command::try_parse() {
        // Bytes are relayed, so both protocols are served alike.
        Ok(Command::Http(args) | Command::Tcp(args)) => args,
        Err(error) => {
            let _ = error.print();
            if matches!(error.kind(), ErrorKind::UnknownArgument | ErrorKind::InvalidSubcommand) {
                log!("\n{FULL_PROGRAM}");
            }
            std::process::exit(error.exit_code())
        }
    }
}

/// Parses a URL, or `PORT` or `:PORT` for one on this machine.
pub(crate) fn url(text: &str) -> Result<TunnelUrl, evenkeel_agent::InvalidUrl> {
    match local_port(text) {
        Some(port) => format!("http://127.0.0.1:{port}").parse(),
        None => text.parse(),
    }
}

/// Whether the text can be sent as a token or a tenant.
pub(crate) fn is_header_value(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_graphic())
}

fn local_port(text: &str) -> Option<u16> {
    let port = text.strip_prefix(':').unwrap_or(text);
    port.parse().ok().filter(|port| *port != 0)
}

fn server_address(text: &str) -> Result<ServerAddress, &'static str> {
    if let Some(port) = local_port(text) {
        let addresses = [(Ipv4Addr::LOCALHOST, port).into(), (Ipv6Addr::LOCALHOST, port).into()];
        return Ok(ServerAddress::Loopback(addresses));
    }

    match text.parse() {
        Ok(TargetAddr::Agent(_)) | Err(_) => Err(
            "write PORT, HOST:PORT or unix:/path; for a URL or a range of ports, use the full program: `evenkeel agent`",
        ),
        Ok(address) => Ok(ServerAddress::Other(address)),
    }
}

fn tenant(text: &str) -> Result<String, &'static str> {
    if is_header_value(text) {
        Ok(text.to_owned())
    } else {
        Err("use one or more letters, digits and punctuation characters")
    }
}

fn duration(text: &str) -> Result<Duration, &'static str> {
    match parse_duration_argument(text) {
        Ok(time) if time <= MAX_DURATION => Ok(time),
        _ => Err("write a time such as 500ms, 30s, 5m or 1h30m, and at most 30d"),
    }
}

fn positive_duration(text: &str) -> Result<Duration, &'static str> {
    let time = duration(text)?;
    if time.is_zero() { Err("write a time that is longer than 0") } else { Ok(time) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_have_units_and_a_limit() {
        for (text, ms) in [("0", 0), ("500ms", 500), ("9", 9000), ("1m30s", 90_000)] {
            assert_eq!(duration(text), Ok(Duration::from_millis(ms)), "{text}");
        }
        for wrong in ["", "s", "-1s", "1é", "31d", "99999999999d"] {
            assert!(duration(wrong).is_err(), "{wrong}");
        }
    }
}
