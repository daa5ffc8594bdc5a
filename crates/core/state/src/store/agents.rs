//! Pools whose targets are agents, which may connect and disconnect at any time. Each endpoint can
//! have a pool of its own, with the settings of a wildcard pool.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use evenkeel_balance::HashKey;
use evenkeel_config::{Discovery, DiscoverySource, Pool, Target};
use evenkeel_types::{AgentId, PoolName, TargetAddr};

use super::{PoolState, RoutingState};
use crate::pools::supply::AGENT_RECONNECT_TIMEOUT;

/// How long an endpoint's own pool is kept without agents. If one returns in time, the counters
/// continue.
const EMPTY_POOL_TTL: Duration = Duration::from_secs(600);
/// Maximum number of such empty pools, since any agent that may connect can invent endpoint names.
const MAX_EMPTY_POOLS: usize = 256;

/// How long a pool has been without agents.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) enum Vacancy {
    /// It has some, or never had any.
    #[default]
    No,
    /// Empty since this time, but the agents are expected back.
    Awaiting(Duration),
    /// Empty since this time.
    Since(Duration),
}

impl RoutingState {
    /// Sets the agents of some endpoints, in every pool that has them.
    pub(super) fn registered(&mut self, endpoints: Vec<(PoolName, Vec<Target>)>, now: Duration) {
        for (endpoint, agents) in endpoints {
            if agents.is_empty() {
                self.agents.remove(&endpoint);
            } else {
                self.open_pools(&endpoint, now);
                self.agents.insert(endpoint, agents);
            }
        }
        self.sync_agents(now);
    }

    /// Marks for rebuilding the pools in which an agent's share changes.
    pub(super) fn apply_headroom(&mut self, tenths: HashMap<AgentId, u8>) {
        for state in self.pools.values_mut().filter(|state| uses_headroom(&state.config)) {
            let differs = |target: &Target| {
                headroom_of(&tenths, &target.address)
                    != headroom_of(&self.headroom, &target.address)
            };
            if state.discovered.listed.iter().any(differs) {
                (state.needs_refresh, self.is_changed) = (true, true);
            }
        }
        self.headroom = tenths;
    }

    /// Brings the pools of endpoints in line with a new configuration. `old`: the pools that it
    /// does not name.
    pub(super) fn apply_endpoints(
        &mut self,
        old: impl IntoIterator<Item = PoolState>,
        now: Duration,
    ) {
        for state in old {
            let endpoint = endpoint_of(&state.config).cloned();
            let pools = if endpoint.is_some() { &self.config.pools[..] } else { &[] };
            let mut own = pools.iter().filter_map(|pool| for_endpoint(pool, endpoint.as_ref()?));
            if let Some(own) = own.find(|own| own.name == state.config.name) {
                let name = own.name.clone();
                let state = self.apply_pool(Some(state), &own, now);
                self.pools.insert(name, state);
            } else {
                self.keep_while_busy(state, now);
            }
        }
        // A pool for any endpoint may be new.
        let endpoints: Vec<PoolName> = self.agents.keys().cloned().collect();
        endpoints.iter().for_each(|endpoint| self.open_pools(endpoint, now));
        self.sync_agents(now);
    }

    /// Treats endpoints as if their last agent had just gone.
    pub(super) fn expect_agents(&mut self, endpoints: &[PoolName], now: Duration) {
        endpoints.iter().for_each(|endpoint| self.open_pools(endpoint, now));
        for state in self.pools.values_mut().filter(|state| state.discovered.listed.is_empty()) {
            if endpoint_of(&state.config).is_some_and(|endpoint| endpoints.contains(endpoint)) {
                (state.vacancy, state.built) = (Vacancy::Awaiting(now), None);
                self.is_changed = true;
            }
        }
    }

    /// Gives an endpoint its own pools, where it should have some.
    fn open_pools(&mut self, endpoint: &PoolName, now: Duration) {
        let new = |pool| {
            for_endpoint(pool, endpoint)
                .filter(|own| self.pools.get(&own.name).is_none_or(|state| state.is_removed))
        };
        let new: Vec<_> = self.config.pools.iter().filter_map(|pool| new(pool)).collect();
        for own in new {
            let removed = self.pools.remove(&own.name);
            let state = self.apply_pool(removed, &own, now);
            self.pools.insert(own.name.clone(), state);
        }
    }

    /// Updates the agents of each pool where they have changed.
    fn sync_agents(&mut self, now: Duration) {
        let mut others = Vec::new();
        for (name, state) in &mut self.pools {
            let Some(endpoint) = endpoint_of(&state.config) else { continue };
            let agents = self.agents.get(endpoint).map_or(&[][..], Vec::as_slice);
            if state.discovered.listed != agents {
                state.vacancy =
                    if agents.is_empty() { Vacancy::Awaiting(now) } else { Vacancy::No };
                others.push((name.clone(), agents.to_vec()));
            }
        }
        others.into_iter().for_each(|(pool, agents)| self.discovered(pool.as_str(), agents, now));
    }

    /// Ends the wait for agents that do not return, and removes endpoint pools that have been empty
    /// for long. Returns the next deadline.
    pub(super) fn expire_empty_pools(&mut self, now: Duration) -> Option<Duration> {
        let count = self.pools.len();
        let mut due = Vec::new();
        self.pools.retain(|_, state| {
            if let Vacancy::Awaiting(since) = state.vacancy
                && now >= since + AGENT_RECONNECT_TIMEOUT
            {
                state.vacancy = Vacancy::Since(since);
                state.built = None;
                self.is_changed = true;
            }
            match state.vacancy {
                Vacancy::Awaiting(since) => due.push(since + AGENT_RECONNECT_TIMEOUT),
                Vacancy::Since(since) if may_expire(state) => {
                    due.push(since + EMPTY_POOL_TTL);
                    return now < since + EMPTY_POOL_TTL;
                }
                _ => {}
            }
            true
        });
        self.limit_empty_pools();
        self.is_changed |= self.pools.len() != count;
        due.into_iter().filter(|due| *due > now).min()
    }

    /// Removes the pools that have been vacant longest, if there are too many. Those that still
    /// expect their agents stay, or the death of a node with many endpoints would fail requests
    /// that could wait.
    fn limit_empty_pools(&mut self) {
        let age = |state: &PoolState| match state.vacancy {
            Vacancy::Since(since) if may_expire(state) => Some((since, state.number)),
            _ => None,
        };
        let mut vacant: Vec<_> = self.pools.values().filter_map(age).collect();
        if let Some(last) = vacant.len().checked_sub(MAX_EMPTY_POOLS + 1) {
            let last = *vacant.select_nth_unstable(last).1;
            self.pools.retain(|_, state| age(state).is_none_or(|own| own > last));
        }
    }
}

/// Whether a pool is removed when it stays empty. An admin state must outlast the agents.
fn may_expire(state: &PoolState) -> bool {
    state.config.name.is_endpoint() && state.admin_state.is_enabled()
}

/// Whether headroom reduces the weights in this pool. A hash would send clients elsewhere, and a
/// custom algorithm may be one.
pub(super) fn uses_headroom(pool: &Pool) -> bool {
    endpoint_of(pool).is_some()
        && pool.algorithm.key() == HashKey::None
        && pool.custom_algorithm.is_none()
}

/// How many tenths of a target's weight count.
pub(super) fn headroom_of(tenths: &HashMap<AgentId, u8>, address: &TargetAddr) -> u8 {
    match address {
        TargetAddr::Agent(agent) => tenths.get(agent).copied().unwrap_or(10),
        _ => 10,
    }
}

/// The endpoint whose agents are the targets of this pool.
fn endpoint_of(pool: &Pool) -> Option<&PoolName> {
    match &pool.discover.as_ref()?.discovery_source {
        DiscoverySource::Agents(endpoint) => endpoint.as_ref(),
        _ => None,
    }
}

/// The pool that an endpoint gets from a wildcard pool; `None` if `pool` is not a wildcard pool.
fn for_endpoint(pool: &Pool, endpoint: &PoolName) -> Option<Arc<Pool>> {
    let discover = pool.discover.as_ref().filter(|discover| discover.is_for_any_endpoint())?;
    let name = pool.name.endpoint_pool(endpoint.as_str()).ok()?;
    let discover = Discovery {
        discovery_source: DiscoverySource::Agents(Some(endpoint.clone())),
        ..Discovery::clone(discover)
    };
    Some(Arc::new(Pool { name, discover: Some(Arc::new(discover)), ..pool.clone() }))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use evenkeel_config::edit::TargetEdit;
    use evenkeel_config::{EmptySource, load};
    use evenkeel_tls::TokenKey;
    use evenkeel_types::{AgentId, Reason, TargetAddr, Weight};
    use tokio::sync::mpsc;

    use super::super::{ChangeOrigin, Command};
    use super::*;
    use crate::snapshot::view::Snapshot;

    const SECOND: Duration = Duration::from_secs(1);

    fn store(pools: &str) -> RoutingState {
        RoutingState::new(
            1,
            config(pools),
            1,
            mpsc::channel(1).0,
            TokenKey::of(b""),
            |_| None,
            Duration::ZERO,
        )
    }

    fn config(pools: &str) -> evenkeel_config::Config {
        let text =
            format!("[listener.web]\nbind = \":80\"\nprotocol = \"http\"\npool = \"all\"\n{pools}");
        load(&text, "test", &EmptySource)
            .unwrap_or_else(|problems| panic!("{}", problems.render(false)))
    }

    fn agents(ids: &[u64]) -> Vec<Target> {
        let address = |id: &u64| TargetAddr::Agent(AgentId(*id));
        let target = |id| Target {
            address: address(id),
            weight: Weight::ONE,
            name: None,
            priority: 0,
            max_connections: None,
            health_port: None,
            labels: evenkeel_types::Labels::default(),
            has_ports: false,
            agent_kind: evenkeel_types::AgentKind::Unknown,
        };
        ids.iter().map(target).collect()
    }

    fn register(
        store: &mut RoutingState,
        endpoint: &str,
        ids: &[u64],
        now: Duration,
    ) -> Arc<Snapshot> {
        let endpoints = vec![(PoolName::new(endpoint).unwrap(), agents(ids))];
        store.handle(Command::Registered(endpoints), ChangeOrigin::Operator, now).unwrap();
        Arc::clone(store.last())
    }

    fn pass(store: &mut RoutingState, now: Duration) -> Option<Duration> {
        store.handle(Command::Tick, ChangeOrigin::Operator, now).unwrap().due
    }

    fn available(snapshot: &Snapshot, pool: &str) -> Option<usize> {
        snapshot.pools.get(pool).map(|pool| pool.available())
    }

    const ALL: &str = "[pool.all]\ntargets = []\ndiscover = { agents = \"*\" }\n";
    const SHOP: &str = "[pool.shop]\ntargets = []\ndiscover = { agents = \"shop\" }\n";

    #[test]
    fn agents_are_targets_of_every_pool_that_has_their_endpoint() {
        let mut state = store(&format!("{ALL}{SHOP}"));
        let snapshot = register(&mut state, "shop", &[1, 2], SECOND);
        assert_eq!([available(&snapshot, "shop"), available(&snapshot, "all:shop")], [Some(2); 2]);
        assert_eq!(available(&snapshot, "all"), Some(0));
        let snapshot = register(&mut state, "blog", &[3], SECOND);
        assert_eq!((available(&snapshot, "all:blog"), snapshot.pools.len()), (Some(1), 4));
        let snapshot = register(&mut state, "shop", &[2], SECOND);
        let status: Vec<_> =
            snapshot.pools["shop"].targets.iter().map(|target| target.status().reason()).collect();
        assert_eq!(status, [None, Some(Reason::Delisted)]);
    }

    #[test]
    fn maintenance_covers_new_endpoints_and_outlasts_agents() {
        let set = |state: &mut RoutingState, pool, is_on| {
            let edit = crate::PoolEdit { draining: None, maintenance: Some(is_on), pause_s: None };
            state.handle(Command::EditPool { pool, edit }, ChangeOrigin::Operator, SECOND).unwrap();
        };
        let mut state = store(ALL);
        set(&mut state, "all", true);
        assert_eq!(available(&register(&mut state, "shop", &[1], SECOND), "all:shop"), Some(0));
        set(&mut state, "all", false);
        assert_eq!(available(state.last(), "all:shop"), Some(1));
        set(&mut state, "all:shop", true);
        assert!(!register(&mut state, "shop", &[], SECOND).pools["all:shop"].awaits_agents());
        pass(&mut state, 2 * EMPTY_POOL_TTL);
        assert_eq!(state.last().pools["all:shop"].no_target_reason(), Reason::Maintenance);
    }

    #[test]
    fn agents_behind_a_node_with_little_headroom_get_less_but_no_hashed_client_moves() {
        let mut state = store(&format!("{ALL}{SHOP}algorithm = \"maglev\"\n"));
        let before = register(&mut state, "shop", &[1, 2], SECOND);
        let mut set = |tenths: &[(AgentId, u8)]| {
            let command = Command::Headroom(tenths.iter().copied().collect());
            state.handle(command, ChangeOrigin::Operator, SECOND).unwrap().snapshot
        };
        assert!(set(&[(AgentId(9), 2)]).is_none(), "it is in no pool");
        let after = set(&[(AgentId(2), 4)]).unwrap();
        assert_eq!(*after.pools["all:shop"].weights, [10, 4]);
        assert_eq!(
            after.pools["all:shop"].targets[1].weight,
            Weight::ONE,
            "as the operator has set it"
        );
        assert!(Arc::ptr_eq(&before.pools["shop"], &after.pools["shop"]));
        assert_eq!(*set(&[]).unwrap().pools["all:shop"].weights, [1, 1]);
    }

    #[test]
    fn an_operators_weight_for_an_agent_survives_other_registrations_and_reloads() {
        let mut state = store(ALL);
        register(&mut state, "shop", &[1], SECOND);
        let address = TargetAddr::Agent(AgentId(1));
        for edit in [
            TargetEdit { weight: Weight::new(5), ..TargetEdit::default() },
            TargetEdit { max_connections: Some(Some(7)), ..TargetEdit::default() },
        ] {
            let command = Command::Edit { pool: "all:shop", address: &address, edit };
            assert!(
                state.handle(command, ChangeOrigin::Operator, SECOND).unwrap().snapshot.is_some()
            );
        }
        register(&mut state, "shop", &[1, 2], SECOND);
        state
            .handle(Command::Apply(Arc::new(config(ALL))), ChangeOrigin::Operator, SECOND)
            .unwrap();
        assert_eq!(*state.last().pools["all:shop"].weights, [5, 1]);
    }

    #[test]
    fn a_new_configuration_knows_the_agents_that_are_there() {
        let mut state = store(ALL);
        register(&mut state, "shop", &[1], SECOND);
        let number = |state: &RoutingState| state.last().pools["all:shop"].number;
        let before = number(&state);
        let apply = |state: &mut RoutingState, pools: &str| {
            let command = Command::Apply(Arc::new(config(pools)));
            state.handle(command, ChangeOrigin::Operator, SECOND).unwrap();
        };
        apply(&mut state, &format!("{}{SHOP}", ALL.replace("targets = []", "targets = [\"a:1\"]")));
        assert_eq!(number(&state), before, "its counters go on");
        assert_eq!(state.last().pools["all:shop"].targets.len(), 2, "it has the new settings");
        assert_eq!(available(state.last(), "shop"), Some(1));
        apply(&mut state, &ALL.replace("*", "other"));
        assert_eq!(state.last().pools.len(), 1);
        assert_eq!(available(state.last(), "all"), Some(0));
    }

    #[test]
    fn an_endpoint_without_agents_waits_for_them_and_is_then_forgotten() {
        let mut state = store(ALL);
        register(&mut state, "shop", &[1], SECOND);
        register(&mut state, "shop", &[], SECOND);
        pass(&mut state, 2 * SECOND);
        let awaits = |state: &RoutingState| {
            state.last().pools.get("all:shop").map(|pool| pool.awaits_agents())
        };
        assert_eq!(awaits(&state), Some(true));
        assert_eq!(pass(&mut state, 3 * SECOND), Some(SECOND + AGENT_RECONNECT_TIMEOUT));
        let due = pass(&mut state, SECOND + AGENT_RECONNECT_TIMEOUT);
        assert_eq!((awaits(&state), due), (Some(false), Some(SECOND + EMPTY_POOL_TTL)));
        assert_eq!(awaits(&state), Some(false));
        register(&mut state, "shop", &[1], 9 * SECOND);
        register(&mut state, "shop", &[], 10 * SECOND);
        assert_eq!(awaits(&state), Some(true));
        pass(&mut state, 10 * SECOND + EMPTY_POOL_TTL);
        pass(&mut state, 10 * SECOND + EMPTY_POOL_TTL);
        assert_eq!((awaits(&state), state.last().pools.len()), (None, 1));
    }

    #[test]
    fn endpoints_that_came_and_went_do_not_pile_up() {
        let mut state = store(ALL);
        register(&mut state, "shop", &[1], SECOND);
        for (prefix, count, now) in [("old", 3, SECOND), ("new", MAX_EMPTY_POOLS, 2 * SECOND)] {
            for ids in [&[2_u64][..], &[][..]] {
                let endpoint = |number: usize| {
                    (PoolName::new(&format!("{prefix}{number}")).unwrap(), agents(ids))
                };
                let command = Command::Registered((0..count).map(endpoint).collect());
                state.handle(command, ChangeOrigin::Operator, now).unwrap();
            }
        }
        pass(&mut state, 3 * SECOND);
        assert_eq!(
            state.last().pools.len(),
            2 + 3 + MAX_EMPTY_POOLS,
            "their agents are still expected"
        );
        pass(&mut state, 2 * SECOND + AGENT_RECONNECT_TIMEOUT);
        assert_eq!(state.last().pools.len(), 2 + MAX_EMPTY_POOLS);
        let kept = ["all:shop", "all:old2", "all:new0"].map(|pool| available(state.last(), pool));
        assert_eq!(kept, [Some(1), None, Some(0)]);
    }
}
