//! Adds up the counters of several old processes.
//!
//! The last of them sends totals, which include those of the older ones up to its replacement. From
//! then on, the older ones report what their counters have gained.

use std::collections::{BTreeMap, HashMap};

/// The last field of a record: `a=1 b=2`, or a single number. The keys include the `=`.
type Sums = BTreeMap<String, u64>;

/// Both by the fields before the sums.
#[derive(Debug, Default)]
pub(crate) struct InheritedCounters {
    totals: HashMap<String, String>,
    gains: HashMap<String, Sums>,
}

impl InheritedCounters {
    /// Takes any record of the last old process, and returns the one to apply.
    pub(crate) fn with_gains(&mut self, record: &str) -> String {
        let is_counter = |(key, _): &(&str, &str)| {
            key.ends_with("\ncounts")
                || matches!(key.split('\n').next(), Some("listener" | "route" | "total"))
        };
        let Some((key, sums)) = record.rsplit_once('\n').filter(is_counter) else {
            return record.to_owned();
        };
        self.totals.insert(key.to_owned(), sums.to_owned());
        if self.gains.contains_key(key) { self.combined(key) } else { record.to_owned() }
    }

    /// Takes a record of [`gains`], and returns the one to apply.
    pub(super) fn add_gain(&mut self, record: &str) -> Option<String> {
        let (key, sums) = record.rsplit_once('\n')?;
        add(self.gains.entry(key.to_owned()).or_default(), sums);
        Some(self.combined(key))
    }

    fn combined(&self, key: &str) -> String {
        let mut sums = self.gains.get(key).cloned().unwrap_or_default();
        add(&mut sums, self.totals.get(key).map_or("", String::as_str));
        record(key, &sums)
    }
}

/// The difference between two lists of totals.
pub(crate) fn gains(before: &[String], now: &[String]) -> Vec<String> {
    let before: HashMap<_, _> =
        before.iter().filter_map(|record| record.rsplit_once('\n')).collect();
    let gain = |now: &String| {
        let (key, now) = now.rsplit_once('\n').filter(|(key, now)| before.get(key) != Some(now))?;
        let before: HashMap<_, _> = parse(before.get(key).unwrap_or(&"")).collect();
        let gained = parse(now).map(|(name, sum)| {
            (name.to_owned(), sum.saturating_sub(*before.get(name).unwrap_or(&0)))
        });
        Some(record(key, &gained.collect()))
    };
    now.iter().filter_map(gain).collect()
}

fn parse(sums: &str) -> impl Iterator<Item = (&str, u64)> {
    sums.split(' ').filter_map(|sum| {
        let (name, value) = sum.split_at(sum.find('=').map_or(0, |at| at + 1));
        Some((name, value.parse().ok()?))
    })
}

fn add(sums: &mut Sums, more: &str) {
    for (name, value) in parse(more) {
        let sum = sums.entry(name.to_owned()).or_default();
        *sum = sum.saturating_add(value);
    }
}

fn record(key: &str, sums: &Sums) -> String {
    let sums: Vec<_> = sums.iter().map(|(name, sum)| format!("{name}{sum}")).collect();
    format!("{key}\n{}", sums.join(" "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gains_are_added_to_earlier_and_later_totals() {
        let mut counters = InheritedCounters::default();
        counters.with_gains("listener\nweb\na=10");
        let now = ["listener\nweb\na=3 b=1", "total\nstalls\n4"].map(str::to_owned);
        let gained = gains(&["listener\nweb\na=1".to_owned()], &now);
        let applied: Vec<_> = gained.iter().filter_map(|gain| counters.add_gain(gain)).collect();
        assert_eq!(applied, ["listener\nweb\na=12 b=1", "total\nstalls\n4"]);
        assert_eq!(counters.with_gains("total\nstalls\n1"), "total\nstalls\n5");
        assert!(gains(&now, &now).is_empty());
    }
}
