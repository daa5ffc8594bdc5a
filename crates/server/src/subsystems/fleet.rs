//! Connects a node of a fleet to the balancer.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use evenkeel_admin::{ApiRejection, ControlFuture, FleetControl, RouteLocator, SavedEdit};
use evenkeel_admin_api::Plan;
use evenkeel_config::edit::RouteChange;
use evenkeel_config::limits::MAX_FILE_BYTES;
use evenkeel_config::{Config, Hints};
use evenkeel_deploy::Deployer;
use evenkeel_fleet::{Deployments, Host, JoinError, Node, StartOptions};
use evenkeel_types::Reason;
use tokio::time::Instant;

use crate::balancer::Balancer;
use crate::config::file_watcher::run_in_background;
use crate::config::loader::{read_regular, reload_shared};
use crate::config::reload_error::{ReloadError, no_thread};
use crate::config::save::fleet_init::first_shared_path;
use crate::config::save::{SaveError, edit_shared};
use crate::config::{edit_route, plan};
use crate::lifecycle::{BoxFuture, Subsystem, Task, Tasks};
use crate::process::state_dir::fleet_copy;
use crate::startup::error::StartError;

/// How long a stop waits to tell etcd.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(1);

const NO_DOCUMENT: &str =
    "the fleet has none yet; leave the sites in this file, and run `evenkeel fleet init`";

pub(super) struct Fleet {
    balancer: Arc<Balancer>,
    /// `None` without `[fleet]`.
    node: Option<Arc<Node>>,
    tasks: Vec<(&'static str, evenkeel_fleet::Task)>,
    leaving: Option<Task>,
    takes_over: bool,
}

impl Fleet {
    /// Applies the shared document before any listener opens, so that no client gets an old one.
    pub(super) async fn join(
        balancer: &Arc<Balancer>,
        deployer: &Arc<Deployer>,
        takes_over: bool,
    ) -> Result<Self, StartError> {
        let base = Arc::clone(&balancer.registry.snapshot().base);
        if base.fleet.is_some() && (base.texts.own.is_none() || balancer.file.is_none()) {
            return Err(StartError::Source("[fleet] needs a configuration file".to_owned()));
        }

        let host = Arc::new(FleetHost(Arc::clone(balancer)));
        let (registry, name) = (Arc::clone(&balancer.registry), &balancer.peers.own().name);
        let first_config = if base.fleet.is_some() { read_first_shared(balancer)? } else { None };
        let options = StartOptions { default_name: name, takes_over, first_config };
        let started = Node::start(registry, Arc::clone(deployer), host, options).await;
        let (node, tasks) = started.map_err(|error| cannot_join(&error))?.unzip();

        if let Some(node) = &node
            && takes_over
            && !node.has_config()
        {
            let status = node.status();
            let why = status.rejection.or(status.store_error);
            let why = why.unwrap_or_else(|| NO_DOCUMENT.to_owned());
            return Err(StartError::Source(format!(
                "there is no shared configuration to serve: {why}"
            )));
        }

        let (balancer, tasks) = (Arc::clone(balancer), tasks.unwrap_or_default());
        Ok(Self { balancer, node, tasks, leaving: None, takes_over })
    }

    /// Call this once the state of the old process has been applied.
    pub(super) async fn share_pool_states(&self) -> Result<(), StartError> {
        let (Some(node), true) = (&self.node, self.takes_over) else { return Ok(()) };
        node.share_pool_states().await.map_err(|error| cannot_join(&error))
    }

    pub(super) fn node(&self) -> Option<Arc<Node>> {
        self.node.clone()
    }
}

impl Subsystem for Fleet {
    fn run<'f>(&'f mut self, tasks: &'f Tasks) -> BoxFuture<'f, ()> {
        for (name, task) in self.tasks.drain(..) {
            tasks.spawn_finite(name, task);
        }
        Box::pin(async {})
    }

    fn drain(&mut self) -> BoxFuture<'_, ()> {
        if let Some(node) = self.node() {
            let is_replaced = self.balancer.new_process_id().is_some();
            let leave = async move { node.leave(is_replaced).await };
            self.leaving = Some(self.balancer.tasks.spawn_finite("leaving the fleet", leave));
        }
        Box::pin(async {})
    }

    fn stop(&mut self) -> BoxFuture<'_, ()> {
        Box::pin(async {
            if let Some(leaving) = self.leaving.take() {
                leaving.finish_by(Instant::now() + LEAVE_TIMEOUT).await;
            }
        })
    }
}

struct FleetHost(Arc<Balancer>);

impl FleetHost {
    /// Calls `work` with the node's file and its running configuration, on a thread of low priority.
    fn with_config<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Path, &Arc<Config>) -> Result<T, ApiRejection> + Send + 'static,
    ) -> ControlFuture<'_, T> {
        Box::pin(async {
            let path = self.0.file.clone().ok_or(ReloadError::NoFile)?;
            let running = self.0.registry.snapshot().running_config();
            run_in_background(move || work(&path, &running)).await.ok_or_else(no_thread)?
        })
    }
}

impl Host for FleetHost {
    fn load(&self, shared: Option<&str>) -> ControlFuture<'_, (Config, Hints)> {
        let shared: Option<Arc<str>> = shared.map(Into::into);
        self.with_config(move |path, running| {
            Ok(reload_shared(shared.as_ref(), path, running).map_err(ReloadError::from)?)
        })
    }

    fn plan<'h>(&'h self, config: &'h Config, hints: &'h Hints) -> ControlFuture<'h, Plan> {
        Box::pin(plan::dry_run(&self.0, config, hints))
    }

    fn apply(&self, config: Config, deployments: Deployments) -> ControlFuture<'_, ()> {
        Box::pin(async { Ok(self.0.apply_shared(config, deployments).await?) })
    }

    fn edit_target(&self, edit: SavedEdit) -> ControlFuture<'_, String> {
        self.with_config(move |_, running| {
            let own = || ApiRejection::new(Reason::BadInput, "the pool is in this node's own file");
            edit_shared(&edit, running).map_err(|error| not_editable(&error))?.ok_or_else(own)
        })
    }

    fn edit_route(
        &self,
        place: RouteLocator,
        change: RouteChange,
    ) -> ControlFuture<'_, Option<String>> {
        self.with_config(move |path, running| {
            let keys = edit_route::edit(running, path, &place, change)?.keys;
            edit_shared(&SavedEdit::Route { place, keys, patch: None }, running)
                .map_err(|error| not_editable(&error))
        })
    }

    fn copy_path(&self) -> Option<PathBuf> {
        fleet_copy(&self.0.registry.snapshot().base, self.0.file.as_deref())
    }

    fn is_stopping(&self) -> bool {
        self.0.is_stopping()
    }
}

/// The shared part that `evenkeel fleet init` has taken out of the node's files, if any.
fn read_first_shared(balancer: &Balancer) -> Result<Option<String>, StartError> {
    let path = balancer.file.as_deref().map(first_shared_path);
    let Some(path) = path.filter(|path| path.exists()) else { return Ok(None) };

    let text = read_regular(&path, MAX_FILE_BYTES);
    text.map(Some).map_err(|cause| StartError::Source(format!("{}: {cause}", path.display())))
}

fn cannot_join(error: &JoinError) -> StartError {
    StartError::Source(format!("cannot join the fleet: {error}"))
}

fn not_editable(error: &SaveError) -> ApiRejection {
    ApiRejection::new(Reason::BadInput, format!("{error}; nothing was changed"))
}
