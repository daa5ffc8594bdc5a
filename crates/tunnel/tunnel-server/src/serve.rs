//! One connection of an agent.
//!
//! ```text
//! handshake ──authorized──▶ registering ──▶ serving ──drain──▶ retiring ──no streams──▶ reset
//!     │ rejected                │ busy         └──connection lost──▶ streams fail
//!     └──▶ error response ◀─────┘
//! ```
//!
//! We always reset such a connection instead of closing it: Piko 0.9 agents would exit instead of
//! reconnecting.

mod stall_detector;

use std::cell::{Cell, RefCell};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use evenkeel_mux::GoAwayCode;
use evenkeel_net::socket::congestion;
use evenkeel_net::stream::preamble::send;
use evenkeel_net::{Buffer, DrainSignal, Stream, rt};
use evenkeel_state::{AdmittedConnection, ClientInfo, Pool};
use evenkeel_tunnel_io::upgraded_stream;
use evenkeel_types::{AgentId, AgentKind, ListenerName, PoolName, Reason};
use tracing::debug;

use self::stall_detector::StallDetector;
use crate::admission::TunnelPermit;
use crate::connection::AgentConnection;
use crate::handshake::{AcceptedHandshake, read_handshake};
use crate::local_agents::LocalAgents;
use crate::old_agents::OldAgentListing;
use crate::queue_limit::QueueLimiter;
use crate::reauthorize::Reauthorizer;
use crate::rejection::Rejection;
use crate::rejection_log::describe_agent;
use crate::revocation::RevocationWatch;
use crate::token_renewal::TokenRenewals;

/// From the connection to the end of the handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long an agent has to close the connection after our final GoAway.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);
/// How long an agent serves both processes in an upgrade: longer than clients have for their last
/// requests to the old one.
const UPGRADE_OVERLAP: Duration = Duration::from_secs(6);
/// How long streams may continue after their agent's token has expired or was revoked.
const REVOCATION_GRACE_PERIOD: Duration = Duration::from_secs(30);
/// How often to count transferred bytes and check for token expiry or a configuration change.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// For how many polls an agent may accept none of our bytes: 30 seconds, so that pings detect a
/// silent agent first.
const MAX_STALLED_POLLS: u32 = 60;

/// A connection to a tunnel listener, before its handshake.
#[derive(Debug)]
pub struct Arrival {
    /// The connection, after any TLS handshake.
    pub stream: Stream,
    /// What has already been read from it.
    pub received: Buffer,
    /// The HTTP listener that has accepted it, if the two share a port.
    pub via: Option<ListenerName>,
}

/// A client that wants a connection to an endpoint, after its handshake. From here on it is like
/// any TCP client.
#[derive(Debug)]
pub struct ForwardedClient {
    /// The connection's admission at the listener.
    pub admitted: AdmittedConnection,
    /// The client's stream, without framing.
    pub client: Stream,
    /// The agents of the endpoint.
    pub pool: Arc<Pool>,
    /// The traffic that the client has.
    pub kind: AgentKind,
    /// Tells when the connection must end.
    pub watch: Box<RevocationWatch>,
}

/// Serves one agent from its first byte to its last, unless it turns out to be a client.
pub(crate) async fn serve(
    local_agents: LocalAgents,
    open: AdmittedConnection,
    arrival: Arrival,
    drain: DrainSignal,
) -> Option<ForwardedClient> {
    let Arrival { stream: agent, mut received, via } = arrival;
    agent.reset_on_drop(true);
    congestion::apply_to_tunnel(&agent, open.view.config.congestion_control.as_ref());
    let started = rt::Instant::now();
    // Boxed, since an agent that is connected has no use for its memory.
    let handshake = Box::pin(read_handshake(&agent, &mut received, &open, &local_agents));
    let handshake_result = match rt::timeout(HANDSHAKE_TIMEOUT, handshake).await {
        None => Err(Rejection::new(Reason::HeaderTimeout, "the handshake took too long")),
        Some(Ok(handshake)) if let Some(pool) = handshake.forward.clone() => {
            // If this fails, so does what follows.
            send(&agent, &handshake.response()).await;
            let client = upgraded_stream(agent, handshake.framing(), received);
            let kind = handshake.kind;
            let watch = RevocationWatch {
                local_agents,
                open: open.clone_detached(),
                handshake,
                via,
                drain,
            };
            return Some(ForwardedClient {
                admitted: open,
                client,
                pool,
                kind,
                watch: Box::new(watch),
            });
        }
        Some(handshake_result) => handshake_result,
    };
    let mut served = AgentSession { open, agent, via, endpoint: None, started };
    let reason = match handshake_result
        .and_then(|greeting| Ok((served.admit(&local_agents, &greeting, &drain)?, greeting)))
    {
        Ok(((agent, _permit), greeting)) => {
            served.run_tunnel(&local_agents, &greeting, agent, received, drain).await
        }
        Err(rejection) => served.reject(&local_agents, &rejection).await,
    };
    served.open.set_close_reason(reason);
    None
}

/// An admitted agent. It gets its log line however its connection ends.
struct AgentSession {
    open: AdmittedConnection,
    agent: Stream,
    via: Option<ListenerName>,
    endpoint: Option<(PoolName, AgentId)>,
    started: rt::Instant,
}

impl Drop for AgentSession {
    fn drop(&mut self) {
        self.open.count_bytes(self.agent.received(), self.agent.sent());
        let summary = (self.endpoint.as_ref(), self.started.elapsed());
        log(&self.open.client_info(), &self.agent, Some(summary), self.open.reason());
    }
}

impl AgentSession {
    fn admit(
        &mut self,
        local_agents: &LocalAgents,
        handshake: &AcceptedHandshake,
        drain: &DrainSignal,
    ) -> Result<(AgentId, TunnelPermit), Rejection> {
        if drain.is_draining() {
            return Err(Rejection::new(Reason::Draining, "this node is draining"));
        }
        let agent =
            handshake.agent.unwrap_or_else(|| AgentId::new(self.open.worker.random(), false));
        self.endpoint = Some((handshake.endpoint.clone(), agent));
        if !agent.is_movable() && local_agents.admission().rejects_reconnect(&handshake.endpoint) {
            return Err(Rejection::new(Reason::Moved, "try another node").with_status(503));
        }
        let max = self.open.view.config.tunnel().and_then(|service| service.max_per_address);
        Ok((agent, local_agents.admission().admit(agent, self.open.live.client.ip(), max)?))
    }

    async fn reject(&self, local_agents: &LocalAgents, rejection: &Rejection) -> Reason {
        let Rejection { peer, reason, message, .. } = rejection;
        let known = || self.endpoint.as_ref().map(|(endpoint, _)| describe_agent(None, endpoint));
        let peer = peer.clone().or_else(known);
        local_agents.log_rejection(&self.open.client_info(), peer.as_deref(), *reason, message);
        if !matches!(rejection.reason, Reason::ClientClosed | Reason::ClientReset) {
            let mut text = local_agents.buffers().byte_vec();
            rejection.write(&mut text);
            if send(&self.agent, &text).await {
                // A reset could overtake the response.
                self.agent.reset_on_drop(false);
            }
        }
        rejection.reason
    }

    async fn run_tunnel(
        &self,
        local_agents: &LocalAgents,
        handshake: &AcceptedHandshake,
        agent: AgentId,
        received: Buffer,
        drain: DrainSignal,
    ) -> Reason {
        let (connection, commands) =
            AgentConnection::new(local_agents, agent, handshake, self.open.live.client);
        if handshake.agent.is_some() {
            connection.tunnel.allow_open_after_go_away();
        }
        // Register before responding, so that an agent that sees the response can already get
        // requests. Agents in a cluster are tested first, and their old node waits for that.
        let guards = if agent.is_movable() { None } else { connection.register().await };
        if guards.is_none() && !agent.is_movable() {
            return self
                .reject(
                    local_agents,
                    &Rejection::new(Reason::Overloaded, "too many agents at once"),
                )
                .await;
        }
        if !send(&self.agent, &handshake.response()).await {
            return Reason::ClientReset;
        }
        debug!(connection = %self.open.live.id(), %agent, endpoint = %handshake.endpoint, "agent connected");
        local_agents.outages().handle_connect(handshake.owner(agent), rt::Instant::now());
        let renewals = TokenRenewals::default();
        let reauthorizer = RefCell::new(Reauthorizer::new(&self.open, handshake, self.via.clone()));
        let accept = |stream| renewals.accept(stream);
        let driving = connection.tunnel.drive(
            &self.agent,
            handshake.framing(),
            received,
            local_agents.buffers(),
            accept,
        );
        let mut drain_reason = None;
        let revoked = Cell::new(None);
        let revocation = rt::Notify::new();
        let serving = async {
            let ending = async {
                rt::either(drain.started(), revocation.notified()).await;
                if let Some(reason) = revoked.get() {
                    return reason;
                }
                if drain.is_handing_over() && handshake.agent.is_some() {
                    // Evenkeel agents open their next connection at once, and keep serving this
                    // one.
                    connection.tunnel.go_away(GoAwayCode::Normal);
                    rt::timeout(UPGRADE_OVERLAP, revocation.notified()).await;
                }
                Reason::Draining
            };
            drain_reason = Some(connection.serve(guards, commands, ending).await);
            rt::sleep(CLOSE_TIMEOUT).await;
        };
        let revoke = |reason: Reason| {
            revoked.set(Some(reason));
            revocation.notify_one();
        };
        // Renewing a token cannot cancel a revocation.
        let renew = |token: &str| match revoked.get() {
            Some(reason) => Err(reason),
            None => reauthorizer.borrow_mut().renew(&self.open, handshake, token),
        };
        let refresh_keys = |token: &str, reason| {
            reauthorizer.borrow().refresh_keys(&self.open, handshake, token, reason)
        };
        let watching = rt::either(
            self.monitor(local_agents, &connection, handshake, &reauthorizer, &drain, revoke),
            renewals.serve(local_agents, renew, refresh_keys),
        );
        let driving = rt::either(driving, connection.observe(&self.agent));
        let ended = match rt::either(driving, rt::either(serving, watching)).await {
            rt::Either::Left(rt::Either::Left(reason)) => reason,
            rt::Either::Left(rt::Either::Right(())) => Reason::TunnelLost,
            rt::Either::Right(_) => Reason::Draining,
        };
        if matches!(ended, Reason::ClientClosed | Reason::ClientReset) {
            local_agents.outages().handle_close(agent, &connection.liveness);
        }
        revoked.get().or(drain_reason).unwrap_or(ended)
    }

    /// Updates the stats of a tunnel. Calls `revoke` if its agent is no longer authorized, and then
    /// returns after the grace period.
    async fn monitor(
        &self,
        local_agents: &LocalAgents,
        connection: &AgentConnection,
        handshake: &AcceptedHandshake,
        reauthorizer: &RefCell<Reauthorizer>,
        drain: &DrainSignal,
        revoke: impl Fn(Reason),
    ) {
        let mut counted = 0;
        let mut listing = None;
        let mut revoked: Option<rt::Instant> = None;
        let mut stall_detector = StallDetector::default();
        let address = self.open.live.client.ip();
        let mut queue_limiter =
            QueueLimiter::new(local_agents.datagram_lines(), &self.agent, address, handshake.kind);
        let log_rejection = |reason, detail| {
            let peer = describe_agent(handshake.name.as_ref(), &handshake.endpoint);
            local_agents.log_rejection(&self.open.client_info(), Some(&peer), reason, detail);
        };
        while revoked.is_none_or(|since| since.elapsed() < REVOCATION_GRACE_PERIOD) {
            queue_limiter.run_for(POLL_INTERVAL, connection.tunnel.is_idle()).await;
            let received = self.agent.received();
            let sent = self.agent.sent();
            self.open.count_bytes(received, sent);
            connection.live.streams.store(connection.tunnel.streams() as u32, Relaxed);
            connection
                .live
                .cross_worker_streams
                .store(connection.cross_worker.count() as u32, Relaxed);
            local_agents.registry().tunnels().bytes.fetch_add(received + sent - counted, Relaxed);
            counted = received + sent;
            if !connection.tunnel.is_idle() {
                local_agents.registry().tunnels().mark_used();
            }
            connection.tunnel.set_low_memory(self.open.worker.is_memory_scarce());
            if stall_detector.check(self.agent.mark(), || self.agent.delivered())
                >= MAX_STALLED_POLLS
            {
                connection.tunnel.end(Reason::WriteTimeout);
            }
            if revoked.is_some() {
                continue;
            }
            // The streams of a tunnel that drains may have no other tunnel to go to.
            if !drain.is_draining() && !connection.live.is_leaving.load(Relaxed) {
                let AgentConnection { live, tunnel, liveness, .. } = connection;
                local_agents.outages().check(handshake.owner(live.agent), tunnel, liveness);
            }
            if let Some(reason) = reauthorizer.borrow_mut().rejected_renewal.take() {
                log_rejection(
                    reason,
                    "its new token is invalid, so the previous one still applies",
                );
            }
            *connection.live.token_owner.lock() = reauthorizer.borrow().token_owner();
            let is_due = reauthorizer.borrow_mut().is_due(&self.open.worker);
            let rejection = if reauthorizer.borrow().has_expired() {
                Some(Reason::TokenExpired)
            } else if drain.is_handing_over() {
                // Reloads now happen in another process.
                let agents = &local_agents.registry().tunnels().old_agents;
                let listing =
                    listing.get_or_insert_with(|| OldAgentListing { agents, open: &self.open });
                listing.report(handshake, reauthorizer.borrow().credentials(handshake))
            } else if is_due {
                // Use the work limiter, since all agents are due at once. Boxed, since this is
                // rare.
                let recheck = || reauthorizer.borrow_mut().recheck(&self.open, handshake);
                Box::pin(local_agents.signature_limiter().run(recheck)).await
            } else {
                None
            };
            if let Some(reason) = rejection {
                log_rejection(reason, "its authorization has ended, so its tunnel is drained");
                revoked = Some(rt::Instant::now());
                revoke(reason);
            }
        }
    }
}

/// Logs an agent, if the access log is on. `served` is `None` for one that was not admitted.
pub(crate) fn log(
    client_info: &ClientInfo,
    agent: &Stream,
    served: Option<(Option<&(PoolName, AgentId)>, Duration)>,
    reason: Reason,
) {
    client_info.worker.log.line(&client_info.view.live, |out, format| {
        let mut line = client_info.line(out, format, "tunnel");
        match served.and_then(|(known, _)| known) {
            Some((endpoint, agent)) => {
                line.text("endpoint", endpoint.as_str());
                line.display("agent", agent);
            }
            None => ["endpoint", "agent"].iter().for_each(|key| line.absent(key)),
        }
        match served {
            Some((_, total)) => line.micros("total_us", total),
            None => line.absent("total_us"),
        }
        line.number("bytes_in", agent.received());
        line.number("bytes_out", agent.sent());
        line.text("end", reason.as_str());
        line.end();
    });
}
