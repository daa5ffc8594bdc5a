//! The start times of cumulative series. A start time must change exactly when its count restarts,
//! which some series do in a reload or an upgrade, and others do not.

use std::collections::HashMap;

/// How many series fit into one record of the upgrade state.
const SERIES_PER_RECORD: usize = 500;

/// What has been exported so far. Times are nanoseconds since 1970.
#[derive(Debug, Default)]
pub struct MetricHistory {
    /// `service.instance.id`, which an upgrade keeps.
    instance: String,
    /// The start time of a series that appears or restarts; `None` if it is unknown.
    next_start: Option<u64>,
    /// By a hash of name and labels.
    series: HashMap<u64, Series>,
    /// While an export is in progress, the series that it has not yet contained.
    previous: HashMap<u64, Series>,
    is_inherited: bool,
}

#[derive(Debug, Clone, Copy)]
struct Series {
    start: u64,
    value: f64,
}

impl MetricHistory {
    /// Names the process and its start, unless it continues the counts of another. If that one has
    /// passed no history, the start of its counts is unknown.
    pub fn begin(&mut self, instance: String, started: u64) {
        if self.instance.is_empty() {
            self.instance = instance;
            self.next_start = (!self.is_inherited).then_some(started);
        }
    }

    /// See [`MetricHistory::begin`].
    pub fn instance(&self) -> &str {
        &self.instance
    }

    /// Records for the new process in an upgrade.
    pub fn records(&self) -> Vec<String> {
        let line =
            |(key, series): (&u64, &Series)| format!("{key} {} {}", series.start, series.value);
        let lines: Vec<_> = self.series.iter().map(line).collect();
        let chunks = lines.chunks(SERIES_PER_RECORD);
        let mut records: Vec<_> =
            chunks.map(|some| format!("otlp-series\n{}", some.join("\n"))).collect();
        records.extend(self.next_start.map(|start| format!("otlp\n{}\n{start}", self.instance)));
        records
    }

    /// Takes a record of the old process, of any kind.
    pub fn inherit(&mut self, record: &str) {
        self.is_inherited = true;
        let series = |line: &str| {
            let mut words = line.split(' ');
            let key: u64 = words.next()?.parse().ok()?;
            let start = words.next()?.parse().ok()?;
            Some((key, Series { start, value: words.next()?.parse().ok()? }))
        };
        let mut lines = record.split('\n');
        match lines.next() {
            Some("otlp") => {
                lines.next().unwrap_or_default().clone_into(&mut self.instance);
                self.next_start = lines.next().and_then(|start| start.parse().ok());
            }
            Some("otlp-series") => self.series.extend(lines.filter_map(series)),
            _ => {}
        }
    }

    pub(crate) fn begin_export(&mut self) {
        self.previous = std::mem::take(&mut self.series);
    }

    /// The start time of a series with this value. `now` stands for an unknown one, as in OTLP.
    pub(crate) fn start_of(&mut self, series: &str, value: f64, now: u64) -> u64 {
        // FNV-1a, since the next version must get the same hash.
        let mix = |hash: u64, byte| (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3);
        let key = series.bytes().fold(0xcbf2_9ce4_8422_2325, mix);
        let continued = self.previous.get(&key).filter(|known| value >= known.value);
        let start = continued.map(|known| known.start).or(self.next_start).unwrap_or(now).min(now);
        self.series.insert(key, Series { start, value });
        start
    }

    pub(crate) fn end_export(&mut self, now: u64) {
        self.previous = HashMap::new();
        self.next_start = Some(now.saturating_add(1));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn export(history: &mut MetricHistory, now: u64, values: &[(&str, f64)]) -> Vec<u64> {
        history.begin_export();
        let starts =
            values.iter().map(|(name, value)| history.start_of(name, *value, now)).collect();
        history.end_export(now);
        starts
    }

    #[test]
    fn a_start_time_changes_only_if_its_count_restarts() {
        let mut old = MetricHistory::default();
        old.begin("old".into(), 5);
        assert_eq!(export(&mut old, 10, &[("a", 3.0), ("b", 3.0), ("c", 3.0)]), [5, 5, 5]);
        assert_eq!(export(&mut old, 20, &[("a", 4.0), ("b", 1.0)]), [5, 11]);
        let mut new = MetricHistory::default();
        old.records().iter().for_each(|record| new.inherit(record));
        new.begin("new".into(), 25);
        assert_eq!(export(&mut new, 30, &[("a", 4.0), ("b", 1.0), ("c", 9.0)]), [5, 11, 21]);
        assert_eq!(new.instance(), "old");
    }

    #[test]
    fn counts_from_a_process_without_a_history_have_an_unknown_start() {
        let mut history = MetricHistory::default();
        history.inherit("listener\nweb\nrequests=7");
        history.begin("new".into(), 25);
        assert_eq!(export(&mut history, 30, &[("a", 7.0)]), [30]);
        assert_eq!(export(&mut history, 40, &[("a", 8.0)]), [30]);
    }
}
