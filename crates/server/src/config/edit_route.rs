//! Changes one route: the running configuration is edited as a value tree and checked as a whole,
//! so that a route from the API means the same as one from the file.

use std::path::Path;
use std::sync::Arc;

use evenkeel_admin::{ApiRejection, RouteLocator};
use evenkeel_config::edit::{self, EditError, RouteChange, RouteKeys};
use evenkeel_config::{Config, Problem, Problems};
use evenkeel_types::Reason;

use crate::config::loader::reload_tree;

/// A configuration with a changed route.
pub(crate) struct EditedConfig {
    pub(crate) config: Config,
    /// The route's keys after the change; `None` if it was removed.
    pub(crate) keys: Option<RouteKeys>,
    /// Hints about questionable settings of the route.
    pub(crate) hints: Vec<String>,
}

/// The running configuration with this change.
pub(crate) fn edit(
    now: &Arc<Config>,
    path: &Path,
    place: &RouteLocator,
    change: RouteChange,
) -> Result<EditedConfig, ApiRejection> {
    let RouteLocator { listener, route } = place;
    let rejected = |error: EditError| {
        let (reason, at) = match error {
            EditError::NoListener(_) => (Reason::NotFound, "listener"),
            EditError::NoRoute(_) => (Reason::NotFound, "route"),
            EditError::RouteExists(_) => (Reason::AlreadyExists, "route"),
            _ => (Reason::BadInput, "route"),
        };
        ApiRejection::new(reason, error.to_string()).at(at)
    };
    let at = edit::find_route(now, listener, route).map_err(rejected)?.map(|(at, _)| at);
    let keys = change.result(now, listener, route).map_err(rejected)?;
    let at = at
        .or_else(|| Some(edit::new_route_index(now, listener, keys.as_ref()?)))
        .unwrap_or_default();
    let tree = edit::tree_with_route(now, listener, at, keys.as_ref());
    let key_of = |problem: &Problem| keys.as_ref().and(edit::route_key(problem, listener, at));
    let (config, hints) =
        reload_tree(tree, path, now).map_err(|problems| rejection(&problems, key_of))?;
    let hints = hints.list.iter().filter_map(|hint| Some(line(&key_of(hint)?, hint))).collect();
    Ok(EditedConfig { config, keys, hints })
}

fn rejection(problems: &Problems, key_of: impl Fn(&Problem) -> Option<String>) -> ApiRejection {
    let count = problems.list.len().saturating_add(problems.omitted);
    let plural = if count == 1 { "" } else { "s" };
    let describe =
        |problem: &Problem| line(&key_of(problem).unwrap_or_else(|| "route".to_owned()), problem);
    ApiRejection {
        reason: Reason::BadConfig,
        message: format!(
            "the configuration would have {count} problem{plural}; nothing was changed"
        ),
        at: problems.list.iter().find_map(&key_of),
        problems: problems.list.iter().map(describe).collect(),
    }
}

fn line(key: &str, problem: &Problem) -> String {
    format!("{key}: {}", problem.text())
}
