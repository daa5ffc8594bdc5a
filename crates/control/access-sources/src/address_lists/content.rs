//! Puts the result of a read into use, and reports what is wrong with it.

use evenkeel_config::{AddressRanges, Live};
use tracing::{debug, info, warn};

use crate::document::DocumentError;

/// Content that can be used.
pub(super) struct Update<T> {
    pub(super) content: T,
    /// What was left out of the content.
    pub(super) skipped: Option<String>,
}

/// Logs only changes.
pub(super) fn record<T>(title: &str, live: &Live<T>, result: Result<Update<T>, DocumentError>) {
    let (problem, effect) = match result {
        Ok(Update { content, skipped }) => {
            live.set(content);
            debug!("{title}: refreshed");
            (skipped, "the other lines are used")
        }
        Err(error) if live.is_known() => {
            (Some(error.message), "its last valid content stays in use")
        }
        Err(error) => (Some(error.message), "a rule with it rejects every client"),
    };

    if live.set_error(problem.clone()) {
        match problem {
            Some(problem) => warn!("{title}: {problem}; {effect}"),
            None => info!("{title}: it can be read again"),
        }
    }
}

/// Warns if a list that had `before` entries has lost most of them. An empty list has its own reports.
pub(super) fn warn_of_loss(title: &str, live: &Live<AddressRanges>, before: usize) {
    let now = live.with(AddressRanges::entries).unwrap_or(0);
    if now > 0 && 2 * now < before {
        warn!("{title}: it has shrunk from {before} to {now} entries; the shorter list is in use");
    }
}
