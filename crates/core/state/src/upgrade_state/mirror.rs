//! Repeats the serving process's changes in the old processes of upgrades, which still
//! select targets for queued requests, retries and the last request of each connection.

use std::collections::HashMap;
use std::sync::Arc;

use evenkeel_config::edit::{AdminState, TargetEdit};
use evenkeel_config::{Config, Target};
use evenkeel_types::{Labels, TargetAddr, Weight};

use crate::pools::pool::{Pool, PoolEdit};
use crate::pools::target::TargetOrigin;
use crate::registry::Registry;
use crate::store::{ChangeOrigin, Command};

/// Followed by a pool, its [`transport`], its admin state, whether it is in maintenance, and the
/// seconds of its pause. The records up to the next one belong to that pool.
const POOL: &str = "pool";
/// Followed by the address, weight, priority and limit of a configured target.
const TARGET: &str = "target";
/// Follows a [`TARGET`] that has a name or labels. Followed by that name, and by `NAME=VALUE` for each label.
const IDENTITY: &str = "identity";
/// Followed by the address and the admin state of any target.
const STATE: &str = "state";

const ENABLED: &str = "enabled";
const DRAINING: &str = "draining";
const DRAINED: &str = "drained";
const DISABLED: &str = "disabled";

struct MirroredPool<'r> {
    transport: &'r str,
    state: &'r str,
    maintenance: bool,
    pause_s: u16,
    targets: Vec<Target>,
    states: HashMap<TargetAddr, &'r str>,
}

impl Registry {
    /// Records of the pools that have changed after this generation.
    pub fn export_changes(&self, generation: u64) -> Vec<String> {
        let mut records = Vec::new();
        for pool in self.snapshot().pools.values().filter(|pool| pool.version > generation) {
            records.push(format!(
                "{POOL}\n{}\n{}\n{}\n{}\n{}",
                pool.name(),
                transport(&pool.config),
                pool_state(pool),
                pool.own_admin_state.maintenance,
                pool.own_admin_state.pause_s
            ));
            for target in &pool.config.targets {
                let Target { address, weight, priority, max_connections, health_port, .. } = target;
                let max = max_connections.unwrap_or(0);
                let port = health_port.unwrap_or(0);
                records.push(format!(
                    "{TARGET}\n{address}\n{}\n{priority}\n{max}\n{port}",
                    weight.as_u16()
                ));
                records.extend(identity(target));
            }
            for target in
                pool.targets.iter().filter(|target| target.listing != TargetOrigin::Delisted)
            {
                let state = state(target.admin_state, target.ends_affinity);
                records.push(format!("{STATE}\n{}\n{state}", target.address));
            }
        }
        records
    }

    /// Applies such records to the pools that this process has.
    pub fn mirror_changes(&self, records: &[String]) {
        let pools = records.chunk_by(|_, next| next.split('\n').next() != Some(POOL));
        let mirrored: HashMap<_, _> = pools.filter_map(parse).collect();
        let snapshot = self.snapshot();
        let mut config = snapshot.with_deployed(&snapshot.running_config());
        let mut has_changed = false;
        for pool in &mut config.pools {
            if let Some(new) = mirrored.get(pool.name.as_str())
                && new.transport == transport(pool)
                && new.targets != pool.targets
            {
                Arc::make_mut(pool).targets.clone_from(&new.targets);
                has_changed = true;
            }
        }
        if has_changed {
            self.mirror_config(config);
        }
        for pool in self.snapshot().pools.values() {
            if let Some(new) = mirrored.get(pool.name().as_str()) {
                self.mirror_states(pool, new);
            }
        }
    }

    /// Like [`Registry::apply`], but without the event, which the serving process has logged. The
    /// configuration includes the deployed targets.
    pub fn mirror_config(&self, config: Config) {
        // Only commands about a single target can fail.
        let _ = self.change(Command::Mirror(Arc::new(config)), ChangeOrigin::Operator);
    }

    /// The changes fail only for a target that has just gone.
    fn mirror_states(&self, pool: &Pool, new: &MirroredPool<'_>) {
        let name = pool.name().as_str();
        let own = pool.own_admin_state;
        if (new.state, new.maintenance, new.pause_s)
            != (pool_state(pool), own.maintenance, own.pause_s)
        {
            let draining = Some(new.state != ENABLED);
            let edit = PoolEdit {
                draining,
                maintenance: Some(new.maintenance),
                pause_s: Some(new.pause_s),
            };
            let _ = self.targets().edit_pool(name, edit);
            if new.state == DRAINED {
                let _ = self.targets().end_affinity(name, None);
            }
        }
        for target in &pool.targets {
            let own = state(target.admin_state, target.ends_affinity);
            let Some(&new) = new.states.get(&target.address).filter(|new| **new != own) else {
                continue;
            };
            let admin_state = Some(match new {
                ENABLED => AdminState::Enabled,
                DISABLED => AdminState::Disabled,
                _ => AdminState::Draining,
            });
            let _ = self.targets().edit(
                name,
                &target.address,
                TargetEdit { admin_state, ..TargetEdit::default() },
            );
            if new == DRAINED {
                let _ = self.targets().end_affinity(name, Some(&target.address));
            }
        }
    }
}

fn parse(records: &[String]) -> Option<(&str, MirroredPool<'_>)> {
    let mut records = records.iter().map(|record| record.split('\n').collect::<Vec<_>>());
    let first = records.next()?;
    let [POOL, name, transport, state, maintenance, ref later @ ..] = first[..] else {
        return None;
    };
    let pause_s = later.first().and_then(|seconds| seconds.parse().ok()).unwrap_or(0);
    let maintenance = maintenance.parse().ok()?;
    let mut pool = MirroredPool {
        transport,
        state,
        maintenance,
        pause_s,
        targets: Vec::new(),
        states: HashMap::new(),
    };
    for record in records {
        match record[..] {
            [TARGET, address, weight, priority, max, port, ..] => pool.targets.push(Target {
                health_port: port.parse().ok().filter(|port| *port > 0),
                weight: Weight::new(weight.parse().ok()?)?,
                priority: priority.parse().ok()?,
                max_connections: max.parse().ok().filter(|max| *max > 0),
                ..Target::new(address.parse().ok()?)
            }),
            [IDENTITY, name, ref labels @ ..] => {
                let target = pool.targets.last_mut()?;
                target.name = name.parse().ok();
                target.labels =
                    Labels::of_metadata(labels.iter().filter_map(|label| label.split_once('=')));
            }
            [STATE, address, state, ..] => _ = pool.states.insert(address.parse().ok()?, state),
            _ => {}
        }
    }
    Some((name, pool))
}

/// Without this record, the queued requests of a subset would find no target.
fn identity(target: &Target) -> Option<String> {
    if target.name.is_none() && target.labels.is_empty() {
        return None;
    }

    let name = target.name.as_ref().map_or("", |name| name.as_str());
    let mut record = format!("{IDENTITY}\n{name}");
    for (label, value) in target.labels.iter() {
        record.extend(["\n", label, "=", value]);
    }
    Some(record)
}

/// How a pool finds and reaches targets. If that differs, the new list is of no use to an old
/// process.
fn transport(pool: &evenkeel_config::Pool) -> String {
    let flags = [pool.tls.is_some(), pool.send_proxy_protocol.is_some(), pool.discover.is_some()];
    format!("{} {}", pool.protocol.as_str(), flags.map(|flag| flag.to_string()).join(" "))
}

fn pool_state(pool: &Pool) -> &'static str {
    let own = pool.own_admin_state;
    if own.draining { state(AdminState::Draining, own.ends_affinity) } else { ENABLED }
}

fn state(admin_state: AdminState, ends_affinity: bool) -> &'static str {
    match admin_state {
        AdminState::Enabled => ENABLED,
        AdminState::Draining if ends_affinity => DRAINED,
        AdminState::Draining => DRAINING,
        AdminState::Disabled => DISABLED,
    }
}

#[cfg(test)]
mod tests {
    use evenkeel_config::{EmptySource, load};

    use super::*;

    #[test]
    fn an_old_process_gets_the_names_and_labels_of_targets() {
        let registry = |targets: &str| {
            let listener = "[listener.web]\nbind = ':80'\nprotocol = 'http'\npool = 'app'";
            let text = format!("{listener}\n[pool.app]\ntargets = [{targets}]");
            Registry::new(1, load(&text, "test", &EmptySource).unwrap(), 1)
        };
        let old = registry("'10.0.0.1:80'");
        let new = registry(
            "{ address = '10.0.0.1:80', labels = { a = 'b=c', d = '' } }, '10.0.0.2:80', \
             { address = '10.0.0.3:80', name = 'third' }",
        );

        old.mirror_changes(&new.export_changes(0));
        let [old, new] = [old, new].map(|own| own.snapshot().pools["app"].config.targets.clone());
        assert_eq!(old, new);
    }
}
