//! The command line: the part of `evenkeel agent` that needs no HTTP proxy and no pool.

use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use clap::error::ErrorKind;
use clap::{Args, Parser};
use evenkeel_agent::{ServiceLine, ServiceProtocol, TunnelUrl};
use evenkeel_types::{PoolName, TargetAddr, TargetName, parse_duration_argument};

use crate::log::log;

const EXAMPLES: &str = "\
Examples:
  evenkeel-agent http shop 3000 --connect https://lb.example.com:8001
  evenkeel-agent tcp db 10.0.0.5:5432 --connect https://lb.example.com:8001
  evenkeel-agent http shop 3000 tcp ssh 22 udp game 2456 --connect https://lb.example.com:8001

The agent sends the token in EVENKEEL_AGENT_TOKEN, if that is set.";

const FULL_PROGRAM: &str = "\
For several servers of one endpoint, ranges of ports, a configuration file, --host-header, --timeout and all other options, \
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
    /// Connect to a balancer, and pass its UDP datagrams to a server
    #[command(after_help = EXAMPLES)]
    Udp(AgentArgs),
}

#[derive(Debug, Args)]
pub(crate) struct AgentArgs {
    /// The name under which the balancer's clients find the server
    #[arg(value_parser = PoolName::endpoint)]
    endpoint: PoolName,
    /// The server: PORT on this machine, HOST:PORT or unix:/path. Further services may follow, as in
    /// `tcp ssh 22`
    #[arg(required = true, value_name = "ADDRESS")]
    words: Vec<String>,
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
    /// End a connection or UDP flow after this time without data; 0: never [default: connections
    /// last as long as the balancer keeps them, flows 10m]
    #[arg(long, value_name = "TIME", value_parser = duration)]
    pub(crate) idle_timeout: Option<Duration>,
}

/// An endpoint, and the server behind it.
#[derive(Debug)]
pub(crate) struct Service {
    pub(crate) endpoint: PoolName,
    pub(crate) server: ServerAddress,
    /// Otherwise bytes are relayed, for HTTP and TCP alike.
    pub(crate) is_udp: bool,
}

/// Where the server listens.
#[derive(Debug, Clone)]
pub(crate) enum ServerAddress {
    /// A port of this machine, on whichever loopback address accepts the connection.
    Loopback([SocketAddr; 2]),
    Other(TargetAddr),
}

/// Exits with code 2 if the command line is invalid.
pub(crate) fn parse() -> (AgentArgs, Vec<Service>) {
    try_parse().unwrap_or_else(|error| {
        let _ = error.print();
        if matches!(error.kind(), ErrorKind::UnknownArgument | ErrorKind::InvalidSubcommand) {
            log!("\n{FULL_PROGRAM}");
        }
        std::process::exit(error.exit_code())
    })
}

fn try_parse() -> Result<(AgentArgs, Vec<Service>), clap::Error> {
    let (protocol, args) = match Command::try_parse()? {
        Command::Http(args) => (ServiceProtocol::Http, args),
        Command::Tcp(args) => (ServiceProtocol::Tcp, args),
        Command::Udp(args) => (ServiceProtocol::Udp, args),
    };
    let lines = ServiceLine::split(protocol, &args.endpoint, &args.words).map_err(invalid)?;
    if args.insecure_server && lines.iter().all(ServiceLine::is_udp) {
        return Err(invalid("--insecure-server does not apply to UDP"));
    }
    let services = lines.into_iter().map(service).collect::<Result<_, _>>()?;
    Ok((args, services))
}

fn service(line: ServiceLine) -> Result<Service, clap::Error> {
    let [address] = &line.addresses[..] else {
        return Err(invalid(format!("{} has several addresses. {FULL_PROGRAM}", line.endpoint)));
    };
    let server =
        server_address(address).map_err(|advice| invalid(format!("{address:?}: {advice}")))?;
    let is_udp = line.is_udp();
    if is_udp && matches!(server, ServerAddress::Other(TargetAddr::Unix(_))) {
        return Err(invalid(format!("{address:?}: for UDP, write PORT or HOST:PORT")));
    }
    Ok(Service { endpoint: line.endpoint, server, is_udp })
}

fn invalid(message: impl std::fmt::Display) -> clap::Error {
    clap::Error::raw(ErrorKind::ValueValidation, format!("{message}\n"))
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
