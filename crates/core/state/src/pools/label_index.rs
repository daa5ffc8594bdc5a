//! Finds the targets that have a label, so that building all subsets of a pool is not quadratic.

use std::collections::HashMap;

use evenkeel_types::Labels;

/// The indexes of a pool's targets in ascending order, by the name and the value of a label.
#[derive(Debug, Default)]
pub(crate) struct LabelIndex(HashMap<Box<str>, HashMap<Box<str>, Vec<usize>>>);

impl LabelIndex {
    /// `targets` has the labels of each target.
    pub(crate) fn new<'l>(targets: impl Iterator<Item = &'l Labels>) -> Self {
        let mut index = Self::default();
        for (at, labels) in targets.enumerate() {
            for (name, value) in labels.iter() {
                index.0.entry(name.into()).or_default().entry(value.into()).or_default().push(at);
            }
        }
        index
    }

    /// The targets with the rarest of these labels; `None` if no label is wanted.
    pub(crate) fn candidates(&self, wanted: &Labels) -> Option<&[usize]> {
        let with_label = |(name, value)| {
            let found = self.0.get(name).and_then(|values| values.get(value));
            found.map_or(&[][..], Vec::as_slice)
        };
        wanted.iter().map(with_label).min_by_key(|targets| targets.len())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_targets_with_the_rarest_label_are_candidates() {
        let labels = |pairs: &[(&str, &str)]| Labels::new(pairs.iter().copied()).unwrap();
        let targets = ["a", "b", "a"].map(|shard| labels(&[("shard", shard), ("zone", "west")]));
        let index = LabelIndex::new(targets.iter());

        assert_eq!(index.candidates(&targets[0]), Some(&[0, 2][..]));
        assert_eq!(index.candidates(&labels(&[("zone", "west"), ("shard", "c")])), Some(&[][..]));
        assert_eq!(index.candidates(&Labels::default()), None);
    }
}
