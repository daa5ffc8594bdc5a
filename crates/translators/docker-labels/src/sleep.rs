//! Finds the containers that sleep with a pool: by our label, or by a middleware of Sablier.

use evenkeel_config::{Docker, SleepContainer};
use serde_json::Value as Json;

use crate::containers::{STOPPED, name};

const OWN_LABEL: &str = "evenkeel.sleep";
/// The containers that Sablier may start and stop have this label.
const SABLIER_LABEL: &str = "sablier.enable=true";

/// The containers that a middleware of Sablier names.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum SablierSelector {
    Names(Vec<String>),
    Group(String),
}

/// The labels, as `KEY` or `KEY=VALUE`, with which a container keeps its routes while it is stopped.
pub fn sleep_labels(docker: &Docker) -> &'static [&'static str] {
    if docker.traefik_labels { &[OWN_LABEL, SABLIER_LABEL] } else { &[OWN_LABEL] }
}

/// The value of our label, which is the idle time.
pub(crate) fn idle_time(container: &Json) -> Option<&str> {
    container["Labels"][OWN_LABEL].as_str()
}

pub(crate) fn sleep_container(container: &Json) -> SleepContainer {
    SleepContainer {
        id: container["Id"].as_str().unwrap_or_else(|| name(container)).to_owned(),
        name: name(container).to_owned(),
        is_running: container["State"] != STOPPED,
    }
}

impl SablierSelector {
    /// A label must not be able to stop a container that has not asked for that.
    pub(crate) fn selects(&self, container: &Json) -> bool {
        let labels = &container["Labels"];
        let is_named = match self {
            Self::Names(names) => names.iter().any(|one| one == name(container)),
            Self::Group(group) => labels["sablier.group"].as_str().unwrap_or("default") == group,
        };
        is_named && labels["sablier.enable"] == "true"
    }
}
