//! Groups pools into applications. Pools with the same `stop` program, or with a container in common,
//! sleep together, since stopping one would cut the work of the others.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use evenkeel_config::{Config, Sleep, SleepContainer};
use evenkeel_types::{PoolName, TargetAddr};

/// Identifies an application across reloads.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) enum ApplicationKey {
    Stop(Vec<String>),
    /// The name of its first container.
    Container(String),
}

#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Application {
    pub(crate) pools: Vec<PoolName>,
    /// The longest of its pools, like `timeout`.
    pub(crate) idle_time: Duration,
    pub(crate) timeout: Duration,
    /// The different programs of its pools.
    pub(crate) start: Vec<Vec<String>>,
    pub(crate) stop: Vec<String>,
    /// In the order in which they start.
    pub(crate) containers: Vec<SleepContainer>,
    /// The IDs of the containers of each pool.
    pub(crate) containers_by_pool: Vec<Vec<String>>,
    /// Its servers in pools that also have others, and so do not sleep.
    pub(crate) other_uses: Vec<(PoolName, TargetAddr)>,
}

pub(crate) fn group(config: &Config) -> HashMap<ApplicationKey, Arc<Application>> {
    let sleeping =
        config.pools.iter().filter_map(|pool| Some((&pool.name, pool.sleep.as_deref()?)));
    let mut applications = group_pools(sleeping);
    for application in applications.values_mut().filter_map(Arc::get_mut) {
        // The addresses of containers are unknown while they are stopped.
        if application.containers.is_empty() {
            application.other_uses = other_uses(config, &application.pools);
        }
    }
    applications
}

fn other_uses(config: &Config, pools: &[PoolName]) -> Vec<(PoolName, TargetAddr)> {
    let own = pools.iter().filter_map(|name| config.pool(name.as_str()));
    let own: HashSet<_> =
        own.flat_map(|pool| &pool.targets).map(|target| &target.address).collect();

    let mut uses = Vec::new();
    for pool in config.pools.iter().filter(|pool| pool.sleep.is_none()) {
        let shared = pool.targets.iter().filter(|target| own.contains(&target.address));
        uses.extend(shared.map(|target| (pool.name.clone(), target.address.clone())));
    }
    uses
}

fn group_pools<'c>(
    pools: impl Iterator<Item = (&'c PoolName, &'c Sleep)>,
) -> HashMap<ApplicationKey, Arc<Application>> {
    let mut applications: HashMap<ApplicationKey, Application> = HashMap::new();
    let mut owners: HashMap<String, ApplicationKey> = HashMap::new();

    for (pool, sleep) in pools {
        let mut merged = Application::default();
        for container in &sleep.containers {
            if let Some(other) = owners.get(&container.id).and_then(|key| applications.remove(key))
            {
                merged.absorb(other);
            }
        }
        merged.absorb(Application::of_pool(pool, sleep));

        let key = merged.key();
        owners.extend(merged.containers.iter().map(|one| (one.id.clone(), key.clone())));
        applications.entry(key).or_default().absorb(merged);
    }
    applications.into_iter().map(|(key, application)| (key, Arc::new(application))).collect()
}

impl Application {
    fn of_pool(pool: &PoolName, sleep: &Sleep) -> Self {
        Self {
            pools: vec![pool.clone()],
            idle_time: sleep.after,
            timeout: sleep.timeout,
            start: if sleep.start.is_empty() { Vec::new() } else { vec![sleep.start.clone()] },
            stop: sleep.stop.clone(),
            containers: sleep.containers.clone(),
            containers_by_pool: vec![sleep.containers.iter().map(|one| one.id.clone()).collect()],
            other_uses: Vec::new(),
        }
    }

    fn key(&self) -> ApplicationKey {
        match self.containers.first() {
            Some(container) => ApplicationKey::Container(container.name.clone()),
            None => ApplicationKey::Stop(self.stop.clone()),
        }
    }

    fn absorb(&mut self, other: Self) {
        self.pools.extend(other.pools);
        self.idle_time = self.idle_time.max(other.idle_time);
        self.timeout = self.timeout.max(other.timeout);
        self.stop = other.stop;
        add_missing(&mut self.start, other.start);
        add_missing(&mut self.containers, other.containers);
        add_missing(&mut self.containers_by_pool, other.containers_by_pool);
    }

    /// What messages call it.
    pub(crate) fn name(&self) -> &str {
        self.pools.first().map_or("", PoolName::as_str)
    }
}

fn add_missing<T: PartialEq>(list: &mut Vec<T>, more: Vec<T>) {
    for item in more {
        if !list.contains(&item) {
            list.push(item);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn groups(pools: &[(&str, &str, &[&str])]) -> Vec<String> {
        let container = |id: &&str| SleepContainer {
            id: (*id).to_owned(),
            name: (*id).to_owned(),
            is_running: true,
        };
        let sleep = |(name, stop, containers): &(&str, &str, &[&str])| {
            let stop = stop.split_whitespace().map(str::to_owned).collect();
            let containers = containers.iter().map(container).collect();
            (PoolName::new(name).unwrap(), Sleep { stop, containers, ..Sleep::default() })
        };
        let pools: Vec<_> = pools.iter().map(sleep).collect();

        let grouped = group_pools(pools.iter().map(|(name, sleep)| (name, sleep)));
        let names = |one: &Arc<Application>| one.pools.iter().map(PoolName::as_str).collect();
        let mut groups: Vec<String> = grouped.values().map(names).collect();
        groups.sort();
        groups
    }

    #[test]
    fn pools_that_share_a_program_or_a_container_are_one_application() {
        let programs = [("a", "stop x", &[][..]), ("b", "stop y", &[]), ("c", "stop x", &[])];
        assert_eq!(groups(&programs), ["ac", "b"]);

        let containers = [
            ("a", "", &["1"][..]),
            ("b", "", &["2"]),
            ("c", "", &["3"]),
            ("d", "", &["1", "2"]),
            ("e", "", &["2"]),
        ];
        assert_eq!(groups(&containers), ["abde", "c"]);
    }
}
