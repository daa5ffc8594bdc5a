//! The parts of the routing state that snapshots do not show, and that an upgrade carries over.

use std::collections::HashMap;
use std::time::Duration;

use evenkeel_config::Target;
use evenkeel_health::{HealthState, Penalty, ServerReport};
use evenkeel_types::TargetAddr;

use super::{PoolState, RoutingState};

/// By the name of the pool, then by the address of the member, as text.
pub(crate) type MemberStates = HashMap<String, HashMap<String, MemberState>>;

/// The state of a member, independent of any clock.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct MemberState {
    /// See [`Target::joined`](crate::Target).
    pub(crate) joined: bool,
    /// How long its slow start has lasted, if it is in one.
    pub(crate) slow_start: Option<Duration>,
    /// Its ejection and its circuit breaker.
    pub(crate) penalties: [Penalty; 2],
    pub(crate) report: ServerReport,
}

impl RoutingState {
    /// The states of all members except agents, which register again.
    pub(crate) fn member_states(&self, now: Duration) -> MemberStates {
        let of_pool = |state: &PoolState| {
            let members = state.members.iter().filter(|(address, _)| !is_agent(address));
            let members = members.map(|(address, member)| {
                let slow_start = state.slow_start.elapsed(member.id, now);
                let penalties = state.health.penalties(member.id, now);
                let report = member.live.report();
                (
                    address.to_string(),
                    MemberState { joined: member.joined, slow_start, penalties, report },
                )
            });
            members.collect()
        };
        self.pools.iter().map(|(name, state)| (name.to_string(), of_pool(state))).collect()
    }

    /// The last list that was applied from a pool's discovery source.
    pub(crate) fn discovered_targets(&self, pool: &str) -> Vec<Target> {
        self.pools.get(pool).map(|state| state.discovered.listed.clone()).unwrap_or_default()
    }

    /// Continues the states that members had in an earlier process.
    pub(super) fn resume_members(&mut self, pools: &MemberStates, now: Duration) {
        for (name, known) in pools {
            if let Some(state) = self.pools.get_mut(name.as_str()) {
                state.resume_members(known, now);
                self.is_changed = true;
            }
        }
    }
}

impl PoolState {
    /// Members that are not `known` are new, and join the pool as they would in a reload.
    fn resume_members(&mut self, known: &HashMap<String, MemberState>, now: Duration) {
        let members = self.members.iter().filter(|(address, _)| !is_agent(address));
        let members: HashMap<_, _> =
            members.map(|(address, member)| (member.id, known.get(&address.to_string()))).collect();
        let mut is_serving = false;
        for (&id, before) in &members {
            let Some(before) = before else { continue };
            if let Some(transition) = self.health.resume(id, before.penalties, now) {
                self.record_transition(transition, now);
            }
            is_serving |= self.health.state(id) == Some(HealthState::Up);
        }
        let new = (is_serving, is_serving.then_some(Duration::ZERO));
        for member in self.members.values_mut() {
            let Some(before) = members.get(&member.id) else { continue };
            let (joined, slow_start) = before.map_or(new, |old| (old.joined, old.slow_start));
            member.joined = joined;
            member.live.set_report(before.map(|old| old.report).unwrap_or_default());
            match slow_start {
                Some(elapsed) => self.slow_start.resume(member.id, elapsed, now),
                None => self.slow_start.forget(member.id),
            }
        }
        self.built = None;
    }
}

fn is_agent(address: &TargetAddr) -> bool {
    matches!(address, TargetAddr::Agent(_))
}

#[cfg(test)]
mod tests {
    use evenkeel_config::{EmptySource, load};
    use evenkeel_tls::TokenKey;
    use tokio::sync::mpsc;

    use super::*;
    use crate::store::{ChangeOrigin, Command};

    fn store(ports: &[u16]) -> RoutingState {
        let targets: Vec<_> = ports.iter().map(|port| format!("10.0.0.1:{port}")).collect();
        let text = format!(
            "[listener.web]\nbind = ':80'\nprotocol = 'tcp'\npool = 'app'\n\
             [pool.app]\ntargets = {targets:?}\nslow_start = '100s'"
        );
        let config = load(&text, "test", &EmptySource).unwrap();
        RoutingState::new(
            1,
            config,
            1,
            mpsc::channel(1).0,
            TokenKey::of(b""),
            |_| None,
            Duration::ZERO,
        )
    }

    #[test]
    fn slow_start_continues_and_begins_for_new_targets() {
        let secs = Duration::from_secs;
        let mut old = store(&[1]);
        let apply = Command::Apply(store(&[1, 2]).config);
        old.handle(apply, ChangeOrigin::Operator, secs(1_000)).unwrap();

        let mut new = store(&[1, 2, 3]);
        let states = old.member_states(secs(1_045));
        new.handle(Command::ResumeMembers(&states), ChangeOrigin::Operator, secs(1)).unwrap();
        assert_eq!(*new.last().pools["app"].weights, [10, 5, 1]);
        new.handle(Command::Tick, ChangeOrigin::Operator, secs(56)).unwrap();
        assert_eq!(new.member_states(secs(56))["app"]["10.0.0.1:2"].slow_start, None);
    }
}
