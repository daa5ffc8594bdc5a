//! Decompressed fields.

use super::table::ENTRY_OVERHEAD;

/// Memory for the fields of one head at a time. One is enough for all connections of a thread.
#[derive(Debug, Default)]
pub struct FieldList {
    /// Names and values, one after the other.
    pub bytes: Vec<u8>,
    /// For each field, where its name and its value end.
    pub offsets: Vec<(usize, usize)>,
}

impl FieldList {
    /// The names and values.
    pub fn pairs(&self) -> FieldIter<'_> {
        FieldIter { bytes: &self.bytes, at: 0, offsets: self.offsets.iter() }
    }

    /// The size as SETTINGS_MAX_HEADER_LIST_SIZE counts it (RFC 9113 §6.5.2).
    pub fn size(&self) -> usize {
        self.bytes.len() + ENTRY_OVERHEAD * self.offsets.len()
    }

    /// The [size](Self::size) if all cookie crumbs were one field (RFC 9113 §8.2.3).
    #[cold]
    pub fn size_with_joined_cookies(&self) -> usize {
        const SAVED_PER_CRUMB: usize = ENTRY_OVERHEAD + "cookie".len() - "; ".len();
        let crumbs = self.pairs().filter(|(name, _)| *name == b"cookie").count();
        self.size() - SAVED_PER_CRUMB * crumbs.saturating_sub(1)
    }
}

/// The names and values of fields, in order.
#[derive(Debug, Clone)]
pub struct FieldIter<'f> {
    bytes: &'f [u8],
    at: usize,
    offsets: std::slice::Iter<'f, (usize, usize)>,
}

impl<'f> Iterator for FieldIter<'f> {
    type Item = (&'f [u8], &'f [u8]);

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        let &(name, value) = self.offsets.next()?;
        let at = std::mem::replace(&mut self.at, value);
        Some((&self.bytes[at..name], &self.bytes[name..value]))
    }
}
