//! Keeps what the process has been told or has chosen in the state folder: admin states, bans, the
//! primaries in use and the generated secret. The admin API waits for the write before it responds.

mod bans;
mod file;
mod pauses;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use evenkeel_admin::{FleetControl, describe_order};
use evenkeel_config::{AffinitySource, Config};
use evenkeel_fleet::Node;
use evenkeel_net::task::spawn_blocking;
use evenkeel_state::{DatedOrder, PrimaryChoice, unix_time};
use evenkeel_telemetry::humanize::{age, cause};
use parking_lot::Mutex;
use tokio::time::{sleep, timeout};
use tracing::{info, warn};

use self::bans::BansWriter;
use self::file::Content;
use crate::balancer::Balancer;
use crate::lifecycle::{BoxFuture, Subsystem, Tasks};
use crate::process::state_dir::{instance_path, is_dedicated};
use crate::startup::error::StartError;
use crate::upgrade::protocol::InheritedState;

const BANS_EXTENSION: &str = "bans";
/// The name under which 0.9.0 has stored the bans in a `state_dir`.
const FIRST_NAME: &str = "pools";
/// Snapshots can follow each other much faster than orders change.
const MIN_INTERVAL: Duration = Duration::from_millis(100);
const RETRY_DELAY: Duration = Duration::from_secs(2);
/// A hung disk delays a command, a shutdown or an upgrade by at most this time.
const WRITE_TIMEOUT: Duration = Duration::from_secs(3);

/// Why a restart would lose the latest changes.
#[derive(Debug, thiserror::Error)]
pub(crate) enum StoreError {
    #[error("cannot write in {}: {}; set `state_dir` to a writable folder", .0.display(), cause(.1))]
    Write(PathBuf, #[source] io::Error),
    #[error("the disk of the state folder does not respond")]
    Timeout,
    #[error("there is neither a configuration file nor a `state_dir`")]
    NoFolder,
    #[error("the process is stopping")]
    Stopping,
}

/// The store of one balancer.
#[derive(Debug)]
pub(crate) struct OrderStore {
    balancer: Arc<Balancer>,
    fleet: Option<Arc<Node>>,
    is_program: bool,
    /// A write holds this lock until the disk has responded.
    writer: Arc<tokio::sync::Mutex<Writer>>,
    last_error: Mutex<Option<String>>,
    /// The generated secret is stored, or must be.
    has_secret: AtomicBool,
    is_closed: AtomicBool,
    /// The pauses that an earlier process has left.
    restored_pauses: Mutex<Vec<DatedOrder>>,
}

#[derive(Debug, Default)]
struct Writer {
    /// `None` within: there is no file.
    written: Option<(PathBuf, Option<Content>)>,
    bans: BansWriter,
    /// The files that were read under another name. They are removed once ours are written.
    replaced: Option<PathBuf>,
}

impl OrderStore {
    pub(super) fn new(
        balancer: &Arc<Balancer>,
        fleet: Option<Arc<Node>>,
        is_program: bool,
    ) -> Self {
        let (writer, last_error, has_secret, is_closed, restored_pauses) = Default::default();
        Self {
            balancer: Arc::clone(balancer),
            fleet,
            is_program,
            writer,
            last_error,
            has_secret,
            is_closed,
            restored_pauses,
        }
    }

    /// Applies what is stored. In an upgrade, call it once the old process has passed its state, which
    /// the files only complete.
    pub(super) async fn restore(&self, is_upgrade: bool) -> Result<(), StartError> {
        let registry = &self.balancer.registry;
        let config = Arc::clone(&registry.snapshot().base);
        let Some(own) = self.path(&config) else { return Ok(()) };

        let source = source_path(&own, &config);
        let content = file::read(&source.with_extension(file::EXTENSION))?.unwrap_or_default();
        let Content { mut orders, primaries, primary_histories, secret, .. } = content;
        registry.orders().follow_routes(&mut orders);
        orders.retain(|one| !self.is_shared(&one.order.pool));
        self.has_secret.store(secret.is_some(), Relaxed);

        if is_upgrade {
            registry.orders().resume(&orders);
            let in_use = registry.orders().primaries();
            for (pool, choice) in primaries {
                if in_use.get(&pool).is_none_or(|own| own.address == choice.address) {
                    registry.orders().restore_primary(&pool, choice);
                }
            }
        } else {
            orders.retain(|one| pauses::time_left(one) != Some(Duration::ZERO));
            registry.orders().restore(&orders);
            orders.retain(|one| pauses::time_left(one).is_some());
            *self.restored_pauses.lock() = orders;

            registry.orders().restore_primary_histories(primary_histories);
            for (pool, choice) in primaries {
                registry
                    .orders()
                    .restore_primary(&pool, PrimaryChoice { held_since: None, ..choice });
            }
            secret.into_iter().for_each(|secret| registry.orders().adopt_secret(secret));
            if config.store_bans {
                self.restore_bans(&source.with_extension(BANS_EXTENSION));
            }
            self.log_orders();
        }

        let has_files = [file::EXTENSION, BANS_EXTENSION]
            .iter()
            .any(|extension| source.with_extension(extension).exists());
        let mut writer = self.writer.lock().await;
        if !has_files {
            writer.written = Some((own.with_extension(file::EXTENSION), None));
        } else if source != own {
            writer.replaced = Some(source);
        }
        Ok(())
    }

    /// Returns once all changes so far are on the disk.
    pub(crate) async fn flush(&self) -> Result<(), StoreError> {
        let result = timeout(WRITE_TIMEOUT, self.write()).await.unwrap_or(Err(StoreError::Timeout));

        let error = result.as_ref().err().map(ToString::to_string);
        let before = std::mem::replace(&mut *self.last_error.lock(), error.clone());
        if let Some(error) = error
            && before.as_ref() != Some(&error)
        {
            warn!(
                "a restart would lose orders, bans, the chosen primary or the generated secret: {error}"
            );
        }
        result
    }

    /// Why the last write has failed.
    pub(crate) fn last_error(&self) -> Option<String> {
        self.last_error.lock().clone()
    }

    async fn write(&self) -> Result<(), StoreError> {
        let mut writer = Arc::clone(&self.writer).lock_owned().await;
        // After an upgrade, the files belong to the new process.
        if self.balancer.new_process_id().is_some() {
            return Ok(());
        }
        if self.is_closed.load(Relaxed) {
            return Err(StoreError::Stopping);
        }

        let registry = Arc::clone(&self.balancer.registry);
        let config = Arc::clone(&registry.snapshot().base);
        let content = self.content();
        let Some(path) = self.path(&config) else {
            let has_orders = !content.orders.is_empty() || !registry.bans().is_empty();
            return if has_orders { Err(StoreError::NoFolder) } else { Ok(()) };
        };

        // A balancer with nothing to store starts no thread for it.
        if content.is_empty() && registry.bans().is_empty() && writer.has_no_files(&path) {
            return Ok(());
        }

        let folder = path.with_file_name("");
        let written = spawn_blocking(move || {
            let bans = path.with_extension(BANS_EXTENSION);
            let has_bans = if config.store_bans {
                writer.bans.store(registry.bans(), &bans)
            } else {
                Ok(false)
            };
            // The file of orders identifies that of bans.
            let is_needed = !content.is_empty() || !matches!(has_bans, Ok(false));
            writer.store(&path, is_needed.then_some(content)).and(has_bans)?;
            writer.remove_replaced(config.store_bans);
            Ok(())
        });
        let written = written.await.unwrap_or_else(|error| Err(error.into()));
        written.map_err(|error| StoreError::Write(folder, error))
    }

    fn content(&self) -> Content {
        let registry = &self.balancer.registry;
        let snapshot = registry.snapshot();

        let mut orders = registry.orders().list();
        orders.retain(|one| !self.is_shared(&one.order.pool));
        Content {
            listeners: listener_addresses(&snapshot.base),
            orders,
            primaries: registry.orders().primaries(),
            primary_histories: registry.orders().primary_histories(),
            secret: self.is_secret_in_use(&snapshot.config).then(|| snapshot.secret.clone()),
        }
    }

    /// A secret that has been stored stays, since the routes that use it may be those of a container that
    /// is away.
    fn is_secret_in_use(&self, config: &Config) -> bool {
        let mut affinities = config.pools.iter().filter_map(|pool| pool.affinity.as_ref());
        let signs_cookies = affinities
            .any(|one| matches!(&one.by, AffinitySource::Cookie(cookie) if cookie.keys.is_empty()));

        let routes = config.listeners.iter().flat_map(|listener| listener.routes());
        let has_logins = routes.clone().any(|route| route.policies.access_control.login.is_some());
        let mut challenges = routes.filter_map(|route| route.policies.challenge.as_ref());
        let signs_passes = config.shared_key().is_none() && challenges.any(|one| one.key.is_none());

        self.has_secret.fetch_or(signs_cookies || signs_passes || has_logins, Relaxed);
        self.has_secret.load(Relaxed)
    }

    /// The document of a fleet has the states of its pools.
    fn is_shared(&self, pool: &str) -> bool {
        self.fleet.as_ref().is_some_and(|fleet| fleet.shares_pool(pool))
    }

    fn path(&self, config: &Config) -> Option<PathBuf> {
        instance_path(config, self.balancer.file.as_deref(), self.is_program)
    }

    fn restore_bans(&self, path: &Path) {
        let bans = self.balancer.registry.bans();
        if bans.merge(bans::read(path)) {
            bans.publish();
        }
    }

    fn log_orders(&self) {
        for one in self.balancer.registry.orders().list() {
            if !self.is_shared(&one.order.pool) {
                let ago = age(unix_time().abs_diff(one.since));
                info!("restored an order from {ago} ago: {}", describe_order(&one));
            }
        }
    }

    async fn store_changes(self: Arc<Self>) {
        let registry = &self.balancer.registry;
        let mut bans = registry.bans().subscribe();
        let mut snapshots = registry.subscribe();

        while !self.is_closed.load(Relaxed) {
            let is_stored = self.flush().await.is_ok();
            if !is_stored {
                registry.limits().report_unstored("orders and bans", RETRY_DELAY);
            }
            sleep(MIN_INTERVAL).await;

            tokio::select! {
                Ok(()) = bans.changed() => {}
                Ok(()) = snapshots.changed() => {}
                () = sleep(RETRY_DELAY), if !is_stored => {}
                else => return,
            }
        }
    }
}

impl Subsystem for Arc<OrderStore> {
    fn run<'f>(&'f mut self, tasks: &'f Tasks) -> BoxFuture<'f, ()> {
        tasks.spawn_finite("stored orders", Self::clone(self).store_changes());
        let restored = std::mem::take(&mut *self.restored_pauses.lock());
        let registry = Arc::clone(&self.balancer.registry);
        tasks.spawn_finite("restored pauses", pauses::expire(registry, restored));
        Box::pin(async {})
    }

    fn hand_over<'f>(&'f mut self, _: &'f mut InheritedState) -> BoxFuture<'f, io::Result<()>> {
        Box::pin(async {
            // The new process gets the state itself, and reports a folder that it cannot write.
            let _ = self.flush().await;
            Ok(())
        })
    }

    fn drain(&mut self) -> BoxFuture<'_, ()> {
        Box::pin(async {
            let _ = self.flush().await;
            // Agents and containers leave in a shutdown, which must not end the orders for them.
            self.is_closed.store(true, Relaxed);
        })
    }
}

impl Writer {
    fn has_no_files(&self, path: &Path) -> bool {
        matches!(&self.written, Some((known, None)) if *known == path.with_extension(file::EXTENSION))
    }

    fn store(&mut self, path: &Path, content: Option<Content>) -> io::Result<()> {
        let next = (path.with_extension(file::EXTENSION), content);
        if self.written.as_ref() == Some(&next) {
            return Ok(());
        }

        self.written = None;
        match &next {
            (path, Some(content)) => file::write(path, content)?,
            // This works on a full disk too.
            (path, None) if path.is_file() => std::fs::remove_file(path)?,
            (_, None) => {}
        }
        self.written = Some(next);
        Ok(())
    }

    fn remove_replaced(&mut self, has_stored_bans: bool) {
        let Some(path) = self.replaced.take() else { return };
        let _ = std::fs::remove_file(path.with_extension(file::EXTENSION));
        if has_stored_bans {
            let _ = std::fs::remove_file(path.with_extension(BANS_EXTENSION));
        }
    }
}

/// The files to read: the own ones, or else those in a `state_dir` that have one of our listeners.
fn source_path(own: &Path, config: &Config) -> PathBuf {
    if own.with_extension(file::EXTENSION).is_file() || !is_dedicated(config) {
        return own.to_owned();
    }

    let addresses = listener_addresses(config);
    let is_ours = |path: &PathBuf| {
        path.extension().is_some_and(|extension| extension == file::EXTENSION)
            && matches!(file::read(path), Ok(Some(other)) if other.listeners.iter().any(|one| addresses.contains(one)))
    };
    let entries = own.with_file_name("").read_dir().into_iter().flatten().flatten();
    let moved = entries.map(|entry| entry.path()).find(is_ours);
    moved.map_or_else(|| own.with_file_name(FIRST_NAME), |path| path.with_extension(""))
}

fn listener_addresses(config: &Config) -> Vec<String> {
    config.listeners.iter().flat_map(|listener| listener.bind_texts()).collect()
}
