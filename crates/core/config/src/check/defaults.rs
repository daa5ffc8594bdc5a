//! The defaults: a configuration in which nothing is set.

use super::{listener::listeners, process::top_level};
use crate::checked::{Admin, Config, FileMode, HttpSettings, Log, Resolver, WorkerCount};
use crate::keys::{ADMIN, TOP, Table};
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
