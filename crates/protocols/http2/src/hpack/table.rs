//! The fields that an index can refer to: first the static ones, then the recent ones, latest first
//! (RFC 7541 §2.3).

use std::collections::VecDeque;

use evenkeel_types::scan::eq_ignore_case;

/// What each field counts besides its name and value, in bytes (§4.1).
pub(super) const ENTRY_OVERHEAD: usize = 32;
/// The size of a table unless settings say otherwise, in bytes.
pub(super) const DEFAULT_TABLE_SIZE: usize = 4096;

const FIRST_DYNAMIC_INDEX: usize = STATIC_TABLE.len() + 1;

/// Appendix A. Indexes count from 1.
#[rustfmt::skip]
pub(super) const STATIC_TABLE: [(&str, &str); 61] = [
    (":authority", ""), (":method", "GET"), (":method", "POST"), (":path", "/"), (":path", "/index.html"),
    (":scheme", "http"), (":scheme", "https"), (":status", "200"), (":status", "204"), (":status", "206"),
    (":status", "304"), (":status", "400"), (":status", "404"), (":status", "500"), ("accept-charset", ""),
    ("accept-encoding", "gzip, deflate"), ("accept-language", ""), ("accept-ranges", ""), ("accept", ""),
    ("access-control-allow-origin", ""), ("age", ""), ("allow", ""), ("authorization", ""), ("cache-control", ""),
    ("content-disposition", ""), ("content-encoding", ""), ("content-language", ""), ("content-length", ""),
    ("content-location", ""), ("content-range", ""), ("content-type", ""), ("cookie", ""), ("date", ""), ("etag", ""),
    ("expect", ""), ("expires", ""), ("from", ""), ("host", ""), ("if-match", ""), ("if-modified-since", ""),
    ("if-none-match", ""), ("if-range", ""), ("if-unmodified-since", ""), ("last-modified", ""), ("link", ""),
    ("location", ""), ("max-forwards", ""), ("proxy-authenticate", ""), ("proxy-authorization", ""), ("range", ""),
    ("referer", ""), ("refresh", ""), ("retry-after", ""), ("server", ""), ("set-cookie", ""),
    ("strict-transport-security", ""), ("transfer-encoding", ""), ("user-agent", ""), ("vary", ""), ("via", ""),
    ("www-authenticate", ""),
];

/// For each length of a name, the places in the static table that have it, as bits.
const PLACES_BY_LENGTH: [u64; 32] = {
    let mut places = [0; 32];
    let mut place = 0;
    while place < STATIC_TABLE.len() {
        places[STATIC_TABLE[place].0.len()] |= 1 << place;
        place += 1;
    }
    places
};

/// The first place of a name in the static table, counted from 0. Case is ignored.
pub(super) fn find_static_name(name: &[u8]) -> Option<usize> {
    let mut places = *PLACES_BY_LENGTH.get(name.len())?;
    let last = name.last()?.to_ascii_lowercase();
    while places != 0 {
        let place = places.trailing_zeros() as usize;
        let known = STATIC_TABLE[place].0.as_bytes();
        if known.last() == Some(&last) && eq_ignore_case(known, name) {
            return Some(place);
        }
        places &= places - 1;
    }
    None
}

/// The dynamic table of one direction. It takes memory only as it fills.
#[derive(Debug)]
pub(super) struct DynamicTable {
    /// Names and values, oldest first. Evicted entries may remain at the front.
    bytes: Vec<u8>,
    /// The latest first.
    fields: VecDeque<TableEntry>,
    size: usize,
    max_size: usize,
}

/// Where a field is in the bytes. They never exceed twice [`DEFAULT_TABLE_SIZE`].
#[derive(Debug, Clone, Copy)]
struct TableEntry {
    at: u16,
    name: u16,
    value: u16,
}

impl DynamicTable {
    /// An empty table of `most` bytes, which must not be more than [`DEFAULT_TABLE_SIZE`].
    pub(super) fn new(max_size: usize) -> Self {
        Self { bytes: Vec::new(), fields: VecDeque::new(), size: 0, max_size }
    }

    pub(super) fn max_size(&self) -> usize {
        self.max_size
    }

    pub(super) fn resize(&mut self, max_size: usize) {
        self.max_size = max_size;
        self.evict(max_size);
    }

    /// The name and value at this index.
    #[inline(always)]
    pub(super) fn field(&self, index: usize) -> Option<(&[u8], &[u8])> {
        match STATIC_TABLE.get(index.checked_sub(1)?) {
            Some((name, value)) => Some((name.as_bytes(), value.as_bytes())),
            None => self.fields.get(index - FIRST_DYNAMIC_INDEX).map(|entry| self.read(*entry)),
        }
    }

    /// The index of this field among the recent ones.
    pub(super) fn find(&self, name: &[u8], value: &[u8]) -> Option<usize> {
        let place = self.fields.iter().position(|entry| self.is_entry(*entry, name, value))?;
        Some(FIRST_DYNAMIC_INDEX + place)
    }

    /// Whether this field is the recent one with this index.
    #[inline]
    pub(super) fn has_at(&self, index: usize, name: &[u8], value: &[u8]) -> bool {
        let entry = index.checked_sub(FIRST_DYNAMIC_INDEX).and_then(|place| self.fields.get(place));
        entry.is_some_and(|entry| self.is_entry(*entry, name, value))
    }

    #[inline(always)]
    fn is_entry(&self, entry: TableEntry, name: &[u8], value: &[u8]) -> bool {
        (usize::from(entry.value), usize::from(entry.name)) == (value.len(), name.len())
            && self.read(entry) == (name, value)
    }

    /// Adds a field and evicts old ones. One that does not fit empties the table (§4.4).
    pub(super) fn add(&mut self, name: &[u8], value: &[u8]) {
        let size = name.len() + value.len() + ENTRY_OVERHEAD;
        self.evict(self.max_size.saturating_sub(size));
        if size > self.max_size {
            return;
        }
        let evicted = self.fields.back().map_or(self.bytes.len() as u16, |oldest| oldest.at);
        if 2 * usize::from(evicted) > self.bytes.len() {
            self.bytes.drain(..usize::from(evicted));
            self.fields.iter_mut().for_each(|entry| entry.at -= evicted);
        }
        let at = self.bytes.len() as u16;
        self.fields.push_front(TableEntry {
            at,
            name: name.len() as u16,
            value: value.len() as u16,
        });
        self.bytes.extend_from_slice(name);
        self.bytes.extend_from_slice(value);
        self.size += size;
    }

    fn evict(&mut self, down_to: usize) {
        while self.size > down_to
            && let Some(oldest) = self.fields.pop_back()
        {
            self.size -= usize::from(oldest.name + oldest.value) + ENTRY_OVERHEAD;
        }
    }

    fn read(&self, TableEntry { at, name, value }: TableEntry) -> (&[u8], &[u8]) {
        self.bytes[usize::from(at)..usize::from(at + name + value)].split_at(usize::from(name))
    }
}
