//! Adds up the counters of several old processes.
//!
//! The last of them sends totals, which include those of the older ones up to its replacement. From
//! then on, the older ones report what their counters have gained.
//!
//! A record has a field on each line. The last field has the sums, and the others are its key. After
//! the total `total\nstalls\n5` and the gain `total\nstalls\n2`, this process applies `total\nstalls\n7`.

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
        let Some((key, sums)) = record.rsplit_once('\n').filter(|(key, _)| is_counter(key)) else {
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
    let earlier: HashMap<_, _> =
        before.iter().filter_map(|record| record.rsplit_once('\n')).collect();

    let mut records = Vec::new();
    for (key, sums) in now.iter().filter_map(|record| record.rsplit_once('\n')) {
        let earlier_sums = earlier.get(key).copied();
        if earlier_sums != Some(sums) {
            records.push(record(key, &difference(sums, earlier_sums.unwrap_or_default())));
        }
    }
    records
}

fn difference(sums: &str, earlier_sums: &str) -> Sums {
    let earlier: HashMap<_, _> = parse(earlier_sums).collect();

    let mut gained = Sums::new();
    for (name, sum) in parse(sums) {
        let earlier_sum = earlier.get(name).copied().unwrap_or(0);
        gained.insert(name.to_owned(), sum.saturating_sub(earlier_sum));
    }
    gained
}

/// Whether a record has sums. Others have state, such as the health of a target.
fn is_counter(key: &str) -> bool {
    let kind = key.split('\n').next();
    let is_of_target = key.ends_with("\ncounts");
    is_of_target || matches!(kind, Some("listener" | "route" | "total"))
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
