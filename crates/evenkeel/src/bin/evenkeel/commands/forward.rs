//! `evenkeel forward`: a local port that leads to an endpoint.

use std::io;

use evenkeel_agent::{RemoteEndpoint, forward_connections, forward_datagrams};
use evenkeel_config::Protocol;
use evenkeel_net::datagram::DatagramListener;
use evenkeel_net::{AcceptQueue, BoundSocket, Listener, Transport, rt};
use evenkeel_types::AgentKind;

use super::agent::{ExtraKeys, Service};
use crate::cli::ForwardArgs;
use crate::exit::Exit;
use crate::output::{self, CliError};

const QUEUE: AcceptQueue = AcceptQueue { backlog: 1024, defer: false };

/// Runs until a signal ends the process.
pub(crate) fn run(args: &ForwardArgs) -> Result<Exit, CliError> {
    let ForwardArgs { protocol, local, endpoint, balancer } = args;
    let service = Service {
        protocol: Protocol::Tcp,
        endpoint: endpoint.clone(),
        targets: Vec::new(),
        keys: ExtraKeys::default(),
    };
    let config = super::agent::config(vec![service], balancer, None, None)?;
    let agent = config.listeners.iter().find_map(|listener| listener.agent.as_deref());
    let transport = if protocol == "udp" { Transport::Datagram } else { Transport::Stream };
    let bound = evenkeel_net::bind(transport, local, 1, false, false);
    let (mut sockets, at) = bound.map_err(|error| CliError::failed(error.to_string()))?;
    // There is exactly one of each.
    let Some((socket, agent)) = sockets.pop().zip(agent) else { return Ok(Exit::Ok) };
    let failed = |error| CliError::failed(format!("cannot serve {at}: {error}"));
    socket.listen(QUEUE).map_err(failed)?;
    output::eprint(&format!(
        "forwarding {at} ({protocol}) to the endpoint {endpoint} at {}\n",
        agent.to.url
    ));
    let kind = if protocol == "udp" { AgentKind::Datagrams } else { AgentKind::Streams };
    rt::run_worker(serve(socket, evenkeel_server::remote(agent, kind)))
        .flatten()
        .map_err(failed)?;
    Ok(Exit::Ok)
}

async fn serve(socket: BoundSocket, remote: RemoteEndpoint) -> io::Result<()> {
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
