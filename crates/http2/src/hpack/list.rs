//! Decompressed fields.

use super::table::OVERHEAD;

/// Memory for the fields of one head at a time. One is enough for all connections of a thread.
#[derive(Debug, Default)]
pub struct FieldList {
    /// Names and values, one after the other.
    pub(super) bytes: Vec<u8>,
    /// For each field, where its name and its value end.
    pub(super) ends: Vec<(usize, usize)>,
}

impl FieldList {
    pub(crate) fn pairs(&self) -> Pairs<'_> {
        Pairs { bytes: &self.bytes, at: 0, ends: self.ends.iter() }
    }

    /// The size as SETTINGS_MAX_HEADER_LIST_SIZE counts it (RFC 9113 §6.5.2).
    pub(crate) fn size(&self) -> usize {
        self.bytes.len() + OVERHEAD * self.ends.len()
    }
}

/// The names and values of fields, in order.
#[derive(Debug, Clone)]
pub struct Pairs<'f> {
    bytes: &'f [u8],
    at: usize,
    ends: std::slice::Iter<'f, (usize, usize)>,
}

impl<'f> Iterator for Pairs<'f> {
    type Item = (&'f [u8], &'f [u8]);

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        let &(name, value) = self.ends.next()?;
        let at = std::mem::replace(&mut self.at, value);
        Some((&self.bytes[at..name], &self.bytes[name..value]))
    }
}
