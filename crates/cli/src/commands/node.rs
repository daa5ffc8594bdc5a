//! `evenkeel node`: take a node of a cluster out of service, and back in.

use std::time::{Duration, Instant};

use evenkeel_admin_api::{Node, NodeState, PREFIX};

use crate::cli::{self, GlobalArgs};
use crate::client::{ApiClient, ChangeRequest};
use crate::exit::Exit;
use crate::output::{self, CliError};

const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// If no tunnel leaves for so long, the remaining ones have nowhere to go.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);

pub(crate) fn run(global: &GlobalArgs, args: &cli::NodeCommand) -> Result<Exit, CliError> {
    let mut client = ApiClient::new(global)?;
    let (cli::NodeCommand::Enable(at) | cli::NodeCommand::Drain { at, .. }) = args;
    client.set_node(at.node.as_ref());
    let (change, message) = match args {
        cli::NodeCommand::Enable(_) => ("enable", "the node accepts agents again\n"),
        cli::NodeCommand::Drain { wait: true, .. } => {
            ("drain", "the node is drained: it has no agents\n")
        }
        cli::NodeCommand::Drain { wait: false, .. } => {
            ("drain", "the node is draining; see `evenkeel status nodes`\n")
        }
    };
    client.change(ChangeRequest::post(&format!("{PREFIX}/node/{change}")))?;
    if matches!(args, cli::NodeCommand::Drain { wait: true, .. }) {
        wait(&mut client)?;
    }
    output::print(message)
}

fn wait(client: &mut ApiClient) -> Result<(), CliError> {
    let mut fewest = u32::MAX;
    let mut since = Instant::now();
    let mut has_warned = false;
    while since.elapsed() < STALL_TIMEOUT {
        let nodes: Vec<Node> = client.read(&format!("{PREFIX}/nodes"))?;
        match nodes.iter().find(|node| node.own).map_or(0, |own| own.tunnels) {
            0 => return Ok(()),
            left if left < fewest => (fewest, since) = (left, Instant::now()),
            _ if !has_warned && !nodes.iter().any(takes_agents) => {
                has_warned = true;
                output::eprint(
                    "no other node accepts agents now; waiting for one, see `evenkeel status nodes`\n",
                );
            }
            _ => std::thread::sleep(POLL_INTERVAL),
        }
    }
    Err(CliError::failed(format!(
        "the node is still draining, but no other node accepts {fewest} of its tunnels; see its log, and `evenkeel status nodes`"
    )))
}

fn takes_agents(node: &Node) -> bool {
    let serves =
        matches!(node.state, NodeState::Active | NodeState::Overloaded | NodeState::Failing);
    serves && !node.own && node.agents_address.is_some()
}
