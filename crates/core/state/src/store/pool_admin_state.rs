//! The admin state of a whole pool. It is applied when the pool is built, so it covers targets that
//! are added later.

use evenkeel_config::edit::AdminState;
use evenkeel_types::{PoolName, TargetAddr};

use super::{RegistryError, RoutingState};
use crate::pools::pool::{PoolAdminState, PoolEdit};

/// The pools that are draining, paused or in maintenance.
pub(super) struct PoolAdminStates(Vec<(PoolName, PoolAdminState)>);

impl PoolAdminStates {
    /// The state of a pool, combined with that of its wildcard pool.
    pub(super) fn effective(&self, pool: &PoolName) -> PoolAdminState {
        let mut combined = PoolAdminState::default();
        for (_, state) in self.0.iter().filter(|(name, _)| covers(name, pool)) {
            combined.draining |= state.draining;
            combined.maintenance |= state.maintenance;
            combined.pause_s = combined.pause_s.max(state.pause_s);
            combined.ends_affinity |= state.ends_affinity;
        }
        combined
    }
}

impl RoutingState {
    pub(super) fn pool_admin_states(&self) -> PoolAdminStates {
        let set =
            self.pools.iter().filter(|(_, state)| state.admin_state != PoolAdminState::default());
        PoolAdminStates(set.map(|(name, state)| (name.clone(), state.admin_state)).collect())
    }

    pub(super) fn end_affinity(
        &mut self,
        pool: &str,
        address: Option<&TargetAddr>,
    ) -> Result<(), RegistryError> {
        let state =
            self.pools.get_mut(pool).ok_or_else(|| RegistryError::NoPool(pool.to_owned()))?;
        match address {
            Some(address) if state.is_leaving(address) => {}
            Some(address) => match state.members.get_mut(address) {
                None => return Err(RegistryError::NoTarget(address.clone())),
                Some(member) if member.admin_state != AdminState::Enabled => {
                    member.ends_affinity = true;
                }
                Some(_) => return Err(RegistryError::NotDraining),
            },
            None if state.admin_state.draining => state.admin_state.ends_affinity = true,
            None => return Err(RegistryError::NotDraining),
        }
        self.edit_pool_admin_state(pool, PoolEdit::default())
    }

    pub(super) fn edit_pool_admin_state(
        &mut self,
        pool: &str,
        edit: PoolEdit,
    ) -> Result<(), RegistryError> {
        let state =
            self.pools.get_mut(pool).ok_or_else(|| RegistryError::NoPool(pool.to_owned()))?;
        state.admin_state = PoolAdminState {
            draining: edit.draining.unwrap_or(state.admin_state.draining),
            maintenance: edit.maintenance.unwrap_or(state.admin_state.maintenance),
            pause_s: edit.pause_s.unwrap_or(state.admin_state.pause_s),
            ends_affinity: state.admin_state.ends_affinity && edit.draining != Some(false),
        };
        let edited = state.config.name.clone();
        for (_, state) in self.pools.iter_mut().filter(|(name, _)| covers(&edited, name)) {
            state.built = None;
        }
        self.is_changed = true;
        Ok(())
    }
}

fn covers(pool: &PoolName, other: &PoolName) -> bool {
    other == pool || other.is_endpoint_of(pool)
}
