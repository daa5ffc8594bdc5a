//! The keys whose changes an upgrade cannot apply. As in a reload, they keep their values, so that
//! the configuration that is shown is the one in force.

use evenkeel_config::{Config, diff};

use crate::upgrade::protocol::InheritedState;

/// Resets these keys to their values in the old process. Returns a warning for each change.
pub(crate) fn keep_in_force(config: &mut Config, old: &InheritedState) -> Vec<String> {
    let wanted = config.clone();
    let preserved = &old.preserved;
    config.workers = preserved.workers.unwrap_or(config.workers);
    config.privileges.clone_from(&preserved.privileges);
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
