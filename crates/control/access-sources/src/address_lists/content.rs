//! Puts the result of a read into use, and reports what is wrong with it.

use evenkeel_config::Live;
use tracing::{debug, info, warn};

use super::LOG_TARGET;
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
            debug!(target: LOG_TARGET, "{title}: refreshed");
            (skipped, "the other lines are used")
        }
        Err(error) if live.is_known() => {
            (Some(error.message), "its last valid content stays in use")
        }
        Err(error) => (Some(error.message), "a rule with it rejects every client"),
    };

    if live.set_error(problem.clone()) {
        match problem {
            Some(problem) => warn!(target: LOG_TARGET, "{title}: {problem}; {effect}"),
            None => info!(target: LOG_TARGET, "{title}: it can be read again"),
        }
    }
}
