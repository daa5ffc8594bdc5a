//! The files of a busy site that a worker opens by itself.
//!
//! A site has too many paths to keep them all open, and a trip to a disk thread costs more than sending
//! a small file. So a worker keeps what the look-up has found out, and checks for each request that the
//! file is [still the same](evenkeel_disk::KnownFile). Only a new precompressed sibling goes unnoticed for
//! a while, so a worker with few requests does not use this.

use std::collections::HashMap;
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;

use super::body::Content;
use super::lookup::{FoundFile, MAX_SMALL_FILE_BYTES, Representation, Role};

/// How many look-ups within one tick make a worker busy.
const BUSY_LOOKUPS: u32 = 32;
/// At about 1 KiB each.
const MAX_PATHS: usize = 8192;
const MAX_KEY_BYTES: usize = 256;
/// About half a minute. Entries expire one by one, so that they are not all looked up at once.
const LIFETIME_TICKS: u64 = 120;
/// About five seconds. After a shorter pause, a site would have to look all its files up again.
const UNUSED_AFTER_TICKS: u64 = 20;

/// Its keys are those of the [cache](super::cache).
#[derive(Debug, Default)]
pub(super) struct KnownFiles {
    entries: HashMap<Box<[u8]>, Entry>,
    ticks: u64,
    last_busy_tick: u64,
    /// In this tick, and in the previous one.
    lookups: [u32; 2],
}

#[derive(Debug)]
struct Entry {
    role: Role,
    variants: Box<[Arc<Representation>]>,
    last_tick: u64,
}

impl KnownFiles {
    /// Counts a look-up, and makes it if that needs no disk thread. `is_shared`: the result will serve
    /// many requests.
    pub(super) fn open(
        &mut self,
        root: &Path,
        key: &[u8],
        is_shared: bool,
    ) -> Option<FoundFile<Content>> {
        self.lookups[0] = self.lookups[0].saturating_add(1);
        if !self.is_busy() {
            return None;
        }

        let entry = self.entries.get(key).filter(|entry| entry.last_tick >= self.ticks)?;
        let mut variants = Vec::with_capacity(entry.variants.len());
        for variant in &entry.variants {
            let file = variant.known.as_ref()?.open(root)?;
            let content = if is_shared && variant.length <= MAX_SMALL_FILE_BYTES {
                Content::Small(file.read_cached(variant.length as usize)?.into())
            } else {
                Content::Large(Rc::new(file))
            };
            variants.push((Arc::clone(variant), content));
        }
        Some(FoundFile { role: entry.role, variants })
    }

    /// Keeps the result of a disk thread.
    pub(super) fn insert(&mut self, key: &[u8], found: &FoundFile<Content>) {
        self.entries.remove(key);

        // Any other file was chosen because one before it was missing, which is not checked again.
        let is_first_choice =
            found.role == Role::Named || (found.role == Role::Index(0) && key.ends_with(b"/"));
        let has_room = self.entries.len() < MAX_PATHS && key.len() <= MAX_KEY_BYTES;
        let variants = found.variants.iter().map(|(variant, _)| variant);

        if self.is_busy()
            && is_first_choice
            && has_room
            && variants.clone().all(|variant| variant.known.is_some())
        {
            let entry = Entry {
                role: found.role,
                variants: variants.cloned().collect(),
                last_tick: self.ticks + LIFETIME_TICKS,
            };
            self.entries.insert(key.into(), entry);
        }
    }

    pub(super) fn tick(&mut self) {
        if self.is_busy() {
            self.last_busy_tick = self.ticks;
        }
        self.lookups = [0, self.lookups[0]];
        self.ticks += 1;

        if self.ticks.is_multiple_of(LIFETIME_TICKS) {
            self.entries.retain(|_, entry| entry.last_tick >= self.ticks);
            self.entries.shrink_to_fit();
        }
    }

    pub(super) fn is_busy(&self) -> bool {
        self.lookups.iter().any(|count| *count >= BUSY_LOOKUPS)
    }

    /// Whether the worker has not been busy for a while.
    pub(super) fn is_unused(&self) -> bool {
        !self.is_busy() && self.ticks > self.last_busy_tick + UNUSED_AFTER_TICKS
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_short_pause_does_not_make_it_unused() {
        let mut known = KnownFiles::default();
        (0..1000).for_each(|_| known.tick());
        assert!(known.is_unused());

        for _ in 0..BUSY_LOOKUPS {
            assert!(known.open(Path::new("/"), b"unknown", false).is_none());
        }
        for _ in 0..UNUSED_AFTER_TICKS {
            assert!(!known.is_unused());
            known.tick();
        }
        assert!(!known.is_busy());

        (0..2).for_each(|_| known.tick());
        assert!(known.is_unused());
    }
}
