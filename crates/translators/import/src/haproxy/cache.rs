//! The `cache` sections, and the actions `cache-use` and `cache-store`.

use crate::draft::DraftConfig;
use crate::statement::{Line, Status};
use crate::table::Table;
use crate::values::number;

/// The actions that apply to a request. Its route gets a cache only if both do.
#[derive(Default)]
pub(super) struct CacheActions {
    used: Option<Line>,
    stored: Option<Line>,
}

impl CacheActions {
    /// `holds`: whether its condition does, if that is known.
    pub(super) fn add(&mut self, action: &Line, holds: Option<bool>) {
        match holds {
            Some(true) if action.is("* cache-use") => self.used = Some(action.clone()),
            Some(true) => self.stored = Some(action.clone()),
            Some(false) => {}
            None => action.note(
                Status::Required,
                "routes do not support this condition, so nothing is cached",
            ),
        }
    }

    pub(super) fn translate(&self, sections: &[Line], route: &mut Table) {
        let (Some(used), Some(stored)) = (&self.used, &self.stored) else { return };
        let is_named =
            |head: &&Line| head.word(1) == used.word(2) && head.word(1) == stored.word(2);
        let Some(section) = sections.iter().find(is_named) else {
            return used.note(Status::Missing, "no cache with this name stores these responses");
        };

        let mut keys = Table::default();
        keys.cite(stored);
        for line in section.all("max-object-size") {
            if let Some(bytes @ 1..) = number(line.word(1)) {
                keys.set(key!("cache.max_bytes"), bytes, line);
            }
        }
        route.set_cache(&keys, used);
    }
}

/// All sections become one store.
pub(super) fn translate_sections(sections: &[Line], draft: &mut DraftConfig) {
    let mut total_mib = 0;
    for section in sections {
        section.note(
            Status::Changed,
            "a response of any status that states a lifetime is stored for that whole lifetime; to store other responses, set `cache.ttl`",
        );

        for line in section.children() {
            match line.words()[..] {
                ["total-max-size", size] if let Some(mib @ 1..=4095) = number(size) => {
                    total_mib += mib;
                    draft.top.set(key!("cache.memory"), format!("{total_mib}MiB"), line);
                }
                ["max-object-size", _] => {}
                ["process-vary", "on"] => {
                    line.note(Status::Unneeded, "the cache always does this");
                }
                _ => line.note(Status::Missing, "the cache has no such setting"),
            }
        }
    }
}
