//! Stops idle applications, and starts them again for the clients that wait in their pools.
//!
//! Owns: which pools belong to one application, when that is started and stopped, also between nodes, and
//! the tests of whether it runs and is ready.
//!
//! Does not know: which requests count as use, how clients wait, or how nodes exchange their phases.

mod application;
mod context;
mod driver;
mod machine;
mod presence;
mod retired;
mod switch;

use std::collections::HashMap;
use std::sync::Arc;

use evenkeel_net::WorkerDialer;
use evenkeel_net::task::spawn_in;
use evenkeel_state::Registry;
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::application::{Application, ApplicationKey};
use crate::context::Context;
pub use crate::context::Host;

/// Runs one task for each application with `sleep`, until dropped.
pub async fn run(registry: Arc<Registry>, dialer: WorkerDialer, host: Arc<dyn Host>) {
    let mut changes = registry.subscribe();
    let context = Arc::new(Context { registry, dialer, host });
    let mut running: HashMap<ApplicationKey, watch::Sender<Arc<Application>>> = HashMap::new();
    let mut tasks = JoinSet::new();

    loop {
        let config = Arc::clone(&context.registry.snapshot().config);
        let mut applications = application::group(&config);
        // A task ends when its sender is dropped.
        running.retain(|key, sender| {
            let Some(new) = applications.remove(key) else { return false };
            sender.send_if_modified(|old| *std::mem::replace(old, Arc::clone(&new)) != *new);
            true
        });
        for (key, application) in applications {
            let (sender, receiver) = watch::channel(application);
            running.insert(key, sender);
            spawn_in(&mut tasks, driver::run(Arc::clone(&context), receiver));
        }
        while tasks.try_join_next().is_some() {}

        while Arc::ptr_eq(&config, &context.registry.snapshot().config) {
            if changes.changed().await.is_err() {
                return;
            }
        }
    }
}
