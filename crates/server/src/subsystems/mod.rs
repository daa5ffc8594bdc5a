//! The subsystems of a balancer, and the list that orders them.

mod acme;
mod admin;
mod affinity_sync;
mod cluster;
mod deployments;
mod discovery;
mod disk_cache;
mod docker;
mod drift;
#[cfg(not(portable))]
mod dsr;
mod endpoints;
mod fleet;
mod history;
mod listeners;
mod logins;
mod logs;
mod notifications;
pub(crate) mod orders;
mod sleep;
mod takeover;
mod telemetry;
#[cfg(not(portable))]
mod vrrp;

use std::os::fd::OwnedFd;
use std::sync::Arc;

use evenkeel_net::{FdChannel, WorkerDialer};
use evenkeel_peer_channel::Topic;
use evenkeel_tunnel_server::WorkerRouter;
use evenkeel_types::BindAddr;
use evenkeel_worker::{MemoryTrimmer, WorkerHandles};

use crate::balancer::Balancer;
use crate::config::{certificates, contributions, watch::ConfigWatch};
use crate::doctor;
use crate::lifecycle::{Subsystem, finite_task, task};
use crate::log::{dropped, events};
use crate::process::capabilities::Capabilities;
use crate::process::pid_file::PidFile;
use crate::process::seed::seed;
use crate::process::signals::{ControlSignals, ShutdownSignal};
use crate::process::systemd::ServiceManager;
use crate::process::{fd_limits, health_socket, memory_pressure};
use crate::startup::error::StartError;
use crate::startup::options::Options;
use crate::upgrade::preserved::PreservedState;
use crate::worker::watchdog;

pub(crate) use admin::socket::AdminSocket;

/// What the start has acquired, or inherited from the old process of an upgrade, for the
/// subsystems.
pub(crate) struct Resources<'s> {
    pub(crate) options: &'s Options,
    pub(crate) shutdown: &'s mut ShutdownSignal,
    pub(crate) signals: ControlSignals,
    pub(crate) manager: ServiceManager,
    pub(crate) workers: WorkerHandles,
    pub(crate) router: WorkerRouter,
    pub(crate) trimmer: Arc<MemoryTrimmer>,
    pub(crate) admin: Option<AdminSocket>,
    pub(crate) pid_file: PidFile,
    pub(crate) sync_socket: Option<(BindAddr, OwnedFd)>,
    pub(crate) preserved: PreservedState,
    /// The connection to the old process.
    pub(crate) handover: Option<FdChannel>,
}

/// Creates every subsystem, in the order that [`crate::lifecycle`] follows.
pub(crate) async fn create(
    balancer: &Arc<Balancer>,
    with: Resources<'_>,
) -> Result<Vec<Box<dyn Subsystem>>, StartError> {
    let Resources { options, manager, workers, router, handover, .. } = with;
    let own = || Arc::clone(balancer);
    let registry = || Arc::clone(&balancer.registry);
    // First, since what follows restores the state of pools and loads the certificates of routes.
    let kubernetes = contributions::start_kubernetes(balancer, options.kubernetes.as_ref())?;
    let docker = docker::start(balancer);
    let sources = kubernetes.into_iter().chain(docker);
    contributions::wait_for(&balancer.registry, sources, handover.is_some()).await?;
    let to_workers = router.clone();
    let dialer = WorkerDialer::new(move |request| to_workers.send_dial_request(request));
    let deployer = deployments::restore(balancer, dialer.clone())?;
    let fleet = fleet::Fleet::join(balancer, &deployer, handover.is_some()).await?;
    let acme = acme::Acme::load(balancer).await;
    // Like the certificates, these subscribe to the peer channel before any peer connects.
    let sharing = evenkeel_peer_sync::limits::run(registry(), Arc::clone(&balancer.peers));
    let choices = evenkeel_peer_sync::choices::run(registry(), &balancer.peers);
    let renewals = evenkeel_peer_sync::logins::run(registry(), &balancer.peers);
    let drift = drift::compare(own());
    let purges = Arc::clone(&balancer.purger).run(balancer.peers.subscribe(Topic::Purges));
    // These three learn the targets, so that the first client finds them.
    let discovery = discovery::Discovery::start(balancer, with.preserved).await;
    let cluster = cluster::join(balancer, router, handover.is_some(), with.shutdown).await?;
    let endpoints = endpoints::StoredEndpoints::restore(balancer, handover.is_some());
    let notified = notifications::StoredNotifications::restore(balancer, handover.is_some());
    let cache_folder = disk_cache::CacheFolder::open(registry(), handover.is_some()).await;
    let logins = logins::StoredLogins::restore(balancer, options.takes_over).await;
    let is_starting = handover.is_none();
    let takeover = takeover::begin(balancer, handover, workers.clone()).await?;
    fleet.share_pool_states().await?;
    let orders = Arc::new(orders::OrderStore::new(balancer, fleet.node(), options.takes_over));
    orders.restore(!is_starting).await?;
    let admin =
        admin::Admin::new(own(), deployer.clone(), fleet.node(), orders.clone(), with.admin);
    let api = admin.api();
    Ok(vec![
        Box::new(Capabilities),
        #[cfg(not(portable))]
        Box::new(dsr::Dsr::new(registry())),
        Box::new(listeners::Listeners(own())),
        Box::new(affinity_sync::AffinitySync::new(own(), fleet.node(), with.sync_socket)),
        finite_task("event log", events::log_errors_and_events(registry())),
        task("memory pressure", memory_pressure::watch(own(), Arc::clone(&with.trimmer))),
        task("descriptor shortage", fd_limits::report_shortage(registry())),
        task("dropped log lines", dropped::watch(own())),
        task("limits", crate::log::limits::watch(Arc::clone(&own().registry))),
        task("memory trimming", with.trimmer.watch()),
        Box::new(cluster),
        task("shared limits and bans", sharing),
        task("shared choices", choices),
        task("login renewals", renewals),
        finite_task("configuration drift", drift),
        Box::new(cache_folder),
        task("cache purges", purges),
        task("purge requests", Arc::clone(&balancer.purger).serve_clients()),
        task("health checks", evenkeel_health_check::run(registry(), seed(), dialer.clone())),
        Box::new(discovery),
        task("sleep", evenkeel_sleep::run(registry(), dialer, own())),
        // Drains before the listeners, so that new clients go to another machine.
        #[cfg(not(portable))]
        Box::new(vrrp::Vrrp::new(registry(), workers.clone(), takeover.routers())),
        Box::new(ConfigWatch(own())),
        finite_task("certificate files", certificates::watch_files(own())),
        finite_task("client certificates", crate::config::client_certificates::follow(own())),
        finite_task("credential files", crate::config::credential_files::follow(own())),
        task("certificate expiry", certificates::warn_of_expiry(own())),
        finite_task("doctor", doctor::warn(own())),
        // Before the admin API, so that its counters never fall below those of the old process.
        Box::new(takeover),
        // After the takeover, so that challenges reach this process.
        Box::new(acme),
        finite_task("stored deployments", deployer.store_changes()),
        task("stored endpoints", endpoints.store_changes()),
        Box::new(fleet),
        Box::new(orders),
        Box::new(logins),
        task("watchdog", watchdog::watch(own(), workers, manager, options.signals)),
        Box::new(admin),
        task("notifications", notifications::send(own(), Arc::clone(&api))),
        Box::new(notified),
        Box::new(telemetry::Telemetry::new(own(), Arc::clone(&api))),
        task("signals", with.signals.run(own(), manager)),
        finite_task("health socket", health_socket::report(own(), options.service_manager)),
        Box::new(logs::LogFiles(own())),
        Box::new(history::StoredHistory { balancer: own(), api, is_starting }),
        // Last, since preparing it writes a file that other programs see.
        Box::new(with.pid_file),
    ])
}
