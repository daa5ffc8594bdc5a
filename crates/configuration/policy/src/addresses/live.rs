//! Content that is replaced while the configuration stays the same.

use std::fmt;
use std::sync::{Arc, OnceLock};

use arc_swap::ArcSwapOption;

/// The content of a list or a database. It does not count when configurations are compared.
///
/// A reload keeps the compiled form of unchanged routes, which still refer to the previous
/// configuration. So the new one continues its predecessor, and both see the
/// same content from then on.
pub struct Live<T> {
    own: Arc<Slot<T>>,
    continued: OnceLock<Arc<Slot<T>>>,
}

struct Slot<T> {
    content: ArcSwapOption<T>,
    /// Why the content is missing or out of date.
    error: ArcSwapOption<String>,
}

impl<T> Live<T> {
    pub(crate) fn new(content: Option<Arc<T>>) -> Self {
        let content = ArcSwapOption::new(content);
        Self {
            own: Arc::new(Slot { content, error: ArcSwapOption::empty() }),
            continued: OnceLock::new(),
        }
    }

    /// `None` if there is no content yet.
    #[inline]
    pub fn with<R>(&self, read: impl FnOnce(&T) -> R) -> Option<R> {
        self.slot().content.load().as_deref().map(read)
    }

    /// The content, for a holder that outlasts its replacement.
    pub fn shared(&self) -> Option<Arc<T>> {
        self.slot().content.load_full()
    }

    /// Whether there is any content.
    pub fn is_known(&self) -> bool {
        self.with(|_| ()).is_some()
    }

    /// Replaces the content.
    pub fn set(&self, content: T) {
        self.slot().content.store(Some(Arc::new(content)));
    }

    /// Why the content is missing or out of date.
    pub fn error(&self) -> Option<Arc<String>> {
        self.slot().error.load_full()
    }

    /// Returns whether that is a change.
    pub fn set_error(&self, error: Option<String>) -> bool {
        let error = error.map(Arc::new);
        self.slot().error.swap(error.clone()) != error
    }

    /// Whether both see the same content, now and later.
    pub fn is_same(&self, other: &Self) -> bool {
        Arc::ptr_eq(self.slot(), other.slot())
    }

    /// Takes over from the same source in the previous configuration. What was read with this
    /// configuration replaces the previous content.
    pub(crate) fn continue_from(&self, previous: &Self) {
        if !self.is_same(previous)
            && self.continued.set(Arc::clone(previous.slot())).is_ok()
            && let Some(content) = self.own.content.swap(None)
        {
            self.slot().content.store(Some(content));
            self.set_error(None);
        }
    }

    #[inline]
    fn slot(&self) -> &Arc<Slot<T>> {
        self.continued.get().unwrap_or(&self.own)
    }
}

impl<T> Clone for Live<T> {
    fn clone(&self) -> Self {
        Self { own: Arc::clone(self.slot()), continued: OnceLock::new() }
    }
}

impl<T> PartialEq for Live<T> {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl<T> Eq for Live<T> {}

impl<T> fmt::Debug for Live<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Live(…)")
    }
}
