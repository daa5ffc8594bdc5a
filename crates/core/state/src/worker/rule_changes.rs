//! Applies changed access rules to the connections of a worker that send no further request.

use std::cell::{Cell, RefCell};
use std::sync::{Arc, Weak};
use std::time::Duration;

use evenkeel_config::Config;
use tokio::sync::Notify;

/// The content of lists and of databases of countries changes without a new configuration.
const LIST_CHECK_INTERVAL: Duration = Duration::from_secs(10);

#[derive(Debug, Default)]
pub(super) struct RuleChanges {
    seen: RefCell<Weak<Config>>,
    /// The uptime at the last change that was reported.
    reported_at: Cell<Duration>,
    /// How many changes were reported.
    pub(super) count: Cell<u64>,
    changed: Notify,
}

impl RuleChanges {
    /// Returns true if the rules may have changed since the last call, and then wakes all that [`Self::wait`].
    pub(super) fn handle_tick(&self, config: &Arc<Config>, now: Duration) -> bool {
        let is_new = self.seen.borrow().as_ptr() != Arc::as_ptr(config);
        let is_old = now >= self.reported_at.get() + LIST_CHECK_INTERVAL;
        let is_due = is_new || is_old && config.has_address_sources();

        if is_due {
            self.seen.replace(Arc::downgrade(config));
            self.reported_at.set(now);
            self.count.update(|count| count + 1);
            self.changed.notify_waiters();
        }
        is_due
    }

    pub(super) async fn wait(&self) {
        self.changed.notified().await;
    }
}

#[cfg(test)]
mod tests {
    use evenkeel_config::{EmptySource, load};

    use super::*;

    fn changes_in_a_minute(extra: &str) -> usize {
        let listener = "[listener.web]\nbind = ':80'\nprotocol = 'tcp'\npool = 'app'\n";
        let text = format!("{listener}{extra}\n[pool.app]\ntargets = ['192.0.2.1:80']");
        let config = Arc::new(load(&text, "test", &EmptySource).unwrap());
        let changes = RuleChanges::default();
        (0..60).filter(|now_s| changes.handle_tick(&config, Duration::from_secs(*now_s))).count()
    }

    #[test]
    fn only_a_configuration_with_lists_is_checked_again() {
        assert_eq!(changes_in_a_minute("deny = ['192.0.2.0/24']"), 1);
        assert_eq!(
            changes_in_a_minute("deny = ['list:bad']\n[list.bad]\nurl = 'http://127.0.0.1:1/'"),
            6
        );
    }
}
