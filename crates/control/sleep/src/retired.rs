//! Tells the containers of an application from those of an earlier version, which have the same routes.
//!
//! Of the containers of a route, only those of the version that has run last are started. So are all that
//! this process has stopped, since two versions may have run side by side.

use std::collections::HashMap;

use evenkeel_config::SleepContainer;
use evenkeel_discovery::{ContainerRun, inspect_container};

use crate::application::Application;
use crate::context::Context;

/// The containers that run while the application is awake. `stopped` has the IDs of those that were put to sleep.
pub(crate) async fn current_containers<'a>(
    context: &Context,
    application: &'a Application,
    stopped: &[String],
) -> Vec<&'a SleepContainer> {
    let is_known = |one: &SleepContainer| one.is_running || stopped.contains(&one.id);
    let has_replicas = application.containers_by_pool.iter().any(|ids| ids.len() > 1);

    let mut runs = HashMap::new();
    if has_replicas && !application.containers.iter().all(is_known) {
        for container in &application.containers {
            let run = inspect_container(&context.registry, &container.id).await;
            if let Some(run) = run.filter(|run| run.has_sleep_label) {
                runs.insert(container.id.as_str(), run);
            }
        }
    }

    let is_retired = |id: &String| {
        let mut pools = application.containers_by_pool.iter().filter(|ids| ids.contains(id));
        pools.all(|ids| is_superseded(id, ids, &runs))
    };
    application.containers.iter().filter(|one| is_known(one) || !is_retired(&one.id)).collect()
}

/// Whether the last of these `replicas` to run was of another version.
fn is_superseded(id: &str, replicas: &[String], runs: &HashMap<&str, ContainerRun>) -> bool {
    let replicas = replicas.iter().filter_map(|id| runs.get(id.as_str()));
    let last = replicas.max_by_key(|run| (run.is_running, run.finished_at.as_str()));
    runs.get(id).zip(last).is_some_and(|(own, last)| own.version != last.version)
}
