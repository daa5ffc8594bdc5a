//! `evenkeel forward`: a local port that leads to an endpoint.

mod stdio;

use std::io;
use std::path::PathBuf;
use std::rc::Rc;

use evenkeel_agent::{RemoteEndpoint, forward_connections, forward_datagrams};
use evenkeel_config::Protocol;
use evenkeel_net::datagram::DatagramListener;
use evenkeel_net::{AcceptQueue, BoundSocket, Listener, Transport, rt};
use evenkeel_types::AgentKind;

use super::agent::{ExtraKeys, Service};
use crate::cli::{ForwardArgs, LocalEnd};
use crate::exit::Exit;
use crate::output::{self, CliError};

const QUEUE: AcceptQueue = AcceptQueue { backlog: 1024, defer: false };

/// Runs until a signal ends the process or, with standard input and output, until the connection ends.
pub(crate) fn run(args: &ForwardArgs) -> Result<Exit, CliError> {
    let ForwardArgs { protocol, local, endpoint, balancer, token_file } = args;
    let service = Service {
        protocol: Protocol::Tcp,
        endpoint: endpoint.clone(),
        targets: Vec::new(),
        keys: ExtraKeys::default(),
    };
    let config = super::agent::config(vec![service], balancer, token_file.as_deref(), None)?;
    let agent = config.listeners.iter().find_map(|listener| listener.agent.as_deref());
    // There is exactly one.
    let Some(agent) = agent else { return Ok(Exit::Ok) };
    let kind = if protocol == "udp" { AgentKind::Datagrams } else { AgentKind::Streams };
    let remote = evenkeel_server::remote(agent, kind);
    let local = match local {
        LocalEnd::Listener(address) => address,
        LocalEnd::Stdio if kind == AgentKind::Streams => return stdio::run(&remote),
        LocalEnd::Stdio => return Err(CliError::usage("- applies only to TCP; write a port")),
    };
    let transport = if protocol == "udp" { Transport::Datagram } else { Transport::Stream };
    let bound = evenkeel_net::bind(transport, local, 1, false, false);
    let (mut sockets, at) = bound.map_err(|error| CliError::failed(error.to_string()))?;
    let Some(socket) = sockets.pop() else { return Ok(Exit::Ok) };
    let failed = |error| CliError::failed(format!("cannot serve {at}: {error}"));
    socket.listen(QUEUE).map_err(failed)?;
    output::eprint(&format!(
        "forwarding {at} ({protocol}) to the endpoint {endpoint} at {}\n",
        agent.to.url
    ));
    rt::run_worker(serve(socket, remote, token_file.as_ref().map(PathBuf::from)))
        .flatten()
        .map_err(failed)?;
    Ok(Exit::Ok)
}

async fn serve(
    socket: BoundSocket,
    remote: RemoteEndpoint,
    token_file: Option<PathBuf>,
) -> io::Result<()> {
    let remote = Rc::new(remote);
    if let Some(path) = token_file {
        rt::spawn_local(evenkeel_server::follow_token_file(path, Rc::downgrade(&remote)));
    }

    let report = |what: &str| output::error(&format!("cannot reach the endpoint: {what}"));
    rt::spawn_local(evenkeel_server::serve_health());
    match socket {
        BoundSocket::Udp(socket) => {
            forward_datagrams(DatagramListener::serve(socket)?, remote, report).await;
        }
        socket => forward_connections(Listener::serve(socket)?, remote, report).await,
    }
    Ok(())
}
