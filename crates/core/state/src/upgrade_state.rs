//! The state that the old process passes to the new one in an upgrade: health states, admin states
//! and counters, as records with one field per line. Records about objects that the new
//! configuration lacks are skipped.

mod bans;
mod budgets;
mod lookups;
mod members;
mod mirror;
mod primaries;
mod routes;
mod totals;
mod usage;

pub use usage::{SharingStage, Usage};

use std::collections::HashMap;

use evenkeel_config::DiscoverySource;
use evenkeel_config::edit::{AdminState, TargetEdit};
use evenkeel_health::{HealthState, Outcome};
use evenkeel_types::{PoolName, Reason};

use crate::clock::uptime;
use crate::connections::proxy_header::unique_id_prefix;
use crate::counters::{ListenerCounters, NamedCounters, TargetCounters};
use crate::pools::pool::{Observation, Pool, PoolEdit, TargetReport};
use crate::pools::target::Target;
use crate::registry::Registry;
use crate::snapshot::view::Snapshot;

impl Snapshot {
    /// Records of the state of all targets, and of the endpoints that have agents.
    fn export_states(&self) -> Vec<String> {
        // First, so that no other primary is used while the health states are replayed.
        let mut records: Vec<_> = (self.pools.values())
            .filter_map(|pool| Some((pool.name(), pool.several_primaries.first()?)))
            .map(|(pool, address)| format!("target\n{pool}\n{address}\nprimary"))
            .collect();
        records.extend(self.target_records(|target| match target.health {
            HealthState::Up if target.is_proved => Some("up".into()),
            HealthState::Down { reason } => Some(format!("down\n{reason}")),
            HealthState::Ejected { reason, .. } | HealthState::Open { reason, .. } => {
                Some(format!("failed\n{reason}"))
            }
            _ => None,
        }));
        records.extend(self.target_records(|target| match target.admin_state {
            AdminState::Enabled => None,
            AdminState::Draining => Some("draining".into()),
            AdminState::Disabled => Some("disabled".into()),
        }));
        records
            .extend(self.target_records(|target| target.ends_affinity.then(|| "drained".into())));
        for pool in self.pools.values() {
            let own = pool.own_admin_state;
            records.extend(own.draining.then(|| format!("pool\n{}\ndraining", pool.name())));
            records.extend(own.ends_affinity.then(|| format!("pool\n{}\ndrained", pool.name())));
            records.extend(own.maintenance.then(|| format!("pool\n{}\nmaintenance", pool.name())));
            if own.pause_s > 0 {
                records.push(format!("pool\n{}\npaused\n{}", pool.name(), own.pause_s));
            }
            if pool.targets.is_empty() && !pool.awaits_agents() && own.is_enabled() {
                continue;
            }
            if let Some(DiscoverySource::Agents(Some(endpoint))) =
                pool.config.discover.as_ref().map(|one| &one.discovery_source)
            {
                records.push(format!("endpoint\n{endpoint}"));
            }
        }
        records
    }

    /// Records of the counters of listeners and targets. They are totals, so later records replace
    /// earlier ones.
    fn export_counters(&self) -> Vec<String> {
        let mut records = self.target_records(|target| {
            let sums = TargetCounters::sums(
                target.live.worker_counters().chain([&target.live.dsr.as_counters()]),
            );
            (!sums.is_empty()).then(|| format!("counts\n{sums}"))
        });
        for (name, view) in &self.listeners {
            records.push(format!(
                "listener\n{name}\n{}",
                ListenerCounters::sums(view.live.worker_counters())
            ));
        }
        records
    }

    fn target_records(&self, record: impl Fn(&Target) -> Option<String>) -> Vec<String> {
        let all = self
            .pools
            .values()
            .flat_map(|pool| pool.targets.iter().map(move |target| (pool.name(), target)));
        all.filter_map(|(pool, target)| {
            Some(format!("target\n{pool}\n{}\n{}", target.address, record(target)?))
        })
        .collect()
    }
}

impl Registry {
    /// Records of the state of targets, pools and rate limits. They must be applied before the
    /// first client is served.
    pub fn export_states(&self) -> Vec<String> {
        let snapshot = self.snapshot();
        let mut records = snapshot.export_states();
        records.extend(primaries::export(&self.orders().primary_histories()));
        records.extend(routes::export(&self.orders().list()));
        records.extend(members::export(&self.read(|store| store.member_states(uptime()))));
        for pool in snapshot.pools.values().filter(|pool| pool.config.limits.adaptive) {
            records.push(format!("adaptive\n{}\n{}", pool.name(), pool.live.adaptive_limit()));
        }
        records.extend(budgets::export(&snapshot, uptime()));
        records.extend(bans::export(self.bans()));
        records.extend(self.outcomes().sites().export());
        records.extend(self.notifications().export());
        records
    }

    /// Records of counters. They are totals, so later records replace earlier ones.
    pub fn export_counters(&self) -> Vec<String> {
        let mut records = self.snapshot().export_counters();
        records.extend(totals::export(self));
        records
    }

    /// A record that lets the new process continue the IDs of connections.
    pub fn export_connection_ids(&self) -> String {
        format!("connections\n{}\n{}", self.connections().issued(), unique_id_prefix(None))
    }

    /// Applies records from the old process.
    pub fn inherit<'n>(&self, records: impl IntoIterator<Item = &'n str>) {
        let records: Vec<&str> = records.into_iter().collect();
        // First, so that no former primary is used while the health states are replayed.
        self.orders().restore_primary_histories(primaries::parse(&records));
        let snapshot = self.snapshot();
        let new_names = routes::new_names(&records, &snapshot.base);
        let mut by_address = HashMap::new();
        let mut endpoints = Vec::new();
        let mut drained_pools = Vec::new();
        let mut pool_edits: HashMap<&str, PoolEdit> = HashMap::new();
        for record in &records {
            self.metric_history().inherit(record);
            self.notifications().inherit(record);
            self.outcomes().sites().inherit(record, uptime().as_secs());
            let mut fields: Vec<&str> = record.split('\n').collect();
            if let ["target" | "pool", pool, ..] = &mut fields[..]
                && let Some(new) = new_names.get(*pool)
            {
                *pool = new;
            }
            match fields.as_slice() {
                ["target", pool, address, what @ ..] => {
                    let Some(pool) = snapshot.pools.get(*pool) else { continue };
                    let targets: &mut HashMap<_, _> =
                        by_address.entry(pool.name()).or_insert_with(|| {
                            pool.targets.iter().map(|one| (one.address.to_string(), one)).collect()
                        });
                    if let Some(target) = targets.get(*address) {
                        self.inherit_target(pool, target, what);
                    }
                }
                ["listener", name, sums] => {
                    if let Some(view) = snapshot.listeners.get(*name) {
                        view.live.inherited.get_or_init(Box::default).set(sums);
                    }
                }
                ["connections", issued, prefix] => {
                    self.connections().continue_after(issued.parse().unwrap_or(0));
                    unique_id_prefix(prefix.parse().ok());
                }
                ["pool", name, "draining"] => {
                    pool_edits.entry(name).or_default().draining = Some(true);
                }
                ["pool", name, "maintenance"] => {
                    pool_edits.entry(name).or_default().maintenance = Some(true);
                }
                ["pool", name, "paused", seconds] => {
                    pool_edits.entry(name).or_default().pause_s = seconds.parse().ok();
                }
                ["pool", name, "drained"] => drained_pools.push(*name),
                ["endpoint", name] => endpoints.extend(PoolName::endpoint(name)),
                ["adaptive", pool, limit] => {
                    if let (Some(pool), Ok(limit)) = (snapshot.pools.get(*pool), limit.parse()) {
                        pool.live.set_adaptive_limit(limit);
                    }
                }
                _ => {}
            }
        }
        // After the replay of health states, which it corrects.
        self.resume_members(&members::parse(&records));
        budgets::inherit(&snapshot, &records, uptime());
        bans::inherit(self.bans(), &records);
        totals::inherit(self, &records);
        self.expect_agents(&endpoints);
        // Only now do the pools of endpoints exist.
        for (pool, edit) in pool_edits {
            let _ = self.targets().edit_pool(pool, edit);
        }
        for pool in drained_pools {
            let _ = self.targets().end_affinity(pool, None);
        }
    }

    /// A health state is inherited by replaying the outcome that caused it, so that the rules of
    /// the new configuration apply.
    fn inherit_target(&self, pool: &Pool, target: &Target, what: &[&str]) {
        let observe = |outcome| self.health().handle(pool.name().as_str(), &[(target.id, outcome)]);
        let set_admin_state = |admin_state| {
            let edit = TargetEdit { admin_state: Some(admin_state), ..TargetEdit::default() };
            // It fails only if the target has just gone.
            let _ = self.targets().edit(pool.name().as_str(), &target.address, edit);
        };
        let is_probed = pool.config.health.is_some();
        let streak = pool.config.failures_in_a_row().into();
        match *what {
            ["up"] if is_probed => observe(Outcome::ProbeOk),
            ["up"] => {
                target.live.prove();
                self.health().handle_report(&TargetReport {
                    pool: pool.name().clone(),
                    target: target.id,
                    observation: Observation::FirstSuccess,
                });
            }
            ["down", reason] if is_probed => {
                observe(Outcome::ProbeFailed(reason.parse().unwrap_or(Reason::ProbeFailed)));
            }
            ["failed", reason] => match reason.parse() {
                Ok(Reason::ConnectErrors) => observe(Outcome::ConnectErrors(streak)),
                Ok(Reason::BrokenAnswers) => observe(Outcome::BrokenResponses(streak)),
                _ => {}
            },
            ["primary"] => self.select_primary(pool.name().as_str(), target.id),
            ["draining"] => set_admin_state(AdminState::Draining),
            ["drained"] => {
                drop(self.targets().end_affinity(pool.name().as_str(), Some(&target.address)));
            }
            ["disabled"] => set_admin_state(AdminState::Disabled),
            ["counts", sums] => {
                let counters = target.live.inherited.get_or_init(|| {
                    let counters = Box::<TargetCounters>::default();
                    // None of the inherited requests is in flight here, however many have started.
                    counters.ended.add(i64::MAX.cast_unsigned());
                    counters
                });
                counters.set(sums);
            }
            _ => {}
        }
    }
}
