//! Receives the first messages of an upgrade before the balancer starts, because loading the
//! configuration and dropping privileges depend on them.

use std::cell::RefCell;
use std::io;
use std::os::fd::AsFd;
use std::path::Path;
use std::sync::Arc;

use evenkeel_config::{Config, Hints};
use evenkeel_net::FdChannel;
use parking_lot::Mutex;
use tracing::warn;

use crate::config::loader::{LoadError, load_file_inheriting};
use crate::config::reload_error::ReloadError;
use crate::config::stored_rollback::replacement;
use crate::upgrade::protocol::{FAILED, InheritedState, MAX_ERROR_BYTES, UPGRADE_ENV_VAR};

/// Static, like the standard input that it was read from.
static RECEIVED: Mutex<Option<Received>> = Mutex::new(None);

/// Problems are reported later, once the log is open.
struct Received {
    result: io::Result<(InheritedState, Option<FdChannel>)>,
    warnings: Vec<String>,
}

/// [`load_file`](crate::load_file) for the file that this process is going to [`run`](crate::run).
/// A listener's broken certificate does not prevent the start. In an upgrade, it keeps its last valid
/// content, as in a reload.
///
/// # Errors
/// Like [`load_file`](crate::load_file).
pub fn load_file_to_run(path: &Path) -> Result<(Config, Hints), LoadError> {
    load_file_inheriting(path, peek(|state| std::mem::take(&mut state.preserved.files)))
        .and_then(|loaded| continue_rollback(loaded, path))
        .inspect_err(|error| report_failure(&ReloadError::from(error.clone()).lines().join("\n")))
}

/// Returns the configuration of the old process if the file still has the one that a rollback has
/// withdrawn, and otherwise that of the file.
fn continue_rollback(loaded: (Config, Hints), path: &Path) -> Result<(Config, Hints), LoadError> {
    let rollback = peek(|state| std::mem::take(&mut state.preserved.rollback)).unwrap_or_default();
    let [withdrawn, running] = &rollback[..] else { return Ok(loaded) };

    let file = Arc::new(loaded.0.clone());
    let Some(running) = replacement([withdrawn, running], &file, path)? else { return Ok(loaded) };
    peek(|state| state.preserved.withdrawn = Some(file));
    Ok(running)
}

/// In an upgrade, tells the old process why this one is about to exit.
pub(crate) fn report_failure(error: &str) {
    if std::env::var_os(UPGRADE_ENV_VAR).is_some()
        && let Ok(channel) = io::stdin().as_fd().try_clone_to_owned()
    {
        let error = &error[..error.floor_char_boundary(MAX_ERROR_BYTES)];
        let _ = FdChannel::from(channel).send(format!("{FAILED}{error}"), &[]);
    }
}

/// Calls `read` with the state from the old process; `None` unless that could be received.
pub(crate) fn peek<T>(read: impl FnOnce(&mut InheritedState) -> T) -> Option<T> {
    std::env::var_os(UPGRADE_ENV_VAR)?;
    let mut received = RECEIVED.lock();
    let (state, _) = received.get_or_insert_with(Received::read).result.as_mut().ok()?;
    Some(read(state))
}

/// [`InheritedState::receive`], unless that has been done already.
pub(crate) fn receive() -> io::Result<(InheritedState, Option<FdChannel>)> {
    let received = RECEIVED.lock().take();
    let Received { result, warnings } = received.unwrap_or_else(Received::read);
    warnings.iter().for_each(|warning| warn!("{warning}"));
    if let Ok((state, _)) = &result {
        evenkeel_state::rate_limit_seed(state.preserved.rate_limit_seed);
    }
    result
}

impl Received {
    fn read() -> Self {
        let warnings = RefCell::new(Vec::new());
        let result =
            InheritedState::receive(|warning| warnings.borrow_mut().push(warning.to_owned()));
        Self { result, warnings: warnings.into_inner() }
    }
}
