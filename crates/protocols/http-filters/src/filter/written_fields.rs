//! The request fields that filters have set.

use std::panic::{RefUnwindSafe, UnwindSafe};
use std::sync::Arc;

use evenkeel_http1::FieldName;
use parking_lot::Mutex;

/// A script could otherwise fill the memory, by setting and removing ever new fields.
const MAX_NAMES: usize = 256;

/// The names of the fields that filters have set in one request. A cache needs them, since a value that
/// a filter vouches for may equal the one that the client has sent.
///
/// Clones share the list. The default value records nothing. Only one thread uses the list, but
/// [`Headers`](super::Headers) was released as `Send` and `Sync`.
#[derive(Debug, Clone, Default)]
pub struct WrittenFields(Option<Arc<Mutex<Vec<String>>>>);

// `Headers` was released with these traits, which the lock lacks.
impl UnwindSafe for WrittenFields {}
impl RefUnwindSafe for WrittenFields {}

impl WrittenFields {
    /// An empty list that records names.
    pub fn recording() -> Self {
        Self(Some(Arc::default()))
    }

    /// Records that a filter has set this field.
    #[inline]
    pub fn insert(&self, name: &str) {
        let Some(names) = &self.0 else { return };
        if !self.contains(FieldName::new(name.as_bytes())) {
            names.lock().push(name.to_ascii_lowercase());
        }
    }

    /// Whether a filter may have set this field.
    pub fn contains(&self, name: FieldName<'_>) -> bool {
        let Some(names) = &self.0 else { return false };
        let names = names.lock();
        names.len() == MAX_NAMES || names.iter().any(|own| name.is(own))
    }
}
