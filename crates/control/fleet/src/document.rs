//! The one document that all nodes of a fleet follow. Has no clock and does no I/O.

use std::collections::{BTreeMap, BTreeSet};

use evenkeel_config::{Config, JsonBudget};
use evenkeel_deploy::{deployed_of_json, deployed_to_json};
use evenkeel_state::{AdminState, DeployedPools, DeployedTargets, PoolEdit, continued_deployments};
use serde::de::{DeserializeOwned, Error as _};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::error::FormatError;

/// The version of every value in etcd, and of the local copy.
const VERSION: u64 = 1;
/// etcd accepts requests of 1.5 MiB by default, and JSON escapes some characters.
pub(crate) const MAX_CONFIG_BYTES: usize = 1 << 20;

/// A field that this release does not know may be a rule, so it makes the document unreadable.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Document {
    /// Chosen with the first revision. It tells a restored backup from another fleet's document.
    pub(crate) lineage: String,
    /// Differs for each write.
    pub(crate) id: String,
    pub(crate) revision: u64,
    /// In milliseconds since 1970, and greater than that of the previous revision. Unlike the
    /// revision, it also orders writes before and after a restore.
    pub(crate) written_ms: u64,
    /// The shared configuration, as TOML.
    pub(crate) config: String,
    /// The `id` and the `revision` of the write that has last changed it.
    pub(crate) config_id: String,
    pub(crate) config_revision: u64,
    /// Only the pools that differ from the default.
    pub(crate) pools: BTreeMap<String, PoolState>,
    pub(crate) deployments: DeployedById,
}

pub(crate) type DeployedById = BTreeMap<String, Deployed>;

/// What operators have set for a pool.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct PoolState {
    pub(crate) draining: bool,
    pub(crate) maintenance: bool,
    pub(crate) pause_s: u16,
    pub(crate) ends_affinity: bool,
    /// The targets that are not enabled, by address.
    pub(crate) targets: BTreeMap<String, TargetState>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct TargetState {
    /// Otherwise it is draining.
    pub(crate) disabled: bool,
    pub(crate) ends_affinity: bool,
}

/// The result of a pool's last deployment.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Deployed {
    pub(crate) id: String,
    /// The time for draining is over, so the connections of the old targets are closed.
    pub(crate) closes_old: bool,
    #[serde(serialize_with = "write_targets", deserialize_with = "read_targets")]
    pub(crate) targets: DeployedTargets,
}

impl Document {
    /// The next revision, with the same content.
    pub(crate) fn successor(&self, id: String, now_ms: u64) -> Self {
        let lineage = if self.revision == 0 { id.clone() } else { self.lineage.clone() };
        let written_ms = now_ms.max(self.written_ms.saturating_add(1));
        Self { lineage, id, revision: self.revision.saturating_add(1), written_ms, ..self.clone() }
    }

    /// Whether a store with this document has lost a write that the node has seen.
    pub(crate) fn is_newer_than(&self, stored: Option<&Self>) -> bool {
        stored
            .is_none_or(|other| other.lineage == self.lineage && other.written_ms < self.written_ms)
    }

    /// Whether a node that has `own` must follow this document instead.
    pub(crate) fn replaces(&self, own: Option<&Self>) -> bool {
        own.is_none_or(|own| own.id != self.id && !own.is_newer_than(Some(self)))
    }

    /// Lets the states of pools follow them from the `old` configuration into the `new` one.
    pub(crate) fn rename_pools(&mut self, old: &Config, new: &Config) {
        let pools = old.pools.iter().map(|pool| &pool.name);
        let pools = pools.filter(|name| self.pools.contains_key(name.as_str()));
        let names = evenkeel_state::follow_pools(old, new, pools);

        for (name, state) in std::mem::take(&mut self.pools) {
            if let Some(Some(new_name)) = names.get(name.as_str()) {
                self.pools.insert(new_name.to_string(), state);
            }
        }
    }

    /// Sets the shared configuration, which loads as `loaded`, and drops what does not apply to it.
    pub(crate) fn set_config(&mut self, text: String, loaded: &Config) {
        self.config = text;
        self.config_id.clone_from(&self.id);
        self.config_revision = self.revision;

        let before = std::mem::take(&mut self.deployments);
        self.add_deployments(&before, loaded);

        let pools: BTreeMap<_, _> =
            loaded.pools.iter().map(|pool| (pool.name.as_str(), pool)).collect();
        for (name, mut state) in std::mem::take(&mut self.pools) {
            let Some(pool) = pools.get(name.as_str()) else { continue };

            if pool.discover.is_none() {
                let deployed = self.deployments.get(&name).map(|one| &one.targets.targets);
                let targets = deployed.unwrap_or(&pool.targets).iter().map(|one| &one.address);
                let listed: BTreeSet<_> =
                    targets.chain(&pool.emergency).map(ToString::to_string).collect();
                state.targets.retain(|address, _| listed.contains(address));
            }
            self.edit_pool(&name, |own| *own = state);
        }
    }

    /// Adds the deployments that continue in a configuration, for the pools that have none.
    pub(crate) fn add_deployments(&mut self, others: &DeployedById, config: &Config) {
        let all = deployed_pools(others);
        let mut continued = continued_deployments(&all, config);

        for (old_name, name) in evenkeel_state::follow_renames(&all, config) {
            if let (Some(old), Some(targets)) =
                (others.get(old_name.as_str()), continued.remove(&name))
            {
                let deployed = Deployed { targets, ..old.clone() };
                self.deployments.entry(name.to_string()).or_insert(deployed);
            }
        }
    }

    pub(crate) fn edit_pool<T>(&mut self, pool: &str, edit: impl FnOnce(&mut PoolState) -> T) -> T {
        let mut state = self.pools.remove(pool).unwrap_or_default();
        let result = edit(&mut state);
        if state != PoolState::default() {
            self.pools.insert(pool.to_owned(), state);
        }
        result
    }
}

impl PoolState {
    pub(crate) fn apply(&mut self, edit: PoolEdit) {
        self.draining = edit.draining.unwrap_or(self.draining);
        self.maintenance = edit.maintenance.unwrap_or(self.maintenance);
        self.pause_s = edit.pause_s.unwrap_or(self.pause_s);
        self.ends_affinity &= self.draining;
    }

    pub(crate) fn set_target(&mut self, address: String, state: AdminState) {
        if state == AdminState::Enabled {
            self.targets.remove(&address);
        } else {
            self.targets.entry(address).or_default().disabled = state == AdminState::Disabled;
        }
    }
}

pub(crate) fn deployed_pools(all: &DeployedById) -> DeployedPools {
    all.iter().filter_map(|(name, one)| Some((name.parse().ok()?, one.targets.clone()))).collect()
}

/// Any stored value, with its version.
#[derive(Serialize, Deserialize)]
struct Versioned<T> {
    version: u64,
    content: T,
}

pub(crate) fn encode<T: Serialize>(content: &T) -> Vec<u8> {
    // Cannot fail, since all maps have text keys.
    serde_json::to_vec(&Versioned { version: VERSION, content }).unwrap_or_default()
}

pub(crate) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, FormatError> {
    JsonBudget::for_listings().spend(bytes)?;
    let Versioned { version, content } = serde_json::from_slice(bytes)?;
    if version != VERSION {
        return Err(FormatError::Version(version));
    }
    Ok(serde_json::from_value(content)?)
}

fn write_targets<S: Serializer>(targets: &DeployedTargets, to: S) -> Result<S::Ok, S::Error> {
    deployed_to_json(targets).serialize(to)
}

fn read_targets<'de, D: Deserializer<'de>>(from: D) -> Result<DeployedTargets, D::Error> {
    deployed_of_json(&serde_json::Value::deserialize(from)?).map_err(D::Error::custom)
}

#[cfg(test)]
mod tests {
    use evenkeel_config::{EmptySource, load};

    use super::*;

    const VERSION_1: &str = r#"{"version": 1, "content": {"lineage": "l", "id": "i", "revision": 7,
        "written_ms": 9000, "config": "x", "config_id": "c", "config_revision": 3,
        "pools": {"app": {"draining": false, "maintenance": true, "pause_s": 0, "ends_affinity": false,
            "targets": {"10.0.0.2:80": {"disabled": true, "ends_affinity": false}}}},
        "deployments": {"app": {"id": "d", "closes_old": false, "targets": {"identity": "1f 2e 3d",
            "configured": {"targets": ["10.0.0.1:80"]}, "deployed": {"targets": ["10.0.0.2:80"]}}}}}}"#;

    fn document() -> Document {
        decode(VERSION_1.as_bytes()).unwrap()
    }

    #[test]
    fn version_1_is_read_whole_and_nothing_else_is() {
        assert!(document().pools["app"].targets["10.0.0.2:80"].disabled);
        assert_eq!(decode::<Document>(&encode(&document())).unwrap(), document());

        for (from, to) in
            [(": 1,", ": 2,"), ("\"id\"", "\"rule\": 1, \"id\""), ("3d", "x"), ("}}}}}}", "")]
        {
            decode::<Document>(VERSION_1.replacen(from, to, 1).as_bytes()).expect_err(from);
        }
    }

    #[test]
    fn only_a_later_write_of_the_same_fleet_replaces_a_stored_document() {
        let backup = document();
        // The clock of this writer is behind.
        let lost = backup.successor("a".into(), 5).successor("b".into(), 5);
        let after_restore = backup.successor("c".into(), 10_000);
        let of_other_fleet = Document::default().successor("d".into(), 1);

        assert!(lost.is_newer_than(None) && lost.is_newer_than(Some(&backup)));
        for stored in [&lost, &after_restore, &of_other_fleet] {
            assert!(!lost.is_newer_than(Some(stored)), "{}", stored.id);
        }
    }

    #[test]
    fn the_state_of_a_pool_follows_its_new_name() {
        let [old, new] = ["app", "shop"].map(|pool| {
            let text = format!(
                "listener.a = {{ bind = ':1', protocol = 'tcp', pool = '{pool}' }}
                pool.{pool}.targets = ['10.0.0.1:1']"
            );
            load(&text, "", &EmptySource).unwrap()
        });
        let mut document = document();
        let state = document.pools["app"].clone();

        document.rename_pools(&old, &new);
        assert_eq!(document.pools, BTreeMap::from([("shop".to_owned(), state)]));
    }

    #[test]
    fn a_new_configuration_ends_what_it_does_not_have() {
        let after = |pool: &str, target: &str| {
            let text = format!(
                "listener.a = {{ bind = ':1', protocol = 'tcp', pool = '{pool}' }}
                pool.{pool}.targets = ['{target}']"
            );
            let mut document = document();
            document.set_config(String::new(), &load(&text, "", &EmptySource).unwrap());

            let drained = document.pools.get("app").map(|state| state.targets.len());
            (document.deployments.len(), drained)
        };

        assert_eq!(after("app", "10.0.0.1:80"), (1, Some(1)));
        assert_eq!(after("app", "10.0.0.3:80"), (0, Some(0)));
        assert_eq!(after("other", "10.0.0.3:80"), (0, None));
    }
}
