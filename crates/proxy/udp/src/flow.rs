//! The proxy's state for a flow, and the flow's line in the access log.

use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;

use evenkeel_flow::EndedFlow;
use evenkeel_health::HealthState;
use evenkeel_state::{
    CachedView, ClientInfo, ConnectionId, Lease, ListenerPermit, TargetStatus, TlsInfo, Worker,
};
use evenkeel_types::ClientAddr;

use crate::agents::leads_to;
use crate::proxied_clients::ProxiedClient;
use crate::reply_port::TargetPorts;

/// What belongs to a flow for as long as it lasts.
#[derive(Debug)]
pub(crate) struct FlowState {
    pub(crate) lease: Lease,
    pub(crate) permit: ListenerPermit,
    /// The snapshot generation for which `affinity` was evaluated; only its lowest bits, which are
    /// enough to detect a change.
    pub(crate) checked_generation: u16,
    pub(crate) affinity: FlowAffinity,
    /// How often its last datagram was rejected and resent elsewhere.
    pub(crate) repeats: u8,
    /// A PROXY header has been sent to its target.
    pub(crate) has_sent_header: bool,
    pub(crate) ports: TargetPorts,
}

/// Whether a flow may stay with its target.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum FlowAffinity {
    /// The target is up, or is used as if it were.
    Good,
    /// The target is draining, and not known to have failed.
    Draining,
    /// The target was removed or disabled: the flow stays as long as the target replies.
    Ending,
    /// The target is down or ejected.
    Broken,
}

impl FlowAffinity {
    /// Evaluates against the newest snapshot.
    pub(crate) fn evaluate(
        lease: &Lease,
        kept_port: Option<u16>,
        address: SocketAddr,
        worker: &Worker,
    ) -> Self {
        let Some(target) = lease.current_target(worker) else { return Self::Ending };
        let is_needed =
            || worker.pool(lease.pool().name()).is_some_and(|pool| pool.fails_open_to(&target));
        match target.status() {
            TargetStatus::Down(_)
                if is_needed() && leads_to(&target.destination, kept_port, address) =>
            {
                Self::Good
            }
            TargetStatus::Down(_)
            | TargetStatus::Ejected(_)
            | TargetStatus::Open(_)
            | TargetStatus::Asleep => Self::Broken,
            TargetStatus::Draining if matches!(target.health, HealthState::Down { .. }) => {
                Self::Broken
            }
            TargetStatus::Draining => Self::Draining,
            TargetStatus::Leaving | TargetStatus::Disabled | TargetStatus::Unresolved => {
                Self::Ending
            }
            // The name no longer resolves to this address.
            _ if !leads_to(&target.destination, kept_port, address) => Self::Ending,
            TargetStatus::Available
            | TargetStatus::Unknown
            | TargetStatus::Failing(_)
            | TargetStatus::HalfOpen(_) => Self::Good,
        }
    }
}

/// Logs a flow that has ended, and gives back what it held.
pub(crate) fn close(
    worker: &Rc<Worker>,
    view: &CachedView,
    mut ended: EndedFlow<FlowState>,
    proxied: Option<&Rc<ProxiedClient>>,
) {
    ended.payload.permit.set_close_reason(ended.reason);
    if !worker.log.is_on() {
        return;
    }
    let client = ClientAddr::Ip(proxied.map_or(ended.key.client(), |proxied| proxied.client));
    let tls_info = proxied.and_then(|proxied| proxied.authority.clone()).map(|name| {
        Rc::new(TlsInfo {
            version: None,
            server_name: Some(name),
            protocol: None,
            ja4: None,
            identity: None,
            route_client: None,
        })
    });
    let client_info = ClientInfo {
        worker: Rc::clone(worker),
        view: view.clone(),
        client,
        connection: Some(ConnectionId::of_flow(worker.id, ended.serial)),
        tls_info,
        proxy_header_info: proxied.map(|proxied| Arc::clone(&proxied.proxy_header_info)),
    };
    worker.log.line(&view.live, |out, format| {
        let mut line = client_info.line(out, format, "udp");
        line.text("pool", ended.payload.lease.pool().name().as_str());
        line.display("target", &ended.payload.lease.target().address);
        line.micros("total_us", ended.duration);
        line.number("datagrams_in", u64::from(ended.datagrams_in));
        line.number("bytes_in", ended.bytes_in);
        line.number("bytes_out", ended.bytes_out);
        line.text("end", ended.reason.as_str());
        line.end();
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flow_state_fits_the_size_that_the_flow_table_test_assumes() {
        assert!(size_of::<FlowState>() <= 64, "{}", size_of::<FlowState>());
    }
}
