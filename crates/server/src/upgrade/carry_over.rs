//! Collects the [`PreservedState`] in the old process, and applies it in the new one.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use evenkeel_config::{Config, diff, export_files, to_toml};
use evenkeel_net::task::spawn_blocking;
use evenkeel_types::PoolName;
use tracing::warn;

use crate::balancer::Balancer;
use crate::config::loader::reload_text;
use crate::config::revisions::{Revision, printed};
use crate::upgrade::preserved::PreservedState;

/// Runs on another thread, because ten thousand routes or certificates take a while.
pub(crate) async fn collect(balancer: &Balancer) -> io::Result<PreservedState> {
    let registry = Arc::clone(&balancer.registry);
    let revisions = balancer.revisions().printed();
    let withdrawn = balancer.file_state().withdrawn();
    let collected = spawn_blocking(move || {
        let config = registry.snapshot().running_config();
        PreservedState {
            workers: Some(config.workers),
            admin_mode: config.admin.as_ref().map(|admin| admin.mode),
            privileges: config.privileges.clone(),
            files: export_files(&config),
            config_text: Some(to_toml(&config)),
            revisions,
            rollback: withdrawn
                .iter()
                .flat_map(|file| [file, &config])
                .map(|one| Revision::of(one))
                .collect(),
            lookups: registry.export_lookups(),
            rate_limit_seed: Some(evenkeel_state::rate_limit_seed(None)),
            ..PreservedState::default()
        }
    });
    collected.await.map_err(io::Error::other)
}

/// Applies what the start has not used yet. Returns the pools whose discovery source has changed.
pub(crate) async fn apply(balancer: &Balancer, preserved: PreservedState) -> Vec<PoolName> {
    balancer.revisions().earlier = preserved.revisions.into();
    if let Some(withdrawn) = preserved.withdrawn {
        warn!("the configuration in the file was rolled back, and stays withdrawn until a reload");
        balancer.has_stored_rollback.store(true, Relaxed);
        let mut file = balancer.file_state();
        file.set_saved(withdrawn);
        file.is_withdrawn = true;
    }
    if let Some((text, file)) = preserved.config_text.zip(balancer.file.clone()) {
        let config = balancer.registry.snapshot().running_config();
        let running = Arc::clone(&config);
        if let Ok(Some(replaced)) = spawn_blocking(move || replaced(&text, file, &running)).await {
            let mut revisions = balancer.revisions();
            revisions.record(&replaced, &diff(&replaced, &config));
            revisions.earlier = printed(std::mem::take(&mut revisions.earlier), &config);
        }
    }
    if preserved.lookups.is_empty() {
        return Vec::new();
    }
    balancer.registry.inherit_lookups(&preserved.lookups)
}

/// The configuration of the old process, unless it is the same, or a rollback could not load it.
fn replaced(text: &str, mut file: PathBuf, running: &Arc<Config>) -> Option<Config> {
    if text == to_toml(running) {
        return None;
    }
    file.set_file_name("<earlier>");
    reload_text(text, &file, running).ok().map(|(config, _)| config)
}
