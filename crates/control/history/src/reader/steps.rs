//! Fits a period to the rows of the totals that are still kept.

use std::ops::Range;

use super::kept_rows::KeptRows;
use crate::totals::{DAY_S, RESOLUTIONS};

/// The lengths that a step of a chart may have.
const STEPS_S: [u64; 7] = [60, 300, 600, 3_600, 4 * 3_600, DAY_S, 7 * DAY_S];
const MAX_STEPS: u64 = 200;

/// A span of time.
#[derive(Debug, Clone, Copy)]
pub struct Period {
    /// Where it begins.
    pub start: PeriodStart,
    /// Its end in milliseconds since the Unix epoch; `None` for now.
    pub until_ms: Option<u64>,
}

/// Where a period begins.
#[derive(Debug, Clone, Copy)]
pub enum PeriodStart {
    /// This many seconds before its end, rounded down to a step of the chart.
    Before(u64),
    /// At this second since the Unix epoch. Both ends move to the nearest boundary between rows.
    At(u64),
}

/// A period, divided into the steps of a chart.
#[derive(Debug, Clone, Copy)]
pub(super) struct Steps {
    pub(super) from_s: u64,
    pub(super) until_ms: u64,
    /// The end of the row in which the period ends.
    pub(super) end_s: u64,
    pub(super) step_s: u64,
}

/// Consecutive rows of one length.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct RowSpan {
    pub(super) row_s: u64,
    pub(super) times_s: Range<u64>,
}

impl Steps {
    pub(super) fn new(period: Period, kept: KeptRows) -> Self {
        let until_ms = period.until_ms.unwrap_or(kept.now_ms);
        match period.start {
            PeriodStart::Before(length_s) => Self::before(until_ms, length_s, kept),
            PeriodStart::At(from_s) => Self::between(from_s, until_ms, kept),
        }
    }

    pub(super) fn count(self) -> usize {
        (self.until_ms - self.from_s * 1_000).div_ceil(self.step_s * 1_000) as usize
    }

    pub(super) fn index_of(self, time_ms: u64) -> usize {
        ((time_ms / 1_000).saturating_sub(self.from_s) / self.step_s) as usize
    }

    pub(super) fn times_s(self) -> Range<u64> {
        self.from_s..self.end_s
    }

    /// The rows of the period. None of them lies in two steps.
    pub(super) fn rows(self) -> Vec<RowSpan> {
        rows_of(self.times_s(), |row_s| {
            self.step_s.is_multiple_of(row_s) && self.from_s.is_multiple_of(row_s)
        })
    }

    /// The period before. If its first rows have expired, it is moved back rather than made longer.
    pub(super) fn previous_s(self, kept: KeptRows) -> Range<u64> {
        let length_s = self.end_s - self.from_s;
        let wanted_s = self.from_s.saturating_sub(length_s);

        let from_s = wanted_s - wanted_s % first_row_s(wanted_s, kept);
        let until_s = from_s + length_s;
        from_s..nearest(until_s, last_row_s(from_s..until_s, kept))
    }

    fn before(until_ms: u64, length_s: u64, kept: KeptRows) -> Self {
        let wanted_s = (until_ms / 1_000).saturating_sub(length_s);
        let shortest_s = shortest_step(length_s);
        let step_s = shortest_s.max(first_row_s(wanted_s - wanted_s % shortest_s, kept));

        let from_s = wanted_s - wanted_s % step_s;
        let until_s = until_ms.div_ceil(1_000);
        let end_s = until_s.next_multiple_of(last_row_s(from_s..until_s, kept));
        Self { from_s, until_ms, end_s, step_s }
    }

    fn between(wanted_s: u64, until_ms: u64, kept: KeptRows) -> Self {
        let now_ms = kept.now_ms;
        let now_s = now_ms / 1_000;
        let row_s = first_row_s(wanted_s, kept);
        let from_s = nearest(wanted_s, row_s);

        let until_s = (until_ms / 1_000).max(from_s + row_s);
        let last_s = nearest(until_s, last_row_s(from_s..until_s, kept));

        // A period that has not ended yet is compared with one that is as long as its past part.
        let end_s = if until_ms >= now_ms { (now_s + 1).next_multiple_of(60) } else { last_s };
        let end_s = end_s.max(from_s + 60);
        let until_ms = (end_s * 1_000).min(now_ms).max(from_s * 1_000);
        Self { from_s, until_ms, end_s, step_s: shortest_step(end_s - from_s).max(row_s) }
    }
}

/// The fewest rows of the allowed lengths that cover these times.
pub(super) fn rows_of(times_s: Range<u64>, is_allowed: impl Fn(u64) -> bool) -> Vec<RowSpan> {
    let mut spans: Vec<RowSpan> = Vec::new();
    let mut start = times_s.start;

    while start < times_s.end {
        let fits = |row_s: &u64| {
            is_allowed(*row_s) && start.is_multiple_of(*row_s) && start + row_s <= times_s.end
        };
        let row_s = RESOLUTIONS.iter().map(|rows| rows.seconds).rfind(fits).unwrap_or(60);

        match spans.last_mut() {
            Some(last) if last.row_s == row_s => last.times_s.end += row_s,
            _ => spans.push(RowSpan { row_s, times_s: start..start + row_s }),
        }
        start += row_s;
    }
    spans
}

/// The length of the shortest rows that reach back to this time.
fn first_row_s(time_s: u64, kept: KeptRows) -> u64 {
    let found =
        RESOLUTIONS.iter().find(|rows| kept.has_row(**rows, time_s - time_s % rows.seconds));
    found.map_or(DAY_S, |rows| rows.seconds)
}

/// The length of the shortest rows with which these times can end. They must reach back to the end of
/// the last longer row.
fn last_row_s(times_s: Range<u64>, kept: KeptRows) -> u64 {
    let Range { start, end } = times_s;
    let mut pairs = RESOLUTIONS.iter().zip(&RESOLUTIONS[1..]);
    let found =
        pairs.find(|(rows, longer)| kept.has_row(**rows, start.max(end - end % longer.seconds)));
    found.map_or(DAY_S, |(rows, _)| rows.seconds)
}

fn nearest(time_s: u64, row_s: u64) -> u64 {
    (time_s + row_s / 2) / row_s * row_s
}

fn shortest_step(length_s: u64) -> u64 {
    STEPS_S.into_iter().find(|step_s| length_s <= step_s * MAX_STEPS).unwrap_or(7 * DAY_S)
}
