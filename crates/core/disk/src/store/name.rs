//! The name of an object, which is also that of its file.

use std::fmt;
use std::ops::RangeInclusive;

/// The number of subfolders. Each is read into the index as a whole.
pub const SHARDS: usize = 64;

/// Identifies an object for all time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct ObjectName {
    /// A hash that is equal for objects that are removed together.
    pub group: u64,
    /// A hash that is equal for objects that are looked up together.
    pub variant: u64,
    /// Higher for newer objects.
    pub serial: u64,
}

impl ObjectName {
    pub(super) fn parse(text: &str) -> Option<Self> {
        let mut numbers = text.split('-').map(|part| u64::from_str_radix(part, 16).ok());
        let name =
            Self { group: numbers.next()??, variant: numbers.next()??, serial: numbers.next()?? };
        (name.to_string() == text).then_some(name)
    }

    pub(super) fn of_group(group: u64) -> RangeInclusive<Self> {
        Self { group, variant: 0, serial: 0 }..=Self { group, variant: u64::MAX, serial: u64::MAX }
    }
}

impl fmt::Display for ObjectName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}-{:016x}-{:x}", self.group, self.variant, self.serial)
    }
}

pub(super) fn shard_of(group: u64) -> usize {
    (group % SHARDS as u64) as usize
}
