//! The keys whose changes an upgrade cannot apply. As in a reload, they keep their values, so that
//! the configuration that is shown is the one in force.

use std::num::NonZeroU16;

use evenkeel_config::{Config, WorkerCount, diff};

use crate::process::privileges;
use crate::upgrade::protocol::InheritedState;

/// Resets these keys to their values in the old process. Returns a warning for each change.
pub(crate) fn keep_in_force(config: &mut Config, old: &InheritedState) -> Vec<String> {
    let wanted = config.clone();
    let preserved = &old.preserved;
    // Release 0.1.0 sends only the actual number.
    let counted = old.workers.filter(|_| config.workers != WorkerCount::Auto);
    let counted = counted.and_then(|count| NonZeroU16::new(count.try_into().ok()?));
    config.workers =
        preserved.workers.or(counted.map(WorkerCount::Fixed)).unwrap_or(config.workers);
    // It does not send its privileges either; then `confine` rejects a change.
    if preserved.privileges.is_some() || privileges::inherited_fingerprint().is_none() {
        config.privileges.clone_from(&preserved.privileges);
    }
    if let (Some(admin), Some((bind, _)), Some(mode)) =
        (&mut config.admin, &old.admin, preserved.admin_mode)
        && admin.bind == *bind
    {
        admin.mode = mode;
    }
    let is_same = config.workers == wanted.workers
        && config.privileges == wanted.privileges
        && config.admin == wanted.admin;
    if is_same {
        return Vec::new();
    }
    diff(config, &wanted)
        .iter()
        .map(|change| format!("not applied by the upgrade: {change}"))
        .collect()
}
