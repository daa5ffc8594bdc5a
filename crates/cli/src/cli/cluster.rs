//! Arguments of the subcommands for agents and nodes.

use std::time::Duration;

use clap::{Args, Subcommand};
use evenkeel_types::{AgentId, BindAddr, NodeName, PoolName, TargetName};

use super::values;

pub(super) const AGENT: &str = "\
Examples:
  evenkeel agent http shop 3000 --connect https://lb.example.com:8001
  evenkeel agent tcp db 10.0.0.5:5432 --connect https://lb.example.com:8001
  evenkeel agent udp dns 53 --connect https://lb.example.com:8001
  evenkeel agent http shop 3000 tcp ssh 22 udp game 2456 --connect https://lb.example.com:8001
  evenkeel agent run -c agent.toml
  evenkeel agent move 5f0c91d2a7b3e841 --to lb2
  evenkeel agent drain 5f0c91d2a7b3e841
  evenkeel agent enable 5f0c91d2a7b3e841

An agent sends the token in EVENKEEL_AGENT_TOKEN, if that is set. For probes, metrics or a dashboard, write
--print-config to a file, add to it, and use `evenkeel agent run`.";

pub(super) const FORWARD: &str = "\
Examples:
  evenkeel forward tcp 5432 db --connect https://lb.example.com:8001
  evenkeel forward tcp - ssh --connect https://lb.example.com:8001 --token-file token
  evenkeel forward udp 127.0.0.1:5353 dns --connect https://lb.example.com:8001

The balancer's listener needs tunnel.forward = true. If EVENKEEL_AGENT_TOKEN is set, its value is sent as the token.";

pub(super) const NODE: &str = "\
Examples:
  evenkeel status nodes --status problem
  evenkeel node drain --wait
  evenkeel node enable";

#[derive(Debug, Subcommand)]
pub(crate) enum AgentCommand {
    /// Connect to a balancer, and pass its HTTP requests to a server
    #[command(after_help = AGENT)]
    Http(AgentArgs),
    /// Connect to a balancer, and pass its TCP connections to a server
    #[command(after_help = AGENT)]
    Tcp(AgentArgs),
    /// Connect to a balancer, and pass its UDP datagrams to a server
    #[command(after_help = AGENT)]
    Udp(AgentArgs),
    /// Serve the endpoints of a configuration file
    #[command(after_help = AGENT)]
    Run(super::Run),
    /// Give an agent no new clients, on all nodes that are running
    #[command(after_help = AGENT)]
    Drain(AgentIdArgs),
    /// Give a drained agent clients again
    #[command(after_help = AGENT)]
    Enable(AgentIdArgs),
    /// Move an agent from the running node to another one, without losing anything
    #[command(after_help = AGENT)]
    Move {
        #[command(flatten)]
        agent: AgentIdArgs,
        #[command(flatten)]
        at: NodeArgs,
        /// The destination node [default: one with spare capacity]
        #[arg(long, value_name = "NODE", value_parser = NodeName::new)]
        to: Option<NodeName>,
    },
}

/// Which agent.
#[derive(Debug, Args)]
pub(crate) struct AgentIdArgs {
    /// The agent's ID, as in `evenkeel status agents`
    #[arg(value_parser = parse_agent_id)]
    pub(crate) id: AgentId,
}

/// Which node.
#[derive(Debug, Args)]
pub(crate) struct NodeArgs {
    /// Run on this node of the cluster, through the one at --api
    #[arg(long, value_name = "NAME", value_parser = NodeName::new)]
    pub(crate) node: Option<NodeName>,
}

/// An agent configured on the command line.
#[derive(Debug, Args)]
pub(crate) struct AgentArgs {
    /// The name under which the balancer's clients find the server
    #[arg(value_parser = PoolName::endpoint)]
    pub(crate) endpoint: PoolName,
    /// The server: PORT on this machine, HOST:PORT or unix:/path; for TCP and UDP also a range, such as 5000-5100.
    /// Further services may follow, as in `tcp ssh 22`
    #[arg(required = true, value_name = "ADDRESS")]
    pub(crate) targets: Vec<String>,
    #[command(flatten)]
    pub(crate) balancer: ConnectArgs,
    /// The name that the balancer shows for this agent [default: the host name]
    #[arg(long, value_name = "NAME", value_parser = TargetName::new)]
    pub(crate) name: Option<TargetName>,
    /// Take the token from this file instead of EVENKEEL_AGENT_TOKEN, and follow its changes
    #[arg(long, value_name = "FILE", value_hint = clap::ValueHint::FilePath)]
    pub(crate) token_file: Option<String>,
    /// HTTP: send this Host to the server, such as localhost:3000 [default: the client's]
    #[arg(long, value_name = "HOST")]
    pub(crate) host_header: Option<String>,
    /// Use TLS to the server, and accept any certificate from it, such as a self-signed one
    #[arg(long)]
    pub(crate) insecure_server: bool,
    /// HTTP: wait this long for the server's response [default: as long as the balancer waits]
    #[arg(long, value_name = "TIME", value_parser = values::duration)]
    pub(crate) timeout: Option<Duration>,
    /// Wait this long for a connection to the server [default: 2s]
    #[arg(long, value_name = "TIME", value_parser = values::duration)]
    pub(crate) connect_timeout: Option<Duration>,
    /// End a connection or UDP flow after this time without data; 0: never [default: connections
    /// last as long as the balancer keeps them, flows 10m]
    #[arg(long, value_name = "TIME", value_parser = values::duration)]
    pub(crate) idle_timeout: Option<Duration>,
    /// Print an equivalent configuration file, and exit
    #[arg(long)]
    pub(crate) print_config: bool,
}

/// A local port that leads to an endpoint.
#[derive(Debug, Args)]
pub(crate) struct ForwardArgs {
    /// The protocol that the endpoint's agents serve
    #[arg(value_parser = ["tcp", "udp"])]
    pub(crate) protocol: String,
    /// Where to listen: PORT on 127.0.0.1, or ADDRESS:PORT. With -, standard input and output are
    /// the only connection
    #[arg(value_parser = local_end)]
    pub(crate) local: LocalEnd,
    /// The name under which the agents serve
    #[arg(value_parser = PoolName::endpoint)]
    pub(crate) endpoint: PoolName,
    #[command(flatten)]
    pub(crate) balancer: ConnectArgs,
    /// Take the token from this file instead of EVENKEEL_AGENT_TOKEN
    #[arg(long, value_name = "FILE", value_hint = clap::ValueHint::FilePath)]
    pub(crate) token_file: Option<String>,
}

/// Where the clients of `forward` come from.
#[derive(Debug, Clone)]
pub(crate) enum LocalEnd {
    Listener(BindAddr),
    Stdio,
}

/// How to connect to a balancer.
#[derive(Debug, Args)]
pub(crate) struct ConnectArgs {
    /// URL of the balancer's tunnel listener, with a path if a proxy publishes it under one
    #[arg(long, value_name = "URL", default_value = "http://127.0.0.1:8001")]
    pub(crate) connect: String,
    /// Trust the authorities in this file, instead of the system's
    #[arg(long, value_name = "FILE", value_hint = clap::ValueHint::FilePath)]
    pub(crate) ca: Option<String>,
    /// Present the client certificate in this file, which also holds its key
    #[arg(long, value_name = "FILE", value_hint = clap::ValueHint::FilePath)]
    pub(crate) certificate: Option<String>,
    /// Connect through this HTTP proxy, with USER:PASSWORD from EVENKEEL_PROXY_CREDENTIALS if that
    /// is set
    #[arg(long, value_name = "URL")]
    pub(crate) proxy: Option<String>,
    /// The tenant that has signed the token
    #[arg(long, value_name = "NAME")]
    pub(crate) tenant: Option<String>,
}

#[derive(Debug, Subcommand)]
pub(crate) enum NodeCommand {
    /// Move all agents of the running node to others, and make /ready fail; clients are still
    /// served
    #[command(after_help = NODE)]
    Drain {
        /// Wait until the node has no agents
        #[arg(long)]
        wait: bool,
        #[command(flatten)]
        at: NodeArgs,
    },
    /// Let a drained node take agents again
    #[command(after_help = NODE)]
    Enable(NodeArgs),
}

fn parse_agent_id(text: &str) -> Result<AgentId, &'static str> {
    text.trim_start_matches("agent:")
        .parse()
        .map_err(|_| "write 16 hexadecimal digits, as `evenkeel status agents` shows them")
}

fn local_end(text: &str) -> Result<LocalEnd, String> {
    if text == "-" {
        return Ok(LocalEnd::Stdio);
    }
    match values::local_bind(text)? {
        BindAddr::Unix(_) => Err("write a port, or an address such as 127.0.0.1:5432".to_owned()),
        address => Ok(LocalEnd::Listener(address)),
    }
}
