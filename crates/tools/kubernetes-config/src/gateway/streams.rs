//! Translates TLSRoute, TCPRoute and UDPRoute.

use std::collections::HashSet;

use evenkeel_config::Target;
use evenkeel_config::contribution::{ContributedPool, object_name};

use super::attach::{Attachment, host};
use super::backends::{Backends, divide, forward, weighted};
use super::listeners::Listener;
use super::ports::Ports;
use crate::output::{When, blank_route};

const MAX_WEIGHT: u64 = 1_000;

/// Returns the number of routes that were added.
pub(super) fn add_tcp<'o>(
    attachment: &Attachment<'o>,
    listener: &Listener<'o>,
    backends: &mut Backends<'_, 'o>,
) -> usize {
    let Some(name) = listener.serving() else { return 0 };
    let id = &attachment.route.id;
    let route = blank_route().set("rank", 1);
    let all = attachment.route.spec.rules.iter().flat_map(|rule| weighted(&rule.backend_refs));
    let shares = all.map(|(backend, weight)| {
        (forward(route.clone(), backends.pool(id, &backend.reference, listener).as_deref()), weight)
    });
    let mut routes = divide(shares.collect());
    if routes.is_empty() {
        routes.push(forward(route, None));
    }
    let count = routes.len();
    let when = When { host: host(attachment.hostname), ..When::default() };
    backends.output.add_routes(name, (id, "0"), &when, routes).map_or(0, |()| count)
}

/// A UDP listener has one pool, so the weights of several backends become those of their targets.
pub(super) fn add_udp<'o>(
    attachment: &Attachment<'o>,
    listener: &Listener<'o>,
    ports: &mut Ports,
    backends: &mut Backends<'_, 'o>,
) -> usize {
    let port = ports.get_mut(&(listener.bound_port(), true));
    let Some(port) = port.filter(|port| port.pool.is_none() && listener.serving().is_some()) else {
        return 0;
    };
    let id = &attachment.route.id;
    let all = attachment.route.spec.rules.iter().flat_map(|rule| weighted(&rule.backend_refs));
    let valid: Vec<_> = all
        .filter_map(|(backend, weight)| {
            Some((backends.resolve(id, &backend.reference).ok()?, weight))
        })
        .collect();
    if let [(backend, _)] = valid[..] {
        port.pool = Some(backends.output.service_pool(backend, "udp", |pool| pool));
        return 1;
    }
    let mut shares = Vec::new();
    for (backend, weight) in valid {
        let mut targets = backends.output.services.targets(backend);
        let best = targets.iter().map(|target| target.priority).min();
        targets.retain(|target| Some(target.priority) == best);
        let share = u64::from(weight) * MAX_WEIGHT / targets.len().max(1) as u64;
        shares.extend(targets.into_iter().map(|target| (target, share)));
    }
    let largest = shares.iter().map(|(_, share)| *share).max().unwrap_or(1).max(1);
    let name = object_name(&format!("{}_{}_udproute", id.name.namespace, id.name.name));
    let mut pool = ContributedPool::new(&name).object(&id.to_string());
    let mut addresses = HashSet::new();
    for (Target { address, .. }, share) in
        shares.iter().filter(|(target, _)| addresses.insert(&target.address))
    {
        let weight = u16::try_from((share * MAX_WEIGHT).div_ceil(largest)).unwrap_or(1);
        pool = pool.weighted_target(&address.to_string(), weight, 0);
    }
    backends.output.add_pool(&name, pool);
    port.pool = Some(name);
    1
}
