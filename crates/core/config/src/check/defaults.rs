//! The defaults: a configuration in which nothing is set.

use evenkeel_balance::Algorithm;
use evenkeel_types::PoolName;

use super::{listener::listeners, pool::pools, process::top_level};
use crate::checked::{
    Admin, Config, FileMode, HttpSettings, Log, PassiveHealth, Pool, PoolLimits, PoolProtocol,
    Resolver, Retry, WorkerCount,
};
use crate::keys::{ADMIN, POOL, TOP, Table};
use crate::read::{ReadContext, Reader};
use crate::source::EmptySource;

/// Reads a table as if it were missing.
fn from_defaults<T: Table, V>(read: impl FnOnce(&Reader<'_, T>) -> V) -> V {
    let cx = ReadContext::new(&EmptySource);
    read(&Reader::absent(&cx))
}

impl Default for Admin {
    /// As without the table `[admin]`.
    fn default() -> Self {
        from_defaults(|reader| Self {
            bind: top_level::loopback(),
            mode: FileMode::PRIVATE,
            token: None,
            token_from: None,
            open_metrics: reader.flag(ADMIN.open_metrics),
            audit_log: None,
        })
    }
}

impl Default for Log {
    /// As without the table `[log]`.
    fn default() -> Self {
        from_defaults(top_level::read_log)
    }
}

impl Default for HttpSettings {
    /// As without the tables `[listener.NAME.http]` and `[listener.NAME.timeouts]`.
    fn default() -> Self {
        from_defaults(|limits| listeners::read_settings(limits, &Reader::absent(limits.cx)))
    }
}

impl Default for PassiveHealth {
    /// As without the table `[pool.NAME.passive]`.
    fn default() -> Self {
        from_defaults(pools::read_passive)
    }
}

impl Default for Retry {
    /// As without the table `[pool.NAME.retry]`.
    fn default() -> Self {
        from_defaults(pools::retry)
    }
}

impl Default for PoolLimits {
    /// As without the table `[pool.NAME.limits]`.
    fn default() -> Self {
        from_defaults(pools::limits)
    }
}

impl Default for Config {
    /// As from an empty file, if that were allowed: no listeners and no pools.
    fn default() -> Self {
        from_defaults(|reader| Self {
            admin: Some(Admin::default()),
            extensions: Default::default(),
            workers: WorkerCount::Auto,
            privileges: None,
            sync: None,
            grace: reader.duration(TOP.grace),
            upgrade_grace: reader.duration(TOP.upgrade_grace),
            pid_file: None,
            state_dir: None,
            watch: reader.flag(TOP.watch),
            resolver: Resolver::default(),
            access_log: None,
            log: Log::default(),
            tracing: None,
            cluster: None,
            metrics: None,
            listeners: Vec::new(),
            pools: Vec::new(),
            tls_files: Vec::new(),
            routers: Vec::new(),
        })
    }
}

impl Pool {
    /// An empty pool with all defaults, including ejection by real traffic.
    pub fn new(name: PoolName) -> Self {
        from_defaults(|reader| Self {
            name,
            origin: None,
            algorithm: reader.word(POOL.algorithm).unwrap_or(Algorithm::RoundRobin),
            custom_algorithm: None,
            targets: Vec::new(),
            discover: None,
            emergency: None,
            source: None,
            send_proxy_protocol: None,
            connect_timeout: reader.duration(POOL.connect_timeout),
            keep_alive_timeout: reader.duration(POOL.keep_alive_timeout),
            max_idle: reader.number(POOL.max_idle),
            max_head_bytes: reader.number(POOL.max_head_bytes),
            max_headers: reader.number(POOL.max_headers),
            lenient: reader.flag(POOL.lenient),
            protocol: reader.word(POOL.protocol).unwrap_or(PoolProtocol::Http1),
            tls: None,
            affinity: None,
            health: None,
            passive: Some(PassiveHealth::default()),
            breaker: None,
            slow_start: reader.duration(POOL.slow_start),
            retry: Retry::default(),
            limits: PoolLimits::default(),
            fail_open: reader.flag(POOL.fail_open),
            fail_open_below_percent: reader.number(POOL.fail_open_below_percent),
        })
    }
}
