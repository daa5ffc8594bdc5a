//! POSIX has no notifications about files, so this notifier leaves all paths to be polled.

use std::io;

use super::WatchedPaths;

pub(super) struct Notifier;

impl Notifier {
    pub(super) fn new() -> io::Result<Self> {
        Ok(Self)
    }

    pub(super) async fn changed(&mut self) -> io::Result<()> {
        std::future::pending().await
    }

    pub(super) async fn has_relevant_events(&mut self) -> bool {
        false
    }

    pub(super) fn watch(&mut self, _: &mut WatchedPaths) -> bool {
        false
    }
}
