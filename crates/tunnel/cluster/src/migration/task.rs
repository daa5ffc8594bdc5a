//! One move, at the node that gives the tunnel away: make before break.
//!
//! ```text
//! step                                               reason if it fails
//! 1. the destination node grants the move            landing-refused
//! 2. the agent connects to the destination           landing-unreachable
//! 3. the destination tests the tunnel and lists it   landing-unhealthy
//! 4. gossip shows that; the old tunnel is retired
//! ```
//!
//! Until the last step, the old tunnel serves as before, so a failure costs nothing.

use std::sync::Arc;
use std::time::Duration;

use evenkeel_state::{ErrorDetail, Node, Registry, RetiredStreams, TunnelCommand, TunnelLive};
use evenkeel_types::{NodeName, Reason};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{sleep, timeout};
use tracing::debug;

const GRANT_TIMEOUT: Duration = Duration::from_secs(5);
const CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Moves a tunnel to a node whose response to the reservation arrives through `grant`.
pub(crate) async fn move_tunnel(
    registry: &Registry,
    tunnel: &Arc<TunnelLive>,
    landing: &Node,
    grant: oneshot::Receiver<bool>,
) -> Result<RetiredStreams, ErrorDetail> {
    debug!(to = %landing.address, "moving a tunnel");
    match timeout(GRANT_TIMEOUT, grant).await {
        Ok(Ok(true)) => {}
        Ok(Ok(false)) => {
            return Err(move_error(
                Reason::LandingRefused,
                "the destination node does not accept the agent now",
            ));
        }
        _ => {
            return Err(move_error(
                Reason::LandingRefused,
                "the destination node does not respond",
            ));
        }
    }
    let tunnels_there = || {
        Some(
            registry
                .nodes()
                .directory()?
                .others
                .get(&landing.id)?
                .agents
                .get(&tunnel.agent)?
                .tunnels,
        )
    };
    let before = tunnels_there();
    let address = landing.agents_address.clone().unwrap_or_default();
    let connected = send_command(tunnel, |report| {
        TunnelCommand::Connect(landing.name.clone(), address, report)
    })
    .await;
    let connected = connected.ok_or_else(|| {
        move_error(Reason::LandingUnreachable, "the agent has left this node meanwhile")
    })?;
    connected.map_err(|what| {
        move_error(Reason::LandingUnreachable, &format!("the agent cannot connect: {what}"))
    })?;
    let confirmed = async {
        while tunnels_there() <= before {
            sleep(POLL_INTERVAL).await;
        }
    };
    let unconfirmed = |_| {
        move_error(Reason::LandingUnhealthy, "the agent has connected, but is not listed there")
    };
    timeout(CONFIRMATION_TIMEOUT, confirmed).await.map_err(unconfirmed)?;
    // If the old tunnel has just ended by itself, the agent has moved all the same.
    let retired = send_command(tunnel, TunnelCommand::Retire).await.unwrap_or_default();
    let is_running = registry.nodes().directory().is_some_and(|now| now.is_running(landing.id));
    if is_running {
        Ok(retired)
    } else {
        Err(move_error(
            Reason::LandingUnhealthy,
            "the destination node failed right after the move",
        ))
    }
}

/// Makes an agent that cannot be directed, such as a Piko agent, reconnect. Returns the node on
/// which an agent of its endpoint has appeared; it gets a new id there.
pub(crate) async fn force_reconnect(
    registry: &Registry,
    tunnel: &TunnelLive,
) -> Result<(NodeName, RetiredStreams), ErrorDetail> {
    let busy = || {
        move_error(
            Reason::LandingRefused,
            "its streams are still open, and only Evenkeel agents can move open streams",
        )
    };
    let retired = send_command(tunnel, TunnelCommand::Retire).await.ok_or_else(busy)?;
    let before = registry.nodes().directory();
    let landing = || {
        let before = before.as_ref()?;
        let now = registry.nodes().directory()?;
        let mut new = now.agents.iter().filter(|(id, agent)| {
            agent.endpoint == tunnel.endpoint && !before.agents.contains_key(id)
        });
        new.find_map(|(id, _)| now.nodes_of(*id).next()).map(|node| node.name.clone())
    };
    let landed = async {
        loop {
            sleep(4 * POLL_INTERVAL).await;
            if let Some(node) = landing() {
                return (node, retired);
            }
        }
    };
    let what = "it was asked to reconnect, but has not appeared on another node; that requires a balancer in front of the nodes";
    timeout(CONFIRMATION_TIMEOUT, landed)
        .await
        .map_err(|_| move_error(Reason::LandingUnreachable, what))
}

fn move_error(reason: Reason, what: &str) -> ErrorDetail {
    ErrorDetail { reason, what: what.to_owned() }
}

/// Sends a command to the tunnel's worker and returns the response; `None` if the tunnel has ended.
async fn send_command<T>(
    tunnel: &TunnelLive,
    order: impl FnOnce(mpsc::Sender<T>) -> TunnelCommand,
) -> Option<T> {
    let (report, mut response) = mpsc::channel(1);
    tunnel.commands.send(order(report)).await.ok()?;
    response.recv().await
}
