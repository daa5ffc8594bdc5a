//! `evenkeel agent`: be an agent, or move or drain one.

use std::io::IsTerminal;
use std::time::Duration;

use evenkeel_admin_api::{Moved, Node, NodeState, PREFIX};
use evenkeel_agent::{ServiceLine, ServiceProtocol};
use evenkeel_config::{Config, PortRange, Protocol, Table, to_toml, with_default_host};
use evenkeel_types::{AgentId, MAX_NAME_BYTES, PoolName, Reason, TargetName};

use super::one_line::check;
use crate::cli::{AgentArgs, AgentCommand, ConnectArgs, GlobalArgs};
use crate::client::{ApiClient, ChangeRequest};
use crate::commands::target::last_target;
use crate::exit::Exit;
use crate::output::{self, CliError, sanitize};
use crate::serve;

/// The keys with secrets, and the variables that they are taken from.
const SECRETS: [(&str, &str); 2] =
    [("token", "EVENKEEL_AGENT_TOKEN"), ("proxy_credentials", "EVENKEEL_PROXY_CREDENTIALS")];

const LONGEST_TIMEOUT: Duration = Duration::from_secs(24 * 3600);

/// Resolves to 127.0.0.1 and ::1 without a name server (RFC 6761 §6.3). Many hosts files give
/// `localhost` only the first.
const BOTH_LOOPBACKS: &str = "loopback.localhost";

/// The content types of gRPC, which needs HTTP/2. gRPC-Web does not.
const GRPC_TYPES: &str = "~application/grpc([+;].*)?";

pub(crate) fn run(global: &GlobalArgs, args: AgentCommand) -> Result<Exit, CliError> {
    match args {
        AgentCommand::Http(line) => serve_line(ServiceProtocol::Http, &line),
        AgentCommand::Tcp(line) => serve_line(ServiceProtocol::Tcp, &line),
        AgentCommand::Udp(line) => serve_line(ServiceProtocol::Udp, &line),
        AgentCommand::Run(run) => serve::run_file(run.file()),
        AgentCommand::Drain(agent) => change_on_all_nodes(global, agent.id, "drain", "draining"),
        AgentCommand::Enable(agent) => change_on_all_nodes(global, agent.id, "enable", "enabled"),
        AgentCommand::Move { agent, at, to } => {
            let id = agent.id;
            let query = to.as_ref().map(|node| format!("?to={node}")).unwrap_or_default();
            let mut client = ApiClient::new(global)?;
            client.set_node(at.node.as_ref());
            let Moved { node, finished, switched } =
                client.submit(ChangeRequest::post(&format!("{PREFIX}/agents/{id}/move{query}")))?;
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

fn serve_line(first: ServiceProtocol, line: &AgentArgs) -> Result<Exit, CliError> {
    let lines = ServiceLine::split(first, &line.endpoint, &line.targets);
    let lines = lines.map_err(|error| CliError::usage(error.to_string()))?;
    check_options(&lines, line)?;

    let mut services = Vec::new();
    for ServiceLine { protocol, endpoint, addresses } in lines {
        let protocol = match protocol {
            ServiceProtocol::Http => Protocol::Http,
            ServiceProtocol::Tcp => Protocol::Tcp,
            ServiceProtocol::Udp => Protocol::Udp,
        };
        let mut keys = limits(protocol, line);
        let targets = add_port_keys(&mut keys, protocol, &addresses)?;
        services.push(Service { protocol, endpoint, targets, keys });
    }
    let has_http = services.iter().any(|service| service.protocol == Protocol::Http);
    let config = config(services, &line.balancer, line.token_file.as_deref(), line.name.as_ref())?;
    if line.print_config {
        output::print(&to_toml(&config))
    } else if has_http && std::io::stdout().is_terminal() {
        serve::run_printing_requests(config)
    } else {
        serve::run_config(config)
    }
}

/// An endpoint, and the servers behind it.
#[derive(Debug)]
pub(super) struct Service {
    pub(super) protocol: Protocol,
    pub(super) endpoint: PoolName,
    pub(super) targets: Vec<String>,
    pub(super) keys: ExtraKeys,
}

/// Further keys for the listener and for its pool.
#[derive(Debug, Default)]
pub(super) struct ExtraKeys {
    listener: Table,
    pool: Table,
    /// For every request.
    route: Table,
    agent: Table,
}

/// Rejects an option that applies to none of the services.
fn check_options(services: &[ServiceLine], line: &AgentArgs) -> Result<(), CliError> {
    let has_http = services.iter().any(|service| service.protocol == ServiceProtocol::Http);
    if line.timeout.is_some() && !has_http {
        return Err(CliError::usage("--timeout applies only to HTTP; use --idle-timeout"));
    }
    if line.host_header.is_some() && !has_http {
        return Err(CliError::usage("--host-header applies only to HTTP"));
    }
    if line.insecure_server && services.iter().all(ServiceLine::is_udp) {
        return Err(CliError::usage("--insecure-server does not apply to UDP"));
    }
    Ok(())
}

/// Leaves timeouts and size limits to the balancer, unless an option sets them.
fn limits(protocol: Protocol, line: &AgentArgs) -> ExtraKeys {
    let mut keys = ExtraKeys::default();
    if protocol == Protocol::Http {
        keys = highest_http_limits();
        keys.listener.set("timeouts.response", line.timeout.unwrap_or(LONGEST_TIMEOUT));
        if line.timeout.is_some() {
            keys.listener.set("timeouts.max_grpc", Duration::ZERO);
        }
        if let Some(host) = &line.host_header {
            keys.route.set("rewrite.host", host.as_str());
        }
    }
    // The balancer does not tell an agent that a UDP flow has ended, so flows keep their default.
    let never = (protocol != Protocol::Udp).then_some(Duration::ZERO);
    if let Some(timeout) = line.idle_timeout.or(never) {
        keys.listener.set("idle_timeout", timeout);
    }
    if let Some(timeout) = line.connect_timeout {
        keys.pool.set("connect_timeout", timeout);
    }
    if line.insecure_server && protocol != Protocol::Udp {
        keys.pool.set("tls.verify", false);
    }
    keys
}

/// If one of the addresses has a range, they all name ports of one server. Adds the keys for that, and
/// returns the pool's targets.
fn add_port_keys(
    keys: &mut ExtraKeys,
    protocol: Protocol,
    addresses: &[String],
) -> Result<Vec<String>, CliError> {
    let is_range = |address: &String| {
        let (_, ports) = split_ports(address);
        let is_numeric = ports.bytes().all(|byte| byte.is_ascii_digit() || byte == b'-');
        is_numeric && ports.contains('-') && !address.starts_with("unix:")
    };
    if !addresses.iter().any(is_range) {
        return Ok(addresses.to_vec());
    }
    if protocol == Protocol::Http {
        return Err(CliError::usage("a range of ports applies only to TCP and UDP"));
    }

    let (server, _) = split_ports(&addresses[0]);
    let mut ranges = Vec::new();
    for address in addresses {
        let (host, ports) = split_ports(address);
        if host != server {
            let message = "with a range of ports, all addresses must have the same host";
            return Err(CliError::usage(format!("{message}; for several servers, use a file")));
        }
        let range = ports.parse::<PortRange>();
        ranges.push(range.map_err(|error| CliError::usage(format!("{address:?}: {error}")))?);
    }

    keys.agent.set("ports", ranges.iter().map(ToString::to_string).collect::<Vec<_>>());
    keys.pool.set("keep_port", true);
    Ok(vec![format!("{server}:{}", ranges[0].first())])
}

/// The host of an address, which may be empty, and what follows it.
fn split_ports(address: &str) -> (&str, &str) {
    address.rsplit_once(':').unwrap_or(("", address))
}

/// The most that an HTTP listener and its pool can allow. The balancer has already applied its own
/// limits to each request, and resets the stream when it gives up.
fn highest_http_limits() -> ExtraKeys {
    let head = Table::new().with("max_head_bytes", "1MiB").with("max_headers", 256);
    let http = head.clone().with("max_target_bytes", "64KiB").with("path", "as-received");
    let timeouts = Table::from_iter([
        ("header", LONGEST_TIMEOUT),
        ("body", LONGEST_TIMEOUT),
        ("write", LONGEST_TIMEOUT),
        ("stream_idle", Duration::ZERO),
        ("total", Duration::ZERO),
        ("keep_alive", 30 * LONGEST_TIMEOUT),
    ]);
    ExtraKeys {
        listener: Table::new().with("timeouts", timeouts).with("http", http),
        pool: head,
        ..ExtraKeys::default()
    }
}

/// Completes `PORT` or `:PORT` to a URL on this machine.
fn url(text: &str) -> String {
    let address = with_default_host(text);
    if address == text { text.to_owned() } else { format!("http://{address}") }
}

/// Completes `PORT` or `:PORT` to the address of a server on this machine.
fn server_address(protocol: Protocol, text: &str) -> String {
    let address = with_default_host(text);
    // UDP has no handshake that would show which of two addresses has the server.
    if address == text || protocol == Protocol::Udp {
        return address.into_owned();
    }
    format!("{BOTH_LOOPBACKS}:{}", text.trim_start_matches(':'))
}

/// The configuration of an agent, so that options are checked like keys.
pub(super) fn config(
    services: Vec<Service>,
    to: &ConnectArgs,
    token_file: Option<&str>,
    name: Option<&TargetName>,
) -> Result<Config, CliError> {
    let mut listeners = Table::new();
    let mut pools = Table::new();
    for (index, mut service) in services.into_iter().enumerate() {
        // Checked here, because the advice for a list in a file does not fit a command line.
        for target in service.targets.iter().filter(|target| target.contains(',')) {
            let advice =
                |error| CliError::usage(format!("{error}; separate addresses with spaces"));
            evenkeel_config::target_address(target).map_err(advice)?;
        }

        // An endpoint may have a longer name than a listener, and two services may share it.
        let endpoint = service.endpoint.to_string();
        let suffix = if index == 0 { String::new() } else { format!("-{}", index + 1) };
        let shortened = |max: usize| endpoint.get(..max).unwrap_or(&endpoint);
        let mut listener = shortened(MAX_NAME_BYTES).to_owned();
        if listeners.contains_key(&listener) {
            listener = format!("{}{suffix}", shortened(MAX_NAME_BYTES - suffix.len()));
        }

        let mut agent = std::mem::take(&mut service.keys.agent);
        if listener != endpoint {
            agent.set("endpoint", endpoint.as_str());
        }
        let agent = with_connection_keys(agent, to, token_file, name);
        *listeners.table_mut(&listener) =
            add_pools(service, &suffix, &mut pools).with("agent", agent);
    }

    // Without an admin API, since there are often several agents on a machine.
    let tree = Table::new()
        .with("admin.bind", "off")
        .with("workers.count", 1)
        .with("pool", pools)
        .with("listener", listeners);
    check(tree)
}

/// Adds the keys that all services of an agent share.
fn with_connection_keys(
    agent: Table,
    to: &ConnectArgs,
    token_file: Option<&str>,
    name: Option<&TargetName>,
) -> Table {
    let mut agent = agent.with("connect", url(&to.connect));
    let is_wanted =
        |key: &str| if key == "token" { token_file.is_none() } else { to.proxy.is_some() };
    for (key, variable) in SECRETS.into_iter().filter(|(key, _)| is_wanted(key)) {
        if std::env::var_os(variable).is_some_and(|secret| !secret.is_empty()) {
            agent.table_mut(key).set("env", variable);
        }
    }
    for (key, value) in [
        ("name", name.map(TargetName::as_str)),
        ("token.file", token_file),
        ("ca", to.ca.as_deref()),
        ("certificate", to.certificate.as_deref()),
        ("proxy", to.proxy.as_deref().map(url).as_deref()),
        ("tenant", to.tenant.as_deref()),
    ] {
        if let Some(value) = value {
            agent.set(key, value);
        }
    }

    agent
}

/// Adds the pools of a service, whose names end in `suffix`, and returns the keys of its listener.
fn add_pools(service: Service, suffix: &str, pools: &mut Table) -> Table {
    let Service { protocol, targets, keys, .. } = service;
    let [main, grpc] = ["main", "grpc"].map(|name| format!("{name}{suffix}"));
    let mut listener =
        keys.listener.with("protocol", protocol.as_str()).with("pool", main.as_str());
    let targets: Vec<_> = targets.iter().map(|target| server_address(protocol, target)).collect();
    let pool = keys.pool.with("targets", targets);
    pools.set(&main, pool.clone());
    if protocol == Protocol::Http {
        let grpc_route = keys.route.clone().with("when.header.content-type", GRPC_TYPES);
        let mut routes = vec![grpc_route.with("pool", grpc.as_str())];
        if !keys.route.members().is_empty() {
            routes.push(keys.route.with("when.path", "/**").with("pool", main.as_str()));
            routes[0].set("when.path", "/**");
        }
        listener.set("route", routes);
        pools.set(&grpc, pool.with("protocol", "http2"));
    }
    listener
}
