//! `evenkeel-agent`: a small program that is only an agent. It relays the bytes or datagrams of
//! each endpoint to one server.
//!
//! Owns: its command line, its credentials, its connections to the servers, and its graceful stop.
//!
//! Does not know: HTTP, configuration files, or how tunnels are made, moved and resumed. That is the
//! code of every agent (the crate `evenkeel-agent`).

mod cli;
mod credentials;
mod log;
mod runtime;
mod server;
mod shutdown;
mod udp;

use std::process::ExitCode;

use evenkeel_net::rt;

use crate::cli::{AgentArgs, Service};
use crate::log::log;
use crate::runtime::{Agent, Backend};
use crate::server::Server;
use crate::shutdown::ShutdownSignals;
use crate::udp::UdpServer;

/// The exit codes are those of `evenkeel`.
#[derive(Debug, Clone, Copy)]
enum Exit {
    Ok = 0,
    Failed = 1,
    Usage = 2,
    GraceExpired = 3,
    Interrupted = 130,
}

/// Why the agent cannot start.
#[derive(Debug, thiserror::Error)]
enum StartError {
    #[error(transparent)]
    Credentials(#[from] credentials::CredentialsError),
    #[error("cannot start: {0}")]
    System(#[from] std::io::Error),
}

fn main() -> ExitCode {
    let (args, services) = cli::parse();

    // With a lower limit, the agent still works for fewer connections.
    let _ = evenkeel_net::raise_descriptor_limit();

    let outcome = rt::run_worker(run(&args, &services)).unwrap_or_else(|error| Err(error.into()));
    let exit = outcome.unwrap_or_else(|error| {
        log!("error: {error}");
        match error {
            StartError::Credentials(_) => Exit::Usage,
            StartError::System(_) => Exit::Failed,
        }
    });
    ExitCode::from(exit as u8)
}

async fn run(args: &AgentArgs, services: &[Service]) -> Result<Exit, StartError> {
    let remotes = credentials::remote_endpoints(args, services)?;
    let mut backends = Vec::new();
    for service in services {
        backends.push(if service.is_udp {
            Backend::Datagrams(UdpServer::new(args, service))
        } else {
            Backend::Streams(Server::new(
                args,
                service,
                credentials::server_tls(args, &service.server)?,
            ))
        });
    }
    let mut signals = ShutdownSignals::install()?;

    if let Some(path) = &args.token_file {
        credentials::follow_token_file(path.clone(), remotes.clone())?;
    }
    let agent = Agent::start(remotes.into_iter().zip(backends));

    signals.next().await;
    log!("stopping; open connections may finish for {}s", shutdown::GRACE.as_secs());

    let stopping = rt::timeout(shutdown::GRACE, agent.stop());
    Ok(match rt::either(stopping, signals.repeated()).await {
        rt::Either::Left(Some(())) => Exit::Ok,
        rt::Either::Left(None) => Exit::GraceExpired,
        rt::Either::Right(()) => Exit::Interrupted,
    })
}
