//! Tells the peer channel where the other nodes are. etcd has their addresses, but never the secret.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use evenkeel_config::Config;
use evenkeel_config::limits::MAX_SYNC_PEERS;
use tokio::sync::watch;
use tokio::time::Instant;

use super::Node;
use crate::store::Member;

/// A start or an upgrade of a peer interrupts its connection for less than this time.
const DISCONNECTED_GRACE: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(super) struct Peers {
    pub(super) own_address: Option<SocketAddr>,
    /// From etcd, or else from the local copy.
    pub(super) addresses: BTreeSet<SocketAddr>,
    disconnected_since: BTreeMap<SocketAddr, Instant>,
}

impl Node {
    /// Announces where this node accepts the peer channel, if it does.
    pub fn set_peer_address(&self, address: Option<SocketAddr>) {
        self.state().peers.own_address = address;
        self.report_changed.notify_one();
    }

    /// Where the other nodes accept the peer channel; `None` until that is known.
    pub fn peer_addresses(&self) -> watch::Receiver<Option<BTreeSet<SocketAddr>>> {
        self.peer_addresses.subscribe()
    }

    /// A node without a lease stays a peer, since it may only be cut off from etcd.
    pub(super) fn set_peers(&self, others: &BTreeMap<String, Member>) {
        let mut members = Vec::from_iter(others.values());
        members.sort_by_key(|member| member.lease.is_none());
        let addresses = members.iter().filter_map(|member| member.report.peer_address);
        let addresses: BTreeSet<_> = addresses.take(MAX_SYNC_PEERS).collect();

        let mut state = self.state();
        if state.peers.addresses == addresses {
            return;
        }
        state.peers.addresses.clone_from(&addresses);
        self.peer_addresses.send_replace(Some(addresses));

        // The reconciler writes the local copy.
        self.requested.send_modify(|count| *count += 1);
    }

    /// Runs after the report is written. Of two nodes that start together, at least one therefore
    /// finds the other before it orders a certificate.
    pub(super) async fn check_peers(&self) {
        if self.peer_addresses.borrow().is_none() {
            if let Ok(members) = self.store.members().await {
                self.set_members(members);
            }
            self.peer_addresses.send_replace(Some(self.state().peers.addresses.clone()));
        }

        let mut disconnected = self.registry.process_stats().peers.borrow().clone();
        disconnected.retain(|_, is_connected| !*is_connected);

        let since = &mut self.state().peers.disconnected_since;
        since.retain(|address, _| disconnected.contains_key(address));
        for address in disconnected.into_keys() {
            since.entry(address).or_insert_with(Instant::now);
        }
    }
}

impl Peers {
    /// Why this node, which has `fleet.secret`, shares nothing with some running nodes.
    pub(super) fn warnings(&self, others: &BTreeMap<String, Member>) -> Vec<String> {
        let mut warnings = Vec::new();
        if self.own_address.is_none() {
            warnings
                .push("This node cannot tell its own address; set `fleet.advertise`".to_owned());
        }

        let running = others.iter().filter(|(_, member)| member.lease.is_some());
        if running.clone().count() > MAX_SYNC_PEERS {
            warnings.push(format!(
                "A node connects to at most {MAX_SYNC_PEERS} others with `fleet.secret`; use [cluster] instead"
            ));
        }

        for (name, member) in running {
            if let Some(address) = member.report.peer_address
                && let Some(since) = self.disconnected_since.get(&address)
                && since.elapsed() > DISCONNECTED_GRACE
            {
                warnings.push(format!(
                    "This node cannot connect to node {name} at {address}; check the firewall, and \
                     that both have the same `fleet.secret`"
                ));
            }
        }
        warnings
    }
}

/// Names the features of a configuration that need a peer channel, if some nodes have none.
pub(super) fn unshared_warning(
    config: &Config,
    members: &BTreeMap<String, Member>,
) -> Option<String> {
    let lacks_address =
        |member: &Member| member.lease.is_some() && member.report.peer_address.is_none();
    let names = members.iter().filter(|(_, member)| lacks_address(member));
    let names: Vec<_> = names.map(|(name, _)| name.as_str()).collect();
    if members.len() < 2 || names.is_empty() || config.sync.is_some() || config.cluster.is_some() {
        return None;
    }

    let mut effects = BTreeSet::new();
    for listener in &config.listeners {
        if listener.automatic_tls().is_some() {
            effects.insert(
                "automatic certificates are ordered by each node, and may fail their challenges",
            );
        }
        if listener.ban.is_some() {
            effects.insert("bans apply to one node");
        }

        let of_routes = listener.routes().iter().map(|route| &route.policies);
        for policies in of_routes.chain(listener.http().map(|http| &http.policies)) {
            if policies.cache.on().is_some() {
                effects.insert("purges of the cache reach one node");
            }
            if policies.access_control.rate_limit.is_some() {
                effects.insert("rate limits count on each node");
            }
        }
    }
    if config.pools.iter().any(|pool| pool.affinity.is_some()) {
        effects.insert("clients lose their affinity on another node");
    }
    if effects.is_empty() {
        return None;
    }

    Some(format!(
        "set `fleet.secret` on {} to connect the nodes; until then, {}",
        names.join(", "),
        Vec::from_iter(effects).join("; ")
    ))
}
