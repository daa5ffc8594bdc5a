//! Keeps lists of addresses and the databases of `[geo]` up to date.

mod content;
mod fetch;
mod file;
mod hosts;
mod prefetch;
mod size_guard;
mod stored;
mod stored_hosts;
mod urls;

use std::path::PathBuf;
use std::sync::Arc;

use evenkeel_config::AddressList;
use evenkeel_discovery::NameResolver;

pub(super) use self::file::follow_database;
pub use self::prefetch::{ListTrial, UnfetchedList, prefetch_lists, try_lists};
use crate::refresh::StartupGuard;

/// Runs until it is aborted.
pub(super) async fn follow_list(
    list: Arc<AddressList>,
    names: NameResolver,
    state_dir: Option<PathBuf>,
    startup: StartupGuard,
) {
    if list.has_hosts() {
        return hosts::follow(list, names, state_dir, startup).await;
    }
    let Some(path) = list.path.clone() else {
        return urls::follow(list, names, state_dir, startup).await;
    };

    // The file has been read with the configuration.
    drop(startup);
    file::follow_list(list, path).await;
}
