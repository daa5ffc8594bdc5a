//! Translates the plug-in Sablier into the `sleep` of the router's pool.

use std::time::Duration;

use evenkeel_config::{duration_text, key};

use super::super::options::Options;
use super::super::unsupported::Unsupported;
use super::context::Context;
use crate::sleep::SablierSelector;

/// The default of Sablier's server.
const DEFAULT_SESSION: Duration = Duration::from_secs(5 * 60);

pub(super) fn apply(options: &Options<'_>, cx: &mut Context<'_>) -> Result<(), Unsupported> {
    let names = options.list("sablier.names");
    // Sablier ignores the group if there are names.
    let selector = if names.is_empty() {
        SablierSelector::Group(options.required("sablier.group")?.to_owned())
    } else {
        SablierSelector::Names(names.into_iter().map(str::to_owned).collect())
    };
    cx.effects.sablier = Some(selector);

    let session = options.duration("sablier.sessionduration").unwrap_or(DEFAULT_SESSION);
    cx.effects.set(key!("sleep.after"), duration_text(session.max(Duration::from_secs(1))));

    if options.0.keys().any(|key| key.starts_with("sablier.dynamic")) {
        cx.effects.differs("browsers get Evenkeel's page while the container starts");
    }
    if options.0.keys().any(|key| key.starts_with("sablier.ignoreuseragent")) {
        cx.effects.needs_decision("every user agent wakes the container");
    }
    Ok(())
}
