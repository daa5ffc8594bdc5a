//! One tunnel of an agent, from its handshake to its end.

use std::cell::Cell;
use std::time::Duration;

use evenkeel_http1::write_field;
use evenkeel_mux::{GoAwayCode, MuxLimits, Role};
use evenkeel_net::{BufferPool, Stream, rt};
use evenkeel_tunnel_io::{Liveness, Tunnel};
use evenkeel_tunnel_transport::{
    AGENT_HEADER, AGENT_PATH, CLUSTER_FEATURE, EndpointUrl, FEATURES_HEADER, NAME_HEADER,
    NODE_HEADER, PORTS_FEATURE, QUIET_FEATURE, RENEW_FEATURE, RESUME_FEATURE, STREAMS_HEADER,
    WEIGHT_HEADER,
};
use evenkeel_types::{AgentId, NodeName, Reason, TargetAddr};

use crate::handshake::{Handshake, UpgradedConnection};
use crate::lock::AgentLock;
use crate::remote::RemoteEndpoint;

/// How long to wait for the peer's GoAway. Piko never sends one.
const GO_AWAY_TIMEOUT: Duration = Duration::from_secs(5);

/// A connection that was accepted by the other balancer, and is not used yet.
#[derive(Debug)]
pub(crate) struct RegisteredTunnel {
    pub(crate) tunnel: Tunnel,
    pub(crate) liveness: Liveness,
    /// The token that was current when the handshake began.
    pub(crate) sent_token: Option<String>,
    upgraded: UpgradedConnection,
}

/// Selects a specific node of a cluster. The node still needs a certificate for the configured
/// name.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct NodeSelector<'v> {
    /// Overrides the configured address.
    pub(crate) address: Option<&'v TargetAddr>,
    /// The required node; any other node rejects the handshake.
    pub(crate) node: Option<&'v NodeName>,
    /// Set once the address has accepted a connection.
    pub(crate) is_connected: Option<&'v Cell<bool>>,
}

/// Connects to another balancer as an agent.
///
/// # Errors
/// What went wrong, for an operator to read.
pub(crate) async fn register(
    remote: &RemoteEndpoint,
    via: NodeSelector<'_>,
    id: AgentId,
    lock: Option<&AgentLock>,
    buffers: &BufferPool,
) -> Result<RegisteredTunnel, String> {
    let address = via.address.unwrap_or(&remote.address);
    let mut fields = Vec::new();
    write_field(&mut fields, AGENT_HEADER, id.to_string().as_bytes());
    if let Some(name) = remote.name.clone().or_else(|| evenkeel_net::host_name()?.parse().ok()) {
        write_field(&mut fields, NAME_HEADER, name.as_str().as_bytes());
    }
    write_field(&mut fields, WEIGHT_HEADER, remote.weight.to_string().as_bytes());
    write_field(&mut fields, STREAMS_HEADER, MuxLimits::MAX_STREAMS.to_string().as_bytes());
    let mut features =
        vec![CLUSTER_FEATURE, RENEW_FEATURE.as_bytes(), RESUME_FEATURE, QUIET_FEATURE];
    features.extend(remote.has_ports.then_some(PORTS_FEATURE));
    write_field(&mut fields, FEATURES_HEADER, &features.join(&b','));
    via.node
        .iter()
        .for_each(|node| write_field(&mut fields, NODE_HEADER, node.as_str().as_bytes()));
    let sent_token = remote.token.current();
    let handshake = Handshake { remote, address, path: AGENT_PATH, fields: &fields, lock, buffers };
    let on_connect = || via.is_connected.iter().for_each(|is_connected| is_connected.set(true));
    let upgraded =
        handshake.perform_reporting(on_connect).await.map_err(|error| error.to_string())?;
    let limits = if upgraded.is_clustered { MuxLimits::of_cluster() } else { MuxLimits::default() };
    Ok(RegisteredTunnel {
        tunnel: Tunnel::new(
            Role::Client,
            MuxLimits { accepted: MuxLimits::MAX_STREAMS, is_quiet_when_idle: true, ..limits },
        ),
        liveness: Liveness::default(),
        sent_token,
        upgraded,
    })
}

impl RegisteredTunnel {
    /// Whether it leads to a node of a cluster, whose streams are commands, or can be resumed.
    pub(crate) fn is_clustered(&self) -> bool {
        self.upgraded.is_clustered
    }

    /// The connection below the tunnel.
    pub(crate) fn connection(&self) -> &Stream {
        &self.upgraded.connection
    }

    /// The name of that node.
    pub(crate) fn node(&self) -> Option<&NodeName> {
        self.upgraded.node.as_ref()
    }

    /// Where clients reach the endpoint. They are taken, since an open tunnel has no use for them.
    pub(crate) fn take_urls(&mut self) -> Vec<EndpointUrl> {
        std::mem::take(&mut self.upgraded.urls)
    }

    /// Whether the other side takes a new token in this tunnel. Piko does not.
    pub(crate) fn renews(&self) -> bool {
        self.upgraded.renews
    }

    /// Serves until the connection ends, and returns the reason. `serve` gets each stream that the
    /// other side opens; once `leaving` is ready, there are no new ones, and those that are open
    /// finish.
    pub(crate) async fn serve(
        self,
        buffers: &BufferPool,
        serve: impl FnMut(Stream),
        leaving: impl Future<Output = ()>,
    ) -> Reason {
        let UpgradedConnection { connection, framing, received, .. } = self.upgraded;
        let driving = self.tunnel.drive(&connection, framing, received, buffers, serve);
        let draining = async {
            leaving.await;
            self.tunnel.go_away(GoAwayCode::Normal);
            // Until the other side confirms it, it may still open streams.
            rt::timeout(GO_AWAY_TIMEOUT, self.tunnel.go_away_received()).await;
            self.tunnel.shut_down().await;
        };
        let driving = rt::either(driving, self.liveness.monitor(&self.tunnel, &connection));
        match rt::either(driving, draining).await {
            rt::Either::Left(rt::Either::Left(reason)) => reason,
            rt::Either::Left(rt::Either::Right(())) => Reason::TunnelLost,
            rt::Either::Right(()) => {
                // No streams are left, so a clean close cannot hide a truncated one.
                connection.reset_on_drop(false);
                Reason::Draining
            }
        }
    }
}
