//! Builds the snapshot that the proxies read from the routing state.

use std::collections::HashMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use evenkeel_balance::{Table, TargetIndex, fitted_weights, hash_bytes, reduced_weights};
use evenkeel_config::edit::AdminState;
use evenkeel_config::{
    Action, AffinitySource, DiscoverySource, HealthCheck, ReplicationRole, Service, SourceAddr,
};
use evenkeel_health::{HealthState, ServerReport};
use evenkeel_types::{
    AgentId, Destination, DialAddr, IdMap, PoolName, Reason, Subset, TargetAddr, Weight,
};
use parking_lot::Mutex;

use super::agents::{Vacancy, headroom_of, uses_headroom};
use super::primary::{has_single_primary, hold_back_stale};
use super::{CompiledListener, PoolState, RoutingState, TargetState};
use crate::pools::agent_kinds::AgentSlots;
use crate::pools::pool::{Canary, FailOpen, Pool, PoolAdminState, TargetSlot};
use crate::pools::supply::PoolSupply;
use crate::pools::tables::Members;
use crate::pools::target::{StaleAddresses, Target, TargetOrigin};
use crate::select::dns_selection::DnsPools;
use crate::select::split::PoolSplit;
use crate::snapshot::foreign_identities::{ForeignIdentities, TrustedHeaders};
use crate::snapshot::login_listeners::LoginListener;
use crate::snapshot::route_plan::{EndpointPools, RouteAction, RoutePlan};
use crate::snapshot::view::{ListenerLive, ListenerView, Snapshot};

impl RoutingState {
    /// Builds the next snapshot. Pools that did not change are shared with the last one.
    pub(super) fn build(&mut self, now: Duration) -> Snapshot {
        let generation = self.last.generation + 1;
        // The pools of replicas depend on what those of primaries have chosen.
        self.build_pools(generation, |state| has_single_primary(&state.config));
        self.update_stale_primaries();
        self.build_pools(generation, |state| !has_single_primary(&state.config));

        let mut pools = HashMap::with_capacity(self.pools.len());
        let mut removed_pools = HashMap::new();
        for (name, state) in &self.pools {
            let list = if state.is_removed { &mut removed_pools } else { &mut pools };
            list.extend(state.built.clone().map(|built| (name.clone(), built)));
        }
        let endpoints = endpoint_pools(&pools);
        let endpoint_guards = self.endpoint_guards();
        self.compile_listeners(now);
        let identities = self.compiled.values().map(|listener| &*listener.identity_headers);
        let trusted_headers = TrustedHeaders::new(identities, &pools);
        let login_listeners = self.login_listeners();
        let mut listeners = HashMap::with_capacity(self.config.listeners.len());
        let mut certificates = self.certificates.listeners().iter().peekable();
        for config in &self.config.listeners {
            let Some(live) = self.listeners.get(&config.name) else { continue };
            let Some(compiled) = self.compiled.get(&config.name).cloned() else { continue };
            let zones = (config.dns().zip(compiled.zones.clone()))
                .and_then(|(dns, live)| DnsPools::new(dns, live, &pools, generation));
            listeners.insert(
                config.name.clone(),
                Arc::new(ListenerView {
                    zones,
                    certificates: certificates
                        .next_if(|next| next.files.listener == config.name)
                        .cloned(),
                    tracing: self.config.tracing.as_ref().map(|tracing| tracing.sample),
                    endpoint_guards: endpoint_guards.clone(),
                    login_listeners: Arc::clone(&login_listeners),
                    foreign_identities: trusted_headers
                        .foreign_to(config, &compiled.identity_headers),
                    bandwidth: self.bandwidth.for_transfers(config, None),
                    ..build_listener(config, live, compiled, &pools, &endpoints, self.identity)
                }),
            );
        }
        Snapshot {
            generation,
            config: Arc::clone(&self.config),
            base: Arc::clone(&self.base),
            deployed: Arc::clone(&self.deployments.current),
            rejected: Arc::clone(&self.contributed.rejected),
            listeners,
            pools,
            removed_pools,
            key_sets: self.key_sets.all(),
            bandwidth: self.bandwidth.clone(),
            logins: self.logins.clone(),
            secret: self.secret.clone(),
            certificates: self.certificates.clone(),
            in_service: std::sync::OnceLock::new(),
            with_affinity_table: std::sync::OnceLock::new(),
            with_discovery: std::sync::OnceLock::new(),
        }
    }

    fn compile_listeners(&mut self, now: Duration) {
        let mut before = std::mem::take(&mut self.compiled);
        let mut prepared = std::mem::take(&mut self.prepared);
        for config in &self.config.listeners {
            if !self.listeners.contains_key(&config.name) {
                continue;
            }
            // Do not recompile thousands of routes because a target changed.
            let compiled = match before.remove(&config.name) {
                // With the new pointer, so that the next snapshot need not compare the routes.
                Some(old) if old.config == *config => {
                    CompiledListener { config: Arc::clone(config), ..old }
                }
                old => {
                    self.compile_listener(config, prepared.take_indexes(config), old.as_ref(), now)
                }
            };
            self.compiled.insert(config.name.clone(), compiled);
        }
    }

    fn login_listeners(&self) -> Arc<[LoginListener]> {
        let with_login =
            self.compiled.values().filter(|one| !one.identity_headers.login_routes.is_empty());
        let describe = |one: &CompiledListener| LoginListener {
            config: Arc::clone(&one.config),
            identity_headers: Arc::clone(&one.identity_headers),
        };
        with_login.map(describe).collect()
    }

    /// Builds those of the selected pools that have changed.
    fn build_pools(&mut self, generation: u64, is_selected: fn(&PoolState) -> bool) {
        let (addresses, stale) = (&self.addresses, &self.stale);
        let location = |address: &TargetAddr| TargetLocation::of(address, addresses, stale);
        let admin_states = self.pool_admin_states();
        for (name, state) in self.pools.iter_mut().filter(|(_, state)| is_selected(state)) {
            let is_deployed = self.deployments.current.contains_key(name);
            state.needs_refresh |= state.is_deployed != is_deployed;
            state.is_deployed = is_deployed;
            if !std::mem::take(&mut state.needs_refresh) && state.built.is_some() {
                continue;
            }

            // A refresh keeps the version, so that queued requests keep their position: a new
            // version would wake them all.
            let version = state.built.take().map_or(generation, |built| built.version);
            let mut targets = build_targets(state, location);
            hold_back_stale(&state.config, &mut targets, &self.stale_primaries);
            let admin_state = admin_states.effective(name);
            let built = build_pool(state, admin_state, targets, &self.headroom, version);
            state.built = Some(Arc::new(built));
        }
    }

    /// Agents come and go far more often than the configuration changes, so the last result is reused.
    fn endpoint_guards(&self) -> Option<Arc<evenkeel_config::EndpointGuards>> {
        match self.last.listeners.values().next() {
            Some(view) if Arc::ptr_eq(&self.last.config, &self.config) => {
                view.endpoint_guards.clone()
            }
            _ => self.config.endpoint_guards().map(Arc::new),
        }
    }
}

/// Where a target is, and how current that knowledge is.
struct TargetLocation {
    dial_addr: DialAddr,
    /// See [`Target::is_looked_up`].
    is_looked_up: bool,
    stale: Option<StaleAddresses>,
}

impl TargetLocation {
    /// `addresses` and `stale` have the results for host names.
    fn of(
        address: &TargetAddr,
        addresses: &HashMap<Arc<str>, Arc<[IpAddr]>>,
        stale: &HashMap<Arc<str>, StaleAddresses>,
    ) -> Self {
        match address {
            TargetAddr::Ip(addr) => Self::fixed(DialAddr::Addresses(Arc::new([*addr]))),
            TargetAddr::Unix(path) => Self::fixed(DialAddr::Unix(path.as_path().into())),
            TargetAddr::Agent(agent) => Self::fixed(DialAddr::Agent(*agent)),
            TargetAddr::Name { host, port } => {
                let known = addresses.get(host);
                let ips = known.map(|known| known.iter()).unwrap_or_default();
                let sockets = ips.map(|ip| SocketAddr::new(*ip, *port)).collect();
                Self {
                    dial_addr: DialAddr::Addresses(sockets),
                    is_looked_up: known.is_some(),
                    stale: stale.get(host).copied(),
                }
            }
        }
    }

    fn fixed(dial_addr: DialAddr) -> Self {
        Self { dial_addr, is_looked_up: true, stale: None }
    }
}

/// For each wildcard pool, the pools of its endpoints. All routes that lead to it share them.
fn endpoint_pools(pools: &HashMap<PoolName, Arc<Pool>>) -> HashMap<&PoolName, EndpointPools> {
    let wildcards = pools.iter().filter(|(_, pool)| {
        pool.config.discover.as_ref().is_some_and(|discover| discover.is_for_any_endpoint())
    });
    let with_endpoints = wildcards.map(|(name, pool)| {
        let endpoints = pools.values().filter(|other| other.name().is_endpoint_of(name)).cloned();
        (name, EndpointPools::new(Arc::clone(pool), endpoints.collect()))
    });
    with_endpoints.collect()
}

fn build_listener(
    config: &Arc<evenkeel_config::Listener>,
    live: &Arc<ListenerLive>,
    compiled: CompiledListener,
    pools: &HashMap<PoolName, Arc<Pool>>,
    endpoints: &HashMap<&PoolName, EndpointPools>,
    identity: u64,
) -> ListenerView {
    let http = match &config.service {
        Service::Http(http) => Arc::clone(http),
        _ => Arc::default(),
    };
    let plans = config.routes().iter().zip(&*compiled.filters);
    let of_routes = config.routes().iter().map(|route| &route.policies);
    let has_custom_filters =
        of_routes.chain([&http.policies]).any(|policies| !policies.filters.is_empty());
    ListenerView {
        has_end_hooks: has_custom_filters || compiled.offences.is_some(),
        config: Arc::clone(config),
        http,
        mark: format!("_ek{:016x}", identity ^ hash_bytes(config.name.as_str().as_bytes())),
        live: Arc::clone(live),
        table: compiled.table,
        guards: compiled.guards,
        next_routes: compiled.next_routes,
        endpoint_guards: None,
        bandwidth: None,
        handshakes: compiled.handshakes,
        identity_headers: compiled.identity_headers,
        foreign_identities: ForeignIdentities::default(),
        routes_by_forwarded_scheme: config.routes_by_forwarded_scheme(),
        login_listeners: Arc::default(),
        zones: None,
        offences: compiled.offences,
        certificates: None,
        tokens: compiled.tokens,
        filters: compiled.default.clone(),
        tenants: compiled.tenants,
        tracing: None,
        unrouted: compiled.unrouted,
        stats: compiled.stats,
        routes: plans
            .map(|(route, filters)| {
                let subset = Subset::from(route.policies.subset.clone());
                RoutePlan::new(
                    route_action(&route.action, &subset, pools, endpoints),
                    filters.clone(),
                )
            })
            .collect(),
        default: config
            .pool()
            .and_then(|name| pool_action(name, &Subset::default(), pools, endpoints))
            .map(|action| RoutePlan::new(action, compiled.default)),
    }
}

fn route_action(
    action: &Action,
    subset: &Subset,
    pools: &HashMap<PoolName, Arc<Pool>>,
    endpoints: &HashMap<&PoolName, EndpointPools>,
) -> RouteAction {
    // The configuration check ensures that pools exist.
    let unavailable = || RouteAction::Respond { status: 503, body: Arc::from("") };
    match action {
        Action::Pool(name) => {
            pool_action(name, subset, pools, endpoints).unwrap_or_else(unavailable)
        }
        Action::Endpoint { pool, endpoint } => {
            let own = pool.endpoint_pool(endpoint.as_str()).ok().and_then(|name| pools.get(&name));
            let pool = own.or(pools.get(pool));
            pool.map_or_else(unavailable, |pool| RouteAction::Pool(pool.narrowed_to(subset)))
        }
        Action::Split { shares, by } => {
            let known = shares
                .iter()
                .filter_map(|(name, share)| Some((pools.get(name)?.narrowed_to(subset), *share)));
            RouteAction::PoolSplit(PoolSplit::new(known, by.clone()))
        }
        Action::Respond { status, body, .. } => {
            RouteAction::Respond { status: *status, body: Arc::clone(body) }
        }
        Action::Files => RouteAction::Files,
        Action::Reject(reason) => RouteAction::Reject(*reason),
        Action::Redirect { to, status } => {
            RouteAction::Redirect { to: to.clone(), status: *status }
        }
    }
}

fn pool_action(
    name: &PoolName,
    subset: &Subset,
    pools: &HashMap<PoolName, Arc<Pool>>,
    endpoints: &HashMap<&PoolName, EndpointPools>,
) -> Option<RouteAction> {
    match endpoints.get(name) {
        Some(endpoints) if subset.is_whole() => Some(RouteAction::EndpointPools(endpoints.clone())),
        // Agents have no labels.
        Some(_) => Some(RouteAction::Reject(Reason::NoMatchingTarget)),
        None => pools.get(name).map(|pool| RouteAction::Pool(pool.narrowed_to(subset))),
    }
}

fn build_pool(
    state: &mut PoolState,
    admin_state: PoolAdminState,
    mut targets: Vec<Arc<Target>>,
    headroom: &HashMap<AgentId, u8>,
    version: u64,
) -> Pool {
    let several_primaries = state.primary.select(&state.config, &mut targets);
    state.fail_back(&mut targets);
    // After the selection, so that the pool returns to service with the same primary.
    for target in targets.iter_mut().filter_map(Arc::get_mut) {
        target.pool_admin_state = admin_state.for_targets();
        target.ends_affinity |= admin_state.ends_affinity;
    }
    let weights = weights_of(state, &targets, uses_headroom(&state.config).then_some(headroom));
    let fail_open = FailOpen::of(&state.config, &targets);
    let tenths: Vec<u8> = targets.iter().map(|target| state.slow_start.tenths(target.id)).collect();
    let members = Members { targets: &targets, weights: &weights };
    let tiers = members.tiers(&state.config, state.config.algorithm, fail_open, &tenths);
    let supply = PoolSupply {
        config: &state.config,
        admin_state,
        sleep_phase: state.sleep.as_ref().map(|sleep| sleep.phase),
        targets: &targets,
        has_choice: !tiers.iter().all(Table::is_empty),
        has_lost_agents: matches!(state.vacancy, Vacancy::Awaiting(_)),
    };
    let expected = supply.expectation();
    let by = state.config.affinity.as_ref().map(|affinity| &affinity.by);
    let header_hash_table =
        matches!(by, Some(AffinitySource::Header(_) | AffinitySource::ApplicationCookie(_))).then(
            || {
                Members { weights: &weights_of(state, &targets, None), ..members }
                    .header_hash_table(fail_open)
            },
        );
    let canary = build_canary(state, &targets);
    let slots = (0..).map(TargetIndex).zip(&targets).map(|(slot, target)| (target.id, slot));
    let source = state.config.discover.as_ref().map(|discover| &discover.discovery_source);
    let uses_dns = targets.iter().any(|target| matches!(target.address, TargetAddr::Name { .. }))
        || matches!(
            source,
            Some(DiscoverySource::Addresses { .. } | DiscoverySource::SrvRecords(_))
        );
    Pool {
        number: state.number,
        uses_dns,
        config: Arc::clone(&state.config),
        admin_state,
        is_deployed: state.is_deployed,
        site_host: state.site_host.clone(),
        is_for_udp: state.is_for_udp,
        script_routes: state.script_routes.clone(),
        own_admin_state: state.admin_state,
        slots: if state.config.affinity.is_some() { slots.collect() } else { IdMap::default() },
        target_slots: targets.iter().map(|target| TargetSlot::of(target)).collect(),
        weights: weights.into(),
        slow_start_tenths: tenths.into(),
        sequence: Arc::clone(&state.live.sequence),
        subset: None,
        subsets: Mutex::default(),
        agent_slots: AgentSlots::of(&targets),
        targets,
        live: Arc::clone(&state.live),
        clients: state.clients.clone(),
        cookies: state.cookies.clone(),
        reads_requests: !matches!(by, None | Some(AffinitySource::ClientIp))
            || !state.config.hash_by.is_empty(),
        header_hash_table,
        canary,
        version,
        expected,
        sleep: state.sleep.clone().map(Box::new),
        tiers,
        fail_open,
        several_primaries,
        closes_on_down: (state.config.health.as_ref()).is_some_and(HealthCheck::closes_connections),
        streak_limit: streak_limit(&state.config),
        is_limited: state.config.has_limit() || expected.is_some_and(|it| it.cause.is_planned()),
        tracks_latency: state.config.chooses_by_latency()
            || state.config.breaker.is_some()
            || state.config.uses_latency(),
    }
}

/// The members of a pool, and then its emergency target.
fn build_targets(
    state: &PoolState,
    location: impl Fn(&TargetAddr) -> TargetLocation,
) -> Vec<Arc<Target>> {
    let listed = state.discovered.merged_with(&state.config);
    let mut targets: Vec<Arc<Target>> = Vec::with_capacity(listed.len() + 1);
    for (config, listing) in listed {
        let Some(member) = state.members.get(&config.address) else { continue };
        let health = with_last_failure(
            state.health.state(member.id).unwrap_or(HealthState::Unknown),
            member,
        );
        let mut config = config.clone();
        member.settings.apply_to(&mut config);
        targets.push(Arc::new(build_target(
            state,
            &config,
            member,
            health,
            location(&config.address),
            Some(listing),
        )));
    }
    if let Some((address, member)) = &state.emergency {
        let config = evenkeel_config::Target::new(address.clone());
        targets.push(Arc::new(build_target(
            state,
            &config,
            member,
            HealthState::Up,
            location(address),
            None,
        )));
    }
    targets
}

fn build_canary(state: &PoolState, targets: &[Arc<Target>]) -> Option<Box<Canary>> {
    if state.canary_percent == 0 {
        return None;
    }

    let members = Members { targets, weights: &weights_of(state, targets, None) };
    let table = members.canary_table(state.config.algorithm);
    Some(Box::new(Canary { table, percent: state.canary_percent }))
}

/// The weights of targets, as slow start reduces them, and `headroom` if that counts.
fn weights_of(
    state: &PoolState,
    targets: &[Arc<Target>],
    headroom: Option<&HashMap<AgentId, u8>>,
) -> Vec<u16> {
    let share = |(target, weight): (&Arc<Target>, u16)| {
        let room = headroom.map_or(10, |tenths| headroom_of(tenths, &target.address));
        (weight, (state.slow_start.tenths(target.id) * room.min(10)).div_ceil(10))
    };
    reduced_weights(&targets.iter().zip(reported_weights(targets)).map(share).collect::<Vec<_>>())
}

/// The weights of targets, with the percentages that their servers have reported.
fn reported_weights(targets: &[Arc<Target>]) -> Vec<u16> {
    if targets.iter().all(|target| target.report.weight_percent.is_none()) {
        return targets.iter().map(|target| target.weight.as_u16()).collect();
    }
    fitted_weights(targets.iter().map(|target| target.reported_weight()).collect())
}

/// The shortest streak of failures that the breaker or passive health checks react to.
fn streak_limit(config: &evenkeel_config::Pool) -> u32 {
    let breaker =
        config.breaker.as_ref().map(|breaker| breaker.failures_in_a_row).filter(|limit| *limit > 0);
    breaker.unwrap_or(u16::MAX).min(config.failures_in_a_row()).into()
}

/// Gives a failing target the reason of its last failure, which is more specific than the reason
/// for a streak.
fn with_last_failure(health: HealthState, member: &TargetState) -> HealthState {
    match health {
        HealthState::Failing { reason: Reason::ConnectErrors | Reason::BrokenAnswers } => {
            HealthState::Failing {
                reason: member.live.last_failure().unwrap_or(Reason::ConnectErrors),
            }
        }
        other => other,
    }
}

/// `listing`: `None` for the emergency target.
fn build_target(
    pool: &PoolState,
    config: &evenkeel_config::Target,
    member: &TargetState,
    health: HealthState,
    location: TargetLocation,
    listing: Option<TargetOrigin>,
) -> Target {
    let source = match pool.config.source {
        Some(SourceAddr::Address(source)) => Some(source),
        Some(SourceAddr::Client) | None => None,
    };
    let mut destination = Destination::new(location.dial_addr, source, pool.config.connect_timeout);
    if config.has_ports {
        destination = destination.with_agent_port(Some(0));
    }
    if pool.config.exposes_client_addr() {
        let is_transparent = pool.config.source == Some(SourceAddr::Client);
        destination =
            destination.with_client_forwarding(is_transparent, pool.config.send_proxy_protocol);
    }
    if let Some(algorithm) = &pool.config.congestion_control {
        destination = destination.with_congestion_control(algorithm.clone());
    }
    if let Some(peer) = &member.peer {
        destination = destination.with_settings_hash(peer.config_id());
    }
    if !pool.config.protocol.requires_http1() {
        destination = destination.with_settings_hash(pool.config.protocol as u64);
    }
    let mut probes = pool.config.health.iter().flat_map(|health| &health.probes);
    let probes_need_room = config.health_port.is_none()
        && probes.any(|probe| probe.port.is_none() && probe.check != evenkeel_config::Check::Tcp);
    let role = pool.config.health.as_ref().map(HealthCheck::role).unwrap_or_default();
    let is_proved = member.live.is_proved();
    let is_new_agent = matches!(config.address, TargetAddr::Agent(_)) && !is_proved;

    // Without probes, nothing would ever replace the last report.
    if pool.config.health.is_none() {
        member.live.set_report(ServerReport::default());
    }
    let report = member.live.report();

    Target {
        id: member.id,
        address: config.address.clone(),
        name: config.name.clone(),
        labels: config.labels.clone(),
        agent_kind: config.agent_kind,
        destination,
        peer: member.peer.clone(),
        is_looked_up: location.is_looked_up,
        stale: location.stale,
        weight: if report.takes_new_clients() { config.weight } else { Weight::ZERO },
        report,
        priority: config.priority,
        max_connections: report.max_connections.or(config.max_connections).filter(|max| *max > 0),
        probes_need_room,
        health_port: config.health_port,
        admin_state: member.admin_state,
        pool_admin_state: AdminState::Enabled,
        sleep_status: pool.sleep_status(listing),
        listing: listing.unwrap_or(TargetOrigin::Config),
        joined: (member.joined || is_new_agent) && pool.config.health.is_some(),
        is_proved,
        needs_role: role != ReplicationRole::Any,
        needs_primary: role == ReplicationRole::Primary,
        is_held_back: listing == Some(TargetOrigin::Staged) && pool.canary_percent == 0,
        may_be_stale: false,
        ends_affinity: member.ends_affinity,
        is_slow: member.live.is_slow.load(std::sync::atomic::Ordering::SeqCst),
        times_down: member.live.down_signal.counted(),
        health,
        emergency: listing.is_none(),
        live: Arc::clone(&member.live),
    }
}
