//! `evenkeel agent`: be an agent, or move or drain one.

use std::path::Path;
use std::time::Duration;

use evenkeel_admin_api::{Moved, Node, NodeState, PREFIX};
use evenkeel_config::{Config, Protocol, duration_text, to_toml, with_default_host};
use evenkeel_server::load_text;
use evenkeel_types::{AgentId, MAX_NAME_BYTES, PoolName, Reason, TargetName};

use super::one_line::{format_problems, quoted};
use crate::cli::{AgentArgs, AgentCommand, ConnectArgs, GlobalArgs};
use crate::client::{ApiClient, ChangeRequest};
use crate::commands::last_target;
use crate::exit::Exit;
use crate::output::{self, CliError, sanitize};
use crate::serve;

/// The keys with secrets, and the variables that they are taken from.
const SECRETS: [(&str, &str); 2] =
    [("token", "EVENKEEL_AGENT_TOKEN"), ("proxy_credentials", "EVENKEEL_PROXY_CREDENTIALS")];

/// The most that an HTTP listener and its pool can allow. The balancer has already applied its own
/// limits to each request, and resets the stream when it gives up.
const HIGHEST_HTTP_LIMITS: &str = "\
    timeouts.header = '1d'\ntimeouts.body = '1d'\ntimeouts.write = '1d'\n\
    timeouts.stream_idle = '0'\ntimeouts.total = '0'\ntimeouts.keep_alive = '30d'\n\
    http.max_head_bytes = '1MiB'\nhttp.max_headers = 256\nhttp.max_target_bytes = '64KiB'\n\
    http.path = 'as-received'\n";
const HIGHEST_RESPONSE_LIMITS: &str = "max_head_bytes = '1MiB'\nmax_headers = 256\n";
const LONGEST_RESPONSE_TIMEOUT: Duration = Duration::from_secs(24 * 3600);

pub(crate) fn run(global: &GlobalArgs, args: AgentCommand) -> Result<Exit, CliError> {
    match args {
        AgentCommand::Http(line) => serve_line(Protocol::Http, &line),
        AgentCommand::Tcp(line) => serve_line(Protocol::Tcp, &line),
        AgentCommand::Udp(line) => serve_line(Protocol::Udp, &line),
        AgentCommand::Run(run) => serve::run_file(run.file()),
        AgentCommand::Drain(agent) => change_on_all_nodes(global, agent.id, "drain", "draining"),
        AgentCommand::Enable(agent) => change_on_all_nodes(global, agent.id, "enable", "enabled"),
        AgentCommand::Move { agent, at, to } => {
            let id = agent.id;
            let query = to.as_ref().map(|node| format!("?to={node}")).unwrap_or_default();
            let mut client = ApiClient::new(global)?;
            client.set_node(at.node.as_ref());
            let response =
                client.change(ChangeRequest::post(&format!("{PREFIX}/agents/{id}/move{query}")))?;
            let Moved { node, finished, switched } = client.decode(&response)?;
            output::print(&format!(
                "agent {id}: moved to {}; streams: {finished} finished, {switched} switched\n",
                sanitize(&node)
            ))
        }
    }
}

/// Makes a change at each node, since each has its own targets.
fn change_on_all_nodes(
    global: &GlobalArgs,
    id: AgentId,
    change: &str,
    state: &str,
) -> Result<Exit, CliError> {
    let mut client = ApiClient::new(global)?;
    if change == "drain" {
        last_target::agent_warnings(&mut client, id).iter().for_each(|text| output::warning(text));
    }
    let path = format!("{PREFIX}/agents/{id}/{change}");
    client.change(ChangeRequest::post(&path))?;
    let nodes = client.read::<Vec<Node>>(&format!("{PREFIX}/nodes"))?;
    let mut missed = String::new();
    for node in nodes.iter().filter(|node| !node.own && node.state != NodeState::Left) {
        client.set_node(Some(&node.name));
        match client.change(ChangeRequest::post(&path)) {
            // A node need not have a pool for every endpoint.
            Err(error) if !error.is(Reason::NotFound) => {
                missed += &format!("; not at {}: {error}", sanitize(&node.name));
            }
            _ => {}
        }
    }
    if missed.is_empty() {
        // A node that starts has all agents enabled.
        let is_partial = change == "drain" && !nodes.is_empty();
        let limit = if is_partial {
            "; nodes that start later will not know this, so repeat the command then"
        } else {
            ""
        };
        output::print(&format!("agent {id}: {state}{limit}\n"))
    } else {
        Err(CliError::failed(format!("agent {id}: {state}{missed}")))
    }
}

fn serve_line(protocol: Protocol, line: &AgentArgs) -> Result<Exit, CliError> {
    let config = config(
        protocol,
        &line.endpoint,
        &line.targets,
        &line.balancer,
        line.token_file.as_deref(),
        line.name.as_ref(),
        &limits(protocol, line)?,
    )?;
    if line.print_config { output::print(&to_toml(&config)) } else { serve::run_config(config) }
}

/// Further lines for the listener and for its pool.
#[derive(Debug, Default)]
pub(super) struct LimitKeys {
    listener: String,
    pool: String,
}

/// Leaves timeouts and size limits to the balancer, unless an option sets them.
fn limits(protocol: Protocol, line: &AgentArgs) -> Result<LimitKeys, CliError> {
    let key = |name: &str, time: Duration| format!("{name} = '{}'\n", duration_text(time));
    let mut keys = LimitKeys::default();
    if protocol == Protocol::Http {
        keys.listener += HIGHEST_HTTP_LIMITS;
        keys.listener +=
            &key("timeouts.response", line.timeout.unwrap_or(LONGEST_RESPONSE_TIMEOUT));
        if line.timeout.is_some() {
            keys.listener += "timeouts.max_grpc = '0'\n";
        }
        keys.pool += HIGHEST_RESPONSE_LIMITS;
    } else if line.timeout.is_some() {
        return Err(CliError::usage("--timeout applies only to HTTP; use --idle-timeout"));
    }
    // The balancer does not tell an agent that a UDP flow has ended, so flows keep their default.
    let never = (protocol != Protocol::Udp).then_some(Duration::ZERO);
    keys.listener.extend(line.idle_timeout.or(never).map(|time| key("idle_timeout", time)));
    keys.pool.extend(line.connect_timeout.map(|time| key("connect_timeout", time)));
    Ok(keys)
}

/// Completes `PORT` or `:PORT` to a URL on this machine.
fn url(text: &str) -> String {
    let address = with_default_host(text);
    if address == text { text.to_owned() } else { format!("http://{address}") }
}

/// The configuration of an agent, so that options are checked like keys.
pub(super) fn config(
    protocol: Protocol,
    endpoint: &PoolName,
    targets: &[String],
    to: &ConnectArgs,
    token_file: Option<&str>,
    name: Option<&TargetName>,
    limits: &LimitKeys,
) -> Result<Config, CliError> {
    // Checked here, because the advice for a list in a file does not fit a command line.
    for target in targets.iter().filter(|target| target.contains(',')) {
        let advice = |error| CliError::usage(format!("{error}; separate addresses with spaces"));
        evenkeel_config::target_address(target).map_err(advice)?;
    }
    let complete = |target: &String| quoted(&with_default_host(target));
    // An endpoint may have a longer name than a listener.
    let listener = endpoint.as_str().get(..MAX_NAME_BYTES).unwrap_or(endpoint.as_str());
    // Without an admin API, since there are often several agents on a machine.
    let mut text = format!(
        "admin.bind = 'off'\nworkers.count = 1\n[pool.main]\ntargets = [{}]\n{}\
         [listener.'{listener}']\nprotocol = '{}'\npool = 'main'\nagent.connect = {}\n{}",
        targets.iter().map(complete).collect::<Vec<_>>().join(", "),
        limits.pool,
        protocol.as_str(),
        quoted(&url(&to.connect)),
        limits.listener,
    );
    if listener != endpoint.as_str() {
        text += &format!("agent.endpoint = '{endpoint}'\n");
    }
    text.extend(name.map(|name| format!("agent.name = '{name}'\n")));
    text.extend(token_file.map(|file| format!("agent.token.file = {}\n", quoted(file))));
    let is_wanted =
        |key: &str| if key == "token" { token_file.is_none() } else { to.proxy.is_some() };
    for (key, variable) in SECRETS.into_iter().filter(|(key, _)| is_wanted(key)) {
        if std::env::var_os(variable).is_some_and(|secret| !secret.is_empty()) {
            text += &format!("agent.{key}.env = '{variable}'\n");
        }
    }
    for (key, value) in [
        ("ca", &to.ca),
        ("certificate", &to.certificate),
        ("proxy", &to.proxy.as_deref().map(url)),
        ("tenant", &to.tenant),
    ] {
        text.extend(value.iter().map(|value| format!("agent.{key} = {}\n", quoted(value))));
    }
    load_text(&text, Path::new("the command line"))
        .map_err(|problems| CliError::usage(format_problems(&problems)))
}
