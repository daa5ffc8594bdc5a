//! Counts for a few keys.

/// Counts by key, sorted by key. Most tallies have one to ten keys, for which a map is too large.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Tally<K>(Vec<(K, u64)>);

impl<K> Default for Tally<K> {
    fn default() -> Self {
        Self(Vec::new())
    }
}

impl<K: Ord + Copy> Tally<K> {
    /// Adds `count` to the count of `key`.
    pub fn add(&mut self, key: K, count: u64) {
        match self.0.binary_search_by_key(&key, |(known, _)| *known) {
            Ok(index) => self.0[index].1 = self.0[index].1.saturating_add(count),
            Err(index) if count > 0 => self.0.insert(index, (key, count)),
            Err(_) => {}
        }
    }

    /// Adds all counts of another tally.
    pub fn add_all(&mut self, other: &Self) {
        for (key, count) in other.iter() {
            self.add(key, count);
        }
    }

    /// The keys in ascending order, with their counts.
    pub fn iter(&self) -> impl Iterator<Item = (K, u64)> {
        self.0.iter().copied()
    }

    /// The sum over all keys.
    pub fn total(&self) -> u64 {
        self.count(|_| true)
    }

    /// The sum over the keys that match.
    pub fn count(&self, matches: impl Fn(K) -> bool) -> u64 {
        let matching = self.iter().filter(|(key, _)| matches(*key));
        matching.fold(0, |sum, (_, count)| sum.saturating_add(count))
    }

    /// The matching key with the highest count.
    pub fn most_frequent(&self, matches: impl Fn(K) -> bool) -> Option<(K, u64)> {
        self.iter().filter(|(key, _)| matches(*key)).max_by_key(|(_, count)| *count)
    }
}
