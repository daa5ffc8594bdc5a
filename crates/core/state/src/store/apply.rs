//! Brings pools, members and listeners in line with a new configuration, keeping what stays.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use evenkeel_config::edit::{AdminState, TargetEdit};
use evenkeel_config::{Affinity, AffinitySource, Config, DEFAULT_FAILURE_THRESHOLD};
use evenkeel_health::{
    BreakerPolicy, HealthPolicy, HealthState, PassivePolicy, PoolHealth, ProbePolicy, SlowStart,
};
use evenkeel_types::{IdMap, TargetId};

use super::agents::Vacancy;
use super::membership::DiscoveredTargets;
use super::primary::PrimarySelection;
use super::{PoolState, RoutingState, TargetState};
use crate::pools::affinity_cookies::AffinityCookies;
use crate::pools::affinity_table::AffinityTables;
use crate::pools::pool::{PoolAdminState, PoolLive};
use crate::pools::sites::{hosts_by_pool, script_routes_by_pool};
use crate::pools::target::TargetLive;
use crate::snapshot::view::ListenerLive;

impl RoutingState {
    /// `config` includes the contributions.
    pub(super) fn apply_merged(&mut self, config: Config, now: Duration) {
        // A growing map would move the large states of the pools again and again.
        let mut old_pools = std::mem::take(&mut self.pools);
        self.pools.reserve(config.pools.len());

        let mut site_hosts = hosts_by_pool(&config);
        let udp_pools = evenkeel_config::udp_only_pools(&config);
        let mut script_routes = script_routes_by_pool(&config);
        for pool in &config.pools {
            let old = old_pools.remove(&pool.name);
            let mut state = self.apply_pool(old, pool, now);

            let site_host = site_hosts.remove(&pool.name);
            state.needs_refresh |= state.site_host != site_host;
            state.site_host = site_host;

            let is_for_udp = udp_pools.contains(pool.name.as_str());
            state.needs_refresh |=
                std::mem::replace(&mut state.is_for_udp, is_for_udp) != is_for_udp;

            let routes = script_routes.remove(&pool.name).unwrap_or_default();
            state.needs_refresh |= state.script_routes != routes;
            state.script_routes = routes;
            self.pools.insert(pool.name.clone(), state);
        }
        let mut old_listeners = std::mem::take(&mut self.listeners);
        for listener in &config.listeners {
            let live = old_listeners.remove(&listener.name);
            let live = live.unwrap_or_else(|| Arc::new(ListenerLive::new(self.workers)));
            self.listeners.insert(listener.name.clone(), live);
        }
        config.continue_from(&self.config);
        self.key_sets.apply(&config);
        self.bandwidth.apply(&config);
        self.logins = crate::access::login::states_for(&config, &self.logins);
        self.config = Arc::new(config);
        if !old_pools.is_empty() || !self.agents.is_empty() {
            self.apply_endpoints(old_pools.into_values(), now);
        }
        self.is_changed = true;
    }

    pub(super) fn apply_pool(
        &mut self,
        old: Option<PoolState>,
        config: &Arc<evenkeel_config::Pool>,
        now: Duration,
    ) -> PoolState {
        let mut state = old.unwrap_or_else(|| self.new_pool(config));
        if std::mem::take(&mut state.is_removed) {
            state.admin_state = PoolAdminState::default();
            state.built = None;
        }
        let has_changed = state.config != *config;
        if state.config.targets != config.targets {
            state.handle_target_change(now);
        }
        if has_changed {
            state.keep_busy_targets(config, now);
            state.built = None;
            state.live.set_budget(config.retry.budget_percent);
            state.slow_start.set_length(config.slow_start);
            for transition in state.health.set_policy(policy(config), now) {
                state.record_transition(transition, now);
            }
        }
        // Sessions kept for resumption are useless under other TLS settings.
        let has_other_tls = state.config.tls != config.tls;
        self.apply_members(&mut state, config, now);
        state.set_member_tls(config, has_other_tls);
        let by = |config: &evenkeel_config::Pool| {
            config.affinity.as_ref().map(|affinity| affinity.by.clone())
        };
        let clients = state.clients.take().filter(|_| by(&state.config) == by(config));
        state.clients = self.apply_affinity(clients, config);
        state.cookies = match by(config) {
            Some(AffinitySource::Cookie(cookie)) => {
                let members = state.members.iter().map(|(address, member)| (address, member.id));
                let anew = || {
                    Arc::new(AffinityCookies::new(
                        &cookie,
                        &self.cookie_keys,
                        config.name.as_str(),
                        members,
                    ))
                };
                Some(state.cookies.take().filter(|_| !has_changed).unwrap_or_else(anew))
            }
            _ => None,
        };
        state.sleep = config.sleep.is_some().then(|| state.sleep.take().unwrap_or_default());
        state.config = Arc::clone(config);
        state
    }

    fn new_pool(&mut self, config: &Arc<evenkeel_config::Pool>) -> PoolState {
        let number = self.last_pool;
        self.last_pool += 1;
        let mut primary = PrimarySelection::default();
        primary.history = self.awaited_histories.remove(config.name.as_str()).unwrap_or_default();
        PoolState {
            config: Arc::clone(config),
            admin_state: PoolAdminState::default(),
            live: Arc::new(PoolLive::new(
                self.workers,
                self.signals.clone(),
                config.retry.budget_percent,
            )),
            clients: None,
            cookies: None,
            members: BTreeMap::new(),
            emergency: None,
            health: PoolHealth::new(policy(config)),
            slow_start: SlowStart::new(config.slow_start),
            lives: IdMap::default(),
            transitions: BTreeMap::new(),
            built: None,
            discovered: DiscoveredTargets::default(),
            primary,
            canary_percent: 0,
            is_deployed: false,
            site_host: None,
            is_for_udp: false,
            script_routes: Vec::new(),
            vacancy: Vacancy::No,
            sleep: None,
            needs_refresh: false,
            is_removed: false,
            serving_priority: None,
            number,
        }
    }

    pub(super) fn apply_members(
        &mut self,
        state: &mut PoolState,
        config: &evenkeel_config::Pool,
        now: Duration,
    ) {
        let found = std::mem::take(&mut state.discovered);
        let listed = found.merged_with(config);
        let mut old = std::mem::take(&mut state.members);
        let serves = |target: &evenkeel_config::Target| {
            old.get(&target.address)
                .is_some_and(|member| state.health.state(member.id) == Some(HealthState::Up))
        };
        let is_serving = listed.iter().any(|(target, _)| serves(target));
        for (target, _) in listed {
            let member = old.remove(&target.address).unwrap_or_else(|| {
                let member = TargetState { joined: is_serving, ..self.new_member() };
                state.health.insert(member.id, now);
                if is_serving {
                    state.slow_start.begin(member.id, now);
                }
                state.lives.insert(member.id, Arc::clone(&member.live));
                if let Some(clients) = &state.clients {
                    clients.add_target(&target.address, member.id);
                }
                member
            });
            state.members.insert(target.address.clone(), member);
        }
        state.discovered = found;
        for (address, gone) in &old {
            state.health.remove(gone.id);
            state.slow_start.forget(gone.id);
            state.lives.remove(&gone.id);
            if let Some(clients) = &state.clients {
                clients.remove_target(address, gone.id);
            }
        }
        let kept = state
            .emergency
            .take()
            .filter(|(address, _)| Some(address) == config.emergency.as_ref());
        state.emergency =
            kept.or_else(|| config.emergency.clone().map(|address| (address, self.new_member())));
    }

    fn new_member(&mut self) -> TargetState {
        self.last_target += 1;
        let live = Arc::new(TargetLive::new(self.workers));
        TargetState {
            id: TargetId(self.last_target),
            admin_state: AdminState::Enabled,
            ends_affinity: false,
            settings: TargetEdit::default(),
            joined: false,
            peer: None,
            live,
        }
    }

    fn apply_affinity(
        &mut self,
        old: Option<Arc<AffinityTables>>,
        config: &evenkeel_config::Pool,
    ) -> Option<Arc<AffinityTables>> {
        let is_remembered =
            |affinity: &&Affinity| !matches!(affinity.by, AffinitySource::Cookie(_));
        let affinity = config.affinity.as_ref().filter(is_remembered)?;
        if let Some(tables) = old {
            tables.set_limits(affinity.table_size, affinity.ttl);
            return Some(tables);
        }
        let seed = self.random.next_u64();
        Some(Arc::new(AffinityTables::new(affinity.table_size, affinity.ttl, seed)))
    }
}

impl PoolState {
    /// Sets the TLS parameters of each member that has none; with `anew`, of all.
    pub(super) fn set_member_tls(&mut self, config: &evenkeel_config::Pool, anew: bool) {
        let emergency = self.emergency.iter_mut().map(|(address, member)| (&*address, member));
        for (address, member) in self.members.iter_mut().chain(emergency) {
            if anew || member.peer.is_none() {
                member.peer = config.tls.as_ref().map(|tls| Arc::new(tls.tls_connector(address)));
            }
        }
    }
}

/// Without ejections (`passive = false`), targets that always fail are still reported.
const REPORT_ONLY_POLICY: PassivePolicy = PassivePolicy {
    connect_errors: DEFAULT_FAILURE_THRESHOLD,
    ejects_for_errors: false,
    http_5xx_percent: 0,
    consecutive_5xx: 0,
    slow_factor: 0,
    min_requests: 1,
    window: Duration::from_secs(10),
    eject_for: Duration::ZERO,
    max_eject_for: Duration::ZERO,
    max_ejected_percent: 0,
};

fn policy(config: &evenkeel_config::Pool) -> HealthPolicy {
    let probe = config.health.as_ref().map(|h| ProbePolicy { rise: h.rise, fall: h.fall });
    let passive = config.passive.as_ref().map_or(REPORT_ONLY_POLICY, |p| PassivePolicy {
        connect_errors: config.failures_in_a_row(),
        ejects_for_errors: p.connect_errors > 0,
        http_5xx_percent: p.http_5xx_percent,
        consecutive_5xx: p.max_consecutive_5xx(),
        slow_factor: p.slow_factor,
        min_requests: p.min_requests,
        window: p.window,
        eject_for: p.eject_for,
        max_eject_for: p.max_eject_for,
        max_ejected_percent: p.max_ejected_percent,
    });
    let breaker = config.breaker.as_ref().map(|b| BreakerPolicy {
        failures_in_a_row: b.failures_in_a_row,
        error_percent: b.error_percent,
        slow_percent: if b.uses_latency() { b.slow_percent } else { 0 },
        min_requests: b.min_requests,
        window: b.window,
        open_for: b.open_for,
        max_open_for: b.max_open_for,
        trials: b.trials,
    });
    HealthPolicy { probe, passive: Some(passive), breaker }
}
