//! Recognizes a pool in another configuration, in which it may have another name.
//!
//! Its addresses are not enough, since several pools may list the same ones: its *twins*. Nor is its
//! name: a site numbers its pools by position, so a name can pass to a twin.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::fmt;

use evenkeel_balance::hash_bytes;
use evenkeel_config::{Config, Route, Target, conditions_text};
use evenkeel_types::{PoolName, TargetAddr};

use super::sites::own_pool;

/// What tells a pool from its twins. It is stored as hashes, since conditions may hold secrets.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PoolIdentity {
    /// Of its route if it is written within a site, or else of its name.
    key: u64,
    /// Of all routes and listeners that use it; 0 without any.
    uses: u64,
    /// The keys of its twins.
    twins: BTreeSet<u64>,
}

impl PoolIdentity {
    /// That of a pool of this configuration.
    pub fn of(config: &Config, pool: &evenkeel_config::Pool) -> Self {
        PoolIndex::new(config).identity(&pool.name, &pool.targets)
    }

    /// Reads what `Display` has written.
    pub fn parse(text: &str) -> Option<Self> {
        let mut hashes = text.split(' ').map(|word| u64::from_str_radix(word, 16).ok());
        let key = hashes.next()??;
        let uses = hashes.next()??;
        Some(Self { key, uses, twins: hashes.collect::<Option<_>>()? })
    }

    /// Whether both are of the same route of a site, or else of the same name.
    pub fn is_same(&self, other: &Self) -> bool {
        self.key == other.key
    }
}

impl fmt::Display for PoolIdentity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:x} {:x}", self.key, self.uses)?;
        self.twins.iter().try_for_each(|key| write!(f, " {key:x}"))
    }
}

/// For each selected pool that is written within a site, a hash of its route.
pub(crate) fn route_keys(
    config: &Config,
    is_selected: impl Fn(&PoolName) -> bool,
) -> HashMap<&PoolName, u64> {
    let mut keys = HashMap::new();
    for listener in &config.listeners {
        for route in listener.routes() {
            if let Some(pool) = own_pool(route).filter(|pool| is_selected(pool)) {
                keys.insert(pool, hash_route(listener.name.as_str(), route));
            }
        }
    }
    keys
}

/// The pool that belongs to the route with this key now. Routes that differ only in their later hosts
/// have the same key, and are told apart by the `name` that the pool had.
fn pool_of_route<'c>(
    keys: &HashMap<&'c PoolName, u64>,
    name: &str,
    key: u64,
) -> Option<&'c PoolName> {
    let fitting = keys.iter().filter(|(_, own)| **own == key).map(|(pool, _)| *pool);
    fitting.min_by_key(|pool| (pool.as_str() != name, *pool))
}

/// A pool's name without the number that a site adds if an earlier route has that name.
pub(crate) fn name_stem(name: &str) -> &str {
    match name.rsplit_once('_') {
        Some((stem, number)) if number.parse::<u32>().is_ok() => stem,
        _ => name,
    }
}

/// The present name of the pool that had `name` at the route with this key. `None` if that route is
/// gone, and the name has passed to one of its `siblings`.
pub(crate) fn follow_route<'n>(
    keys: &HashMap<&'n PoolName, u64>,
    name: &'n str,
    key: u64,
    siblings: &[u64],
) -> Option<&'n str> {
    if let Some(pool) = pool_of_route(keys, name, key) {
        return Some(pool.as_str());
    }
    let is_taken = keys.iter().any(|(pool, key)| pool.as_str() == name && siblings.contains(key));
    (!is_taken).then_some(name)
}

/// The name in `new` of each of these pools of `old`, or `None` for one that is gone. Unlike a
/// deployment, a pool stays the same when its addresses change.
pub fn follow_pools<'p>(
    old: &Config,
    new: &Config,
    pools: impl Iterator<Item = &'p PoolName>,
) -> HashMap<PoolName, Option<PoolName>> {
    let pools: Vec<_> = pools.filter_map(|name| old.pool(name.as_str())).collect();
    if pools.is_empty() {
        return HashMap::new();
    }
    let [old_keys, new_keys] = [old, new].map(|config| route_keys(config, |_| true));
    let [old_index, new_index] = [old, new].map(PoolIndex::new);

    let mut names = HashMap::new();
    for pool in pools {
        let name = &pool.name;
        let by_route =
            old_keys.get(name).and_then(|key| pool_of_route(&new_keys, name.as_str(), *key));
        let is_taken =
            new_keys.get(name).is_some_and(|key| old_keys.values().any(|one| one == key));
        let by_name = (new.pool(name.as_str()).is_some() && !is_taken).then_some(name);

        // Any other pool that was there before is not this one, even with the same addresses.
        let identity = old_index.identity(name, &pool.targets);
        let by_addresses = new_index
            .find(name, &pool.targets, &identity)
            .filter(|found| old.pool(found.as_str()).is_none());
        names.insert(name.clone(), by_route.or(by_name).or(by_addresses).cloned());
    }
    names
}

/// The pools of a configuration that list their targets.
pub(crate) struct PoolIndex<'c> {
    by_addresses: HashMap<BTreeSet<TargetAddr>, Vec<Entry<'c>>>,
    /// Of all pools, including those with discovery.
    keys: HashSet<u64>,
}

struct Entry<'c> {
    name: &'c PoolName,
    key: u64,
    uses: u64,
}

impl<'c> PoolIndex<'c> {
    pub(crate) fn new(config: &'c Config) -> Self {
        let mut site_keys = HashMap::new();
        let mut uses: HashMap<&PoolName, u64> = HashMap::new();
        for listener in &config.listeners {
            if let Some(pool) = listener.pool() {
                *uses.entry(pool).or_default() ^= hash_bytes(listener.name.as_str().as_bytes());
            }

            for route in listener.routes() {
                let hash = hash_route(listener.name.as_str(), route);
                site_keys.extend(own_pool(route).map(|pool| (pool, hash)));
                route.action.pools().for_each(|pool| *uses.entry(pool).or_default() ^= hash);
            }
        }

        let mut index = Self { by_addresses: HashMap::new(), keys: HashSet::new() };
        for pool in &config.pools {
            let name = &pool.name;
            let key =
                site_keys.remove(name).unwrap_or_else(|| hash_bytes(name.as_str().as_bytes()));
            index.keys.insert(key);

            if pool.discover.is_none() {
                let entry = Entry { name, key, uses: uses.remove(name).unwrap_or(0) };
                index.by_addresses.entry(addresses(&pool.targets)).or_default().push(entry);
            }
        }
        index
    }

    pub(crate) fn identity(&self, name: &PoolName, targets: &[Target]) -> PoolIdentity {
        let mut identity = PoolIdentity::default();
        for entry in self.listing(targets) {
            if entry.name == name {
                identity.key = entry.key;
                identity.uses = entry.uses;
            } else {
                identity.twins.insert(entry.key);
            }
        }

        // Routes that differ only in their later hosts are told apart by name.
        identity.twins.remove(&identity.key);
        identity
    }

    /// The present name of a pool. `None` if it is gone, has other addresses, or could be one of
    /// several.
    pub(crate) fn find(
        &self,
        name: &PoolName,
        targets: &[Target],
        old: &PoolIdentity,
    ) -> Option<&'c PoolName> {
        let only = |fits: &dyn Fn(&Entry<'_>) -> bool| {
            let entries = self.listing(targets).iter();
            let mut found = entries.filter(|one| !old.twins.contains(&one.key) && fits(one));
            found.next().filter(|_| found.next().is_none()).map(|one| one.name)
        };

        let same = only(&|one| one.key == old.key && one.name == name)
            .or_else(|| only(&|one| one.key == old.key))
            .or_else(|| only(&|one| one.uses == old.uses && one.uses != 0));
        if same.is_some() || self.keys.contains(&old.key) {
            return same;
        }

        // Its routes have changed. If its name has too, only the addresses are left, and they prove
        // nothing if there are none, or if a twin is missing as well.
        let is_distinct =
            !targets.is_empty() && old.twins.iter().all(|key| self.keys.contains(key));
        only(&|one| one.name == name).or_else(|| only(&|_| is_distinct))
    }

    fn listing(&self, targets: &[Target]) -> &[Entry<'c>] {
        self.by_addresses.get(&addresses(targets)).map_or(&[], Vec::as_slice)
    }
}

pub(super) fn addresses(targets: &[Target]) -> BTreeSet<TargetAddr> {
    targets.iter().map(|target| target.address.clone()).collect()
}

/// Only the first host counts, so that a new alias changes nothing.
fn hash_route(listener: &str, route: &Route) -> u64 {
    let mut when = route.when.clone();
    when.host = when.host.and_then(|hosts| hosts.entries().first().cloned());
    hash_bytes(format!("{listener} {}", conditions_text(&when)).as_bytes())
}

#[cfg(test)]
mod tests {
    use evenkeel_config::{EmptySource, load};

    use super::*;

    /// Routes of a site as `PATH:METHOD:PORT`, and pools with a route each as `NAME=PATH:PORT`.
    fn config(words: &str) -> Config {
        let mut text = "[listener.web]\nbind = ':80'\nprotocol = 'http'\n[site.'a.test']\nlistener = 'web'\nrespond.status = 404\n".to_owned();
        for word in words.split(' ') {
            let parts: Vec<_> = word.split([':', '=']).collect();
            let [first, second, port] = parts[..] else { panic!("{word}") };
            let targets =
                if port.is_empty() { String::new() } else { format!("'10.0.0.1:{port}'") };

            text += &if word.contains('=') {
                format!(
                    "[[listener.web.route]]\nwhen.path = '/{second}'\npool = '{first}'\n[pool.{first}]\ntargets = [{targets}]\n"
                )
            } else {
                format!(
                    "[[site.'a.test'.route]]\nwhen = {{ path = '/{first}', method = '{second}' }}\ntargets = [{targets}]\n"
                )
            };
        }
        load(&text, "test", &EmptySource).unwrap_or_else(|all| panic!("{}", all.render(false)))
    }

    #[test]
    fn a_pool_is_found_under_its_new_name_and_never_taken_for_another() {
        for (before, after, expected) in [
            ("x:GET:1", "x:PUT:2 x:GET:1", Some("a.test_x_2")),
            ("x:GET:1", "x:PUT:1 x:GET:1", Some("a.test_x_2")),
            ("x:GET:1 x:PUT:1", "x:PUT:1 x:GET:1", Some("a.test_x_2")),
            ("x:GET:1 x:PUT:1", "x:POST:1 x:PUT:1", Some("a.test_x")),
            ("x:GET:1 x:PUT:1", "y:GET:1 x:PUT:1", Some("a.test_y")),
            ("x:GET:1 x:PUT:1", "x:PUT:1", None),
            ("x:GET:1", "x:PUT:1 x:GET:2", None),
            ("x:GET:1", "a=x:1", Some("a")),
            ("a=x:1", "b=y:1", Some("b")),
            ("a=x:1", "b=x:2", None),
            ("a=x:1", "a=x:2 b=y:1", None),
            ("a=x:1", "b=y:1 c=z:1", None),
            ("a=x:1 b=y:1", "c=y:1 d=x:1", Some("d")),
            ("a=x:1 b=y:1", "a=y:1 b=x:1", Some("a")),
            ("a=x:1 b=y:1", "c=y:1", None),
            ("a=x:1 b=y:2", "a=x:2 b=y:1", None),
            ("a=x:", "b=x:", Some("b")),
            ("a=x:", "b=y:", None),
        ] {
            let [old, new] = [before, after].map(config);
            let pool = &old.pools[0];
            let stored = PoolIdentity::of(&old, pool).to_string();

            let identity = PoolIdentity::parse(&stored).unwrap();
            let found = PoolIndex::new(&new).find(&pool.name, &pool.targets, &identity);
            assert_eq!(found.map(PoolName::as_str), expected, "{before} to {after}");
        }
    }
}
