//! Counters by name, for another version of the program, whose cells may be laid out differently.

use std::collections::{BTreeMap, HashMap};

use evenkeel_base::Reason;
use evenkeel_config::Cipher;

use super::{Counter, ListenerCell, TargetCell};

/// Is called with the name of each counter, in two parts.
type Visit<'v> = &'v mut dyn FnMut(&str, &dyn std::fmt::Display, &Counter);

macro_rules! plain {
    ($visit:ident, $cell:expr, $($field:ident)*) => { $($visit(stringify!($field), &"", &$cell.$field);)* };
}

/// A cell whose counts go on in the next process. Those from which gauges are computed do not.
pub(crate) trait Named: 'static {
    fn each(&self, visit: Visit<'_>);

    /// The sums that are not 0, such as `accepted=3 requests=7`.
    fn sums<'c>(cells: impl Iterator<Item = &'c Self>) -> String {
        let mut sums = BTreeMap::<String, u64>::new();
        for cell in cells {
            cell.each(&mut |name, part, counter| {
                if let count @ 1.. = counter.read() {
                    *sums.entry(format!("{name}{part}")).or_default() += count;
                }
            });
        }
        sums.iter().map(|(name, sum)| format!("{name}={sum}")).collect::<Vec<_>>().join(" ")
    }

    /// Sets the counters to such sums. Unknown names are skipped.
    fn set(&self, sums: &str) {
        let sums: HashMap<_, _> = sums.split(' ').filter_map(|sum| sum.split_once('=')).collect();
        self.each(&mut |name, part, counter| {
            if let Some(sum) = sums.get(&*format!("{name}{part}")).and_then(|sum| sum.parse().ok()) {
                counter.raise_to(sum);
            }
        });
    }
}

impl Named for TargetCell {
    fn each(&self, visit: Visit<'_>) {
        plain!(visit, self, started reused bytes_to bytes_from failures connect_errors connects retries failed_calls);
        plain!(visit, self.latency, sum_us);
        numbered(visit, "answers.", &self.answers);
        numbered(visit, "latency.", &self.latency.buckets);
    }
}

impl Named for ListenerCell {
    fn each(&self, visit: Visit<'_>) {
        plain!(visit, self, accepted http2 requests bytes_in bytes_out compressed_from compressed_to);
        plain!(visit, self, panics accept_errors copies copies_skipped);
        plain!(visit, self.handshakes, worked_us);
        numbered(visit, "handshakes.", self.handshakes.done.as_flattened());
        for (cipher, counter) in Cipher::ALL.iter().zip(&self.handshakes.ciphers) {
            visit("cipher.", &cipher.code(), counter);
        }
        for reason in Reason::ALL {
            visit("connections.", reason, &self.connection_ends.0[*reason as usize]);
            visit("requests.", reason, &self.request_ends.0[*reason as usize]);
        }
    }
}

fn numbered(visit: Visit<'_>, name: &str, counters: &[Counter]) {
    counters.iter().enumerate().for_each(|(index, counter)| visit(name, &index, counter));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sums_are_set_by_name_however_often_they_are_told() {
        let [one, other, next] = [(); 3].map(|()| ListenerCell::default());
        one.requests.add(2);
        other.requests.add(3);
        other.request_ends.count(Reason::NoTarget);
        let sums = ListenerCell::sums([&one, &other].into_iter());
        assert_eq!(sums, "requests=5 requests.no-target=1");
        next.set(&sums);
        next.set(&format!("of_a_later_version=9 {sums}"));
        assert_eq!(ListenerCell::sums([&next].into_iter()), sums);
    }
}
