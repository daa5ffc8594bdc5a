//! Records of the last results from name servers, discovery sources and the issuers of tokens. They
//! stay in use until these respond to the new process. Deployed targets are among the records
//! too, since their names must be resolved before the new process serves.

use std::collections::BTreeSet;
use std::sync::Arc;

use evenkeel_config::{
    AddressRanges, DiscoverySource, JwksLocation, Pool, targets_of_json, targets_to_json,
};
use evenkeel_types::{PoolName, TargetAddr};

use crate::orders::GeneratedSecret;
use crate::pools::deployed::{DeployedPools, DeployedTargets};
use crate::pools::identity::PoolIdentity;
use crate::registry::Registry;

/// Followed by a host name and its addresses.
const ADDRESSES: &str = "addresses";
/// Followed by the pool, its source, and the targets in JSON.
const DISCOVERED: &str = "discovered";
/// Followed by the pool, its identity, and its configured and deployed targets in JSON.
const DEPLOYED: &str = "deployed";
/// Followed by the URL, and the key set in JSON.
const KEYS: &str = "keys";
/// Followed by the URLs of a list of addresses, and its networks.
const LIST: &str = "list";
/// Followed by the name of a list of addresses, and the state of its host names in JSON.
const LIST_HOSTS: &str = "list-hosts";
/// Followed by the key of the generated secret, and when it was created.
const SECRET: &str = "secret";

impl Registry {
    /// Records of resolved names, discovered targets and fetched key sets. They may be large, and
    /// may contain secrets.
    pub fn export_lookups(&self) -> Vec<String> {
        let snapshot = self.snapshot();
        let mut records = BTreeSet::new();
        for pool in snapshot.pools.values() {
            if let Some(source) = source_of(&pool.config) {
                let targets = self.read(|store| store.discovered_targets(pool.name().as_str()));
                let json = targets_to_json(&targets, &[]);
                records.insert(format!("{DISCOVERED}\n{}\n{source}\n{json}", pool.name()));
            }
            for target in pool.targets.iter().filter(|target| !target.resolved().is_empty()) {
                if let TargetAddr::Name { host, .. } = &target.address {
                    let addresses = target.resolved().iter().map(|at| at.ip().to_string());
                    let addresses = addresses.collect::<Vec<_>>().join(" ");
                    records.insert(format!("{ADDRESSES}\n{host}\n{addresses}"));
                }
            }
        }
        for (pool, deployed) in &*snapshot.deployed {
            let configured = targets_to_json(&deployed.configured, &[]);
            let targets = targets_to_json(&deployed.targets, &[]);
            let identity = &deployed.identity;
            records.insert(format!("{DEPLOYED}\n{pool}\n{identity}\n{configured}\n{targets}"));
        }
        for set in &snapshot.key_sets {
            if let (JwksLocation::Url(endpoint), Some(keys)) = (&set.source.location, set.keys())
                && let Some(Ok(json)) = keys.json().map(str::from_utf8)
            {
                records.insert(format!("{KEYS}\n{}\n{json}", endpoint.url));
            }
        }
        for list in &snapshot.base.lists {
            if list.has_hosts() {
                records.insert(format!("{LIST_HOSTS}\n{}\n{}", list.name, list.export_hosts()));
            } else if list.file.is_none() {
                records
                    .extend(list.content.with(|all| format!("{LIST}\n{}\n{all}", list.source())));
            }
        }
        let GeneratedSecret { key, created } = &snapshot.secret;
        records.insert(format!("{SECRET}\n{}\n{created}", key.reveal()));
        records.into_iter().collect()
    }

    /// Applies such records, before any source is queried. Returns the pools whose targets came
    /// from another source than they have here.
    pub fn inherit_lookups(&self, records: &[String]) -> Vec<PoolName> {
        let mut changed_sources = Vec::new();
        let mut deployed = DeployedPools::new();
        for record in records {
            match record.splitn(3, '\n').collect::<Vec<_>>()[..] {
                [ADDRESSES, host, addresses] => {
                    let addresses = addresses.split(' ').filter_map(|ip| ip.parse().ok());
                    self.discovery().resolved(host, addresses.collect());
                }
                [DISCOVERED, pool, rest] => {
                    changed_sources.extend(self.inherit_targets(pool, rest));
                }
                [DEPLOYED, pool, lists] => deployed.extend(parse_deployed(pool, lists)),
                [SECRET, key, created] => {
                    if let (Ok(key), Ok(created)) = (key.parse(), created.parse()) {
                        self.orders().adopt_secret(GeneratedSecret { key, created });
                    }
                }
                [KEYS, url, json] => self.inherit_keys(url, json),
                [LIST, source, networks] => self.inherit_list(source, networks),
                [LIST_HOSTS, list, json] => self.inherit_hosts(list, json),
                _ => {}
            }
        }
        self.deployments().resume(deployed);
        self.flush();
        changed_sources
    }

    /// Returns the pool's name if its source has changed.
    fn inherit_targets(&self, pool: &str, source_and_json: &str) -> Option<PoolName> {
        let (before, json) = source_and_json.rsplit_once('\n')?;
        let config = Arc::clone(&self.snapshot().pools.get(pool)?.config);
        let source = source_of(&config)?;
        let targets = targets_of_json(json.as_bytes()).ok().filter(|list| !list.is_empty())?;
        self.discovery().discovered(pool, targets);
        (source != before).then(|| config.name.clone())
    }

    fn inherit_list(&self, source: &str, networks: &str) {
        for list in self.snapshot().base.lists.iter().filter(|list| list.source() == source) {
            if let Ok(ranges) = AddressRanges::parse(networks.as_bytes()) {
                list.content.set(ranges);
            }
        }
    }

    fn inherit_hosts(&self, name: &str, json: &str) {
        let snapshot = self.snapshot();
        let list = snapshot.base.lists.iter().find(|list| list.name.as_str() == name);
        if let Some(list) = list.filter(|list| list.has_hosts()) {
            list.inherit_hosts(json);
        }
    }

    fn inherit_keys(&self, url: &str, json: &str) {
        for set in &self.snapshot().key_sets {
            let location = &set.source.location;
            if matches!(location, JwksLocation::Url(endpoint) if endpoint.url == url)
                && let Ok(keys) = location.read(json.as_bytes())
            {
                set.put(Arc::new(keys));
            }
        }
    }
}

fn parse_deployed(pool: &str, lists: &str) -> Option<(PoolName, DeployedTargets)> {
    let (identity, lists) = lists.split_once('\n')?;
    let identity = PoolIdentity::parse(identity)?;
    let (configured, targets) = lists.split_once('\n')?;
    let configured = targets_of_json(configured.as_bytes()).ok()?;
    let targets = targets_of_json(targets.as_bytes()).ok()?;
    Some((pool.parse().ok()?, DeployedTargets { configured, targets, identity }))
}

/// Identifies a pool's discovery source; `None` if it has none, or its targets are agents.
fn source_of(pool: &Pool) -> Option<String> {
    let source = &pool.discover.as_ref()?.discovery_source;
    let (key, value) = source.key_and_value();
    (!matches!(source, DiscoverySource::Agents(_))).then(|| format!("{key} {value}"))
}
