//! `evenkeel agent`: be an agent without a configuration file, or move one.

use std::path::Path;

use evenkeel_api::{Moved, PREFIX};
use evenkeel_config::{Protocol, to_toml};
use evenkeel_server::load_text;

use super::one_line::{quoted, told};
use crate::cli::{Agent, AgentLine, Global};
use crate::client::{Change, Client};
use crate::exit::Exit;
use crate::screen::{self, Failure, harmless};
use crate::serve;

const TOKEN_VARIABLE: &str = "EVENKEEL_AGENT_TOKEN";

pub(crate) fn run(global: &Global, asked: &Agent) -> Result<Exit, Failure> {
    match asked {
        Agent::Http(line) => serve_line(Protocol::Http, line),
        Agent::Tcp(line) => serve_line(Protocol::Tcp, line),
        Agent::Move { id, to } => {
            let query = to.as_ref().map(|node| format!("?to={node}")).unwrap_or_default();
            let mut client = Client::new(global)?;
            let answer = client.change(Change::post(&format!("{PREFIX}/agents/{id}/move{query}")))?;
            let Moved { node, finished, switched } = client.decode(&answer)?;
            screen::print(&format!(
                "agent {id}: moved to {}; streams: {finished} finished, {switched} switched\n",
                harmless(&node)
            ))
        }
    }
}

fn serve_line(protocol: Protocol, line: &AgentLine) -> Result<Exit, Failure> {
    let complete = |target: &String| match target.parse::<u16>() {
        Ok(port) => format!("'127.0.0.1:{port}'"),
        Err(_) => quoted(target),
    };
    // Without an admin API, since there are often several agents on a machine.
    let mut text = format!(
        "admin.bind = 'off'\nworkers.count = 1\npool.main.targets = [{}]\n\
         [listener.'{}']\nprotocol = '{}'\npool = 'main'\nagent.connect = {}\n",
        line.targets.iter().map(complete).collect::<Vec<_>>().join(", "),
        line.endpoint,
        protocol.as_str(),
        quoted(&line.connect),
    );
    if std::env::var_os(TOKEN_VARIABLE).is_some_and(|token| !token.is_empty()) {
        text += &format!("agent.token.env = '{TOKEN_VARIABLE}'\n");
    }
    text.extend(line.ca.iter().map(|file| format!("agent.ca = {}\n", quoted(file))));
    let config = load_text(&text, Path::new("the command line"))
        .map_err(|problems| Failure::usage(told(&problems)))?;
    if line.print_config { screen::print(&to_toml(&config)) } else { serve::run_config(config) }
}
