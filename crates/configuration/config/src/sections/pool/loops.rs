//! Finds loops: targets that lead to one of our own listeners, which sends the traffic back to the
//! same pool.

use std::collections::{HashMap, HashSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;

use evenkeel_types::{BindAddr, PoolName, TargetAddr, effective_addr};

use crate::{Listener, Pool};
use evenkeel_schema::read::{NamedSection, ReadContext};
use evenkeel_schema::values::networks::expand;

/// The maximum number of targets to examine that point to our own listeners; usually there are
/// none.
const MAX_EXAMINED_HOPS: usize = 32;

/// A hop from a pool, through a target or one of our own agents, to a listener.
struct Hop<'c> {
    pool: &'c NamedSection<'c, Arc<Pool>>,
    /// `None`: the listener is an agent of the pool.
    target: Option<&'c TargetAddr>,
    listener: &'c Listener,
}

/// Hints at loops, as far as the addresses show them. Which other addresses this machine has is
/// known only at run time.
pub(crate) fn check(
    cx: &ReadContext<'_>,
    pools: &[NamedSection<'_, Arc<Pool>>],
    listeners: &[NamedSection<'_, Listener>],
) {
    let streams = ListenersByAddress::new(listeners, false);
    let datagrams = ListenersByAddress::new(listeners, true);
    let all = listeners.iter().filter_map(|listener| listener.value.as_ref());
    let (udp_agents, agents): (Vec<&Listener>, Vec<&Listener>) = all
        .filter(|listener| is_own_agent(listener, &streams))
        .partition(|listener| listener.udp().is_some());
    check_one(cx, pools, &streams, &agents);
    check_one(cx, pools, &datagrams, &udp_agents);
}

/// Whether it is an agent that connects to this very process.
fn is_own_agent(listener: &Listener, by_address: &ListenersByAddress<'_>) -> bool {
    let direct = listener.agent.as_ref().filter(|agent| agent.proxy.is_none());
    direct
        .and_then(|agent| by_address.owner(&agent.to.address))
        .is_some_and(Listener::accepts_agents)
}

fn is_agent_of(listener: &Listener, pool: &NamedSection<'_, Arc<Pool>>) -> bool {
    let discover = pool.value.as_ref().and_then(|pool| pool.discover.as_ref());
    let both = discover.zip(listener.agent.as_ref());
    both.is_some_and(|(discover, agent)| discover.accepts_agents_of(agent.endpoint.as_str()))
}

fn check_one(
    cx: &ReadContext<'_>,
    pools: &[NamedSection<'_, Arc<Pool>>],
    by_address: &ListenersByAddress<'_>,
    agents: &[&Listener],
) {
    let mut steps = Vec::new();
    for pool in pools {
        let listed = pool.value.iter().flat_map(|pool| &pool.targets).map(|target| &target.address);
        let targets = listed.chain(pool.value.iter().filter_map(|pool| pool.emergency.as_ref()));
        steps.extend(targets.filter_map(|target| {
            Some(Hop { pool, target: Some(target), listener: by_address.owner(target)? })
        }));
        let own = agents.iter().copied().filter(|listener| is_agent_of(listener, pool));
        steps.extend(own.map(|listener| Hop { pool, target: None, listener }));
    }
    for step in &steps {
        hint_at_open_tunnel(cx, step);
    }
    for step in steps.iter().take(MAX_EXAMINED_HOPS).filter(|step| leads_back(step, &steps)) {
        let Hop { pool, target, listener } = step;
        let (via, advice) = match target {
            Some(target) => (
                format!("target {target}"),
                "write the server's own address; requests that loop back are rejected (loop)",
            ),
            None => (
                "an agent".to_owned(),
                "give that listener a pool of servers, or connect it to another balancer",
            ),
        };
        let message = format!(
            "{via} of the pool {:?} is the listener {:?}, which leads back to this pool",
            pool.name,
            listener.name.as_str()
        );
        cx.hint(&pool.position, message, advice);
    }
}

/// A tunnel listener on loopback, or with `allow`, needs no token. A pool that leads to it undoes
/// that protection, since the listener then sees only our own address.
fn hint_at_open_tunnel(cx: &ReadContext<'_>, hop: &Hop<'_>) {
    let Hop { pool, listener, .. } = hop;
    let Some(tunnel) = listener.tunnel() else { return };
    let asks_certificate = listener.tls.as_ref().is_some_and(|tls| tls.clients.is_some());
    let needs_certificate = asks_certificate && !listener.has_optional_client_certificates();
    let checks_address = listener.proxies.is_some() && listener.access.allow.is_some();
    if tunnel.has_tokens() || needs_certificate || checks_address {
        return;
    }

    let message = format!(
        "every client of the pool {:?} can use the tunnel listener {:?} without a token",
        pool.name,
        listener.name.as_str()
    );
    let advice = "give that listener `tunnel.token`; to share a port with sites, use `tunnel.via`";
    cx.hint(&pool.position, message, advice);
}

fn leads_back(first: &Hop<'_>, steps: &[Hop<'_>]) -> bool {
    let mut seen = HashSet::new();
    let mut reached = vec![first.listener];
    while let Some(listener) = reached.pop() {
        let pools = pools_of(listener);
        if pools.contains(first.pool.name) {
            return true;
        }
        if seen.insert(&listener.name) {
            reached.extend(
                steps
                    .iter()
                    .filter(|step| pools.contains(step.pool.name))
                    .map(|step| step.listener),
            );
        }
    }
    false
}

pub(crate) fn pools_of(listener: &Listener) -> HashSet<&str> {
    let routed = listener.routes().iter();
    let routed =
        routed.flat_map(|route| route.action.pools().chain(route.policies.subrequests.pools()));
    routed.chain(listener.pool()).map(PoolName::as_str).collect()
}

/// The listeners by address.
struct ListenersByAddress<'c> {
    sockets: HashMap<&'c std::path::Path, &'c Listener>,
    addresses: HashMap<(IpAddr, u16), &'c Listener>,
}

impl<'c> ListenersByAddress<'c> {
    /// Indexes either the UDP listeners or all others.
    fn new(listeners: &'c [NamedSection<'_, Listener>], is_udp: bool) -> Self {
        let mut by_address = Self { sockets: HashMap::new(), addresses: HashMap::new() };
        let listeners = listeners.iter().filter_map(|listener| listener.value.as_ref());
        for listener in listeners.filter(|listener| listener.udp().is_some() == is_udp) {
            for address in &listener.bind {
                if let BindAddr::Unix(path) = address {
                    by_address.sockets.insert(path, listener);
                }
                by_address
                    .addresses
                    .extend(expand(address).into_iter().map(|form| (form, listener)));
            }
        }
        by_address
    }

    fn owner(&self, target: &TargetAddr) -> Option<&'c Listener> {
        let at = match target {
            TargetAddr::Unix(path) => return self.sockets.get(path.as_path()).copied(),
            TargetAddr::Ip(at) => *at,
            TargetAddr::Name { host, port } if **host == *"localhost" => {
                SocketAddr::from((Ipv4Addr::LOCALHOST, *port))
            }
            TargetAddr::Name { .. } | TargetAddr::Agent(_) => return None,
        };
        let ip = effective_addr(at).ip();
        let everywhere: IpAddr =
            if ip.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
        let exact = self.addresses.get(&(ip, at.port()));
        exact
            .or_else(|| self.addresses.get(&(everywhere, at.port())).filter(|_| ip.is_loopback()))
            .copied()
    }
}
