//! The verbs for agents and nodes.

use clap::{Args, Subcommand};
use evenkeel_base::{AgentId, NodeName, PoolName};

pub(super) const AGENT: &str = "\
Examples:
  evenkeel agent http shop 3000 --connect https://lb.example.com:8001
  evenkeel agent tcp db 10.0.0.5:5432 --connect https://lb.example.com:8001
  evenkeel agent move 5f0c91d2a7b3e841 --to lb2

An agent sends the token in EVENKEEL_AGENT_TOKEN, if that is set. For several endpoints, probes, metrics or a dashboard, write
--print-config to a file, add to it, and use `evenkeel run`.";

pub(super) const NODE: &str = "\
Examples:
  evenkeel status nodes --status problem
  evenkeel node drain --wait
  evenkeel node enable";

#[derive(Debug, Subcommand)]
pub(crate) enum Agent {
    /// Connect to a balancer, and pass its HTTP requests to a server
    #[command(after_help = AGENT)]
    Http(AgentLine),
    /// Connect to a balancer, and pass its TCP connections to a server
    #[command(after_help = AGENT)]
    Tcp(AgentLine),
    /// Move an agent from the running node to another one, without losing anything
    #[command(after_help = AGENT)]
    Move {
        /// The agent's number, as in `evenkeel status agents`
        #[arg(value_parser = agent_number)]
        id: AgentId,
        /// The landing node [default: one that has room]
        #[arg(long, value_name = "NODE", value_parser = NodeName::new)]
        to: Option<NodeName>,
    },
}

/// An agent in one line.
#[derive(Debug, Args)]
pub(crate) struct AgentLine {
    /// The name under which the balancer's clients find the server
    #[arg(value_parser = PoolName::new)]
    pub(crate) endpoint: PoolName,
    /// The server: PORT on this machine, HOST:PORT or unix:/path
    #[arg(required = true, value_name = "ADDRESS")]
    pub(crate) targets: Vec<String>,
    /// The balancer's listener for agents
    #[arg(long, value_name = "URL", default_value = "http://127.0.0.1:8001")]
    pub(crate) connect: String,
    /// Trust the authorities in this file, instead of the system's
    #[arg(long, value_name = "FILE", value_hint = clap::ValueHint::FilePath)]
    pub(crate) ca: Option<String>,
    /// Print an equivalent configuration file, and exit
    #[arg(long)]
    pub(crate) print_config: bool,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Node {
    /// Move all agents of the running node to others, and make /ready fail; clients are still served
    #[command(after_help = NODE)]
    Drain {
        /// Wait until it has no agents
        #[arg(long)]
        wait: bool,
    },
    /// Let a drained node take agents again
    #[command(after_help = NODE)]
    Enable,
}

fn agent_number(text: &str) -> Result<AgentId, &'static str> {
    text.trim_start_matches("agent:")
        .parse()
        .map_err(|_| "write 16 hexadecimal digits, as `evenkeel status agents` shows them")
}
