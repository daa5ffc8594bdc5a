//! Tables of labels, such as `{ shard = "a" }`.

use evenkeel_types::Labels;

use crate::prelude::*;

/// The labels under this key; none if it is absent.
pub fn read<T: Table, V>(reader: &Reader<'_, T>, key: Key<T, V>) -> Labels {
    let entries = reader.limited_map(key);
    let valid = entries.iter().filter_map(|(name, item)| {
        let value = item.text_of_entry(name)?;
        let checked = Labels::check(name, value);
        checked.map_err(|error| item.problem(error.to_string(), None)).ok()?;
        Some((*name, value))
    });
    Labels::of_metadata(valid)
}

/// Adds the labels under this key, unless there are none.
pub fn print<T, V>(key: Key<T, V>, labels: &Labels, out: &mut TableEntries) {
    out.pairs(key, &labels.iter().collect::<Vec<_>>());
}
