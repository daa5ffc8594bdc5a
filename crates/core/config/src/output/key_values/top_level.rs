//! The top level of the file and its small tables.

use super::{TableEntries, secret};
use crate::checked::{
    AccessLog, Admin, Collector, Config, Log, LogField, MetricsExport, Tracing, WorkerCount,
};
use crate::keys::{
    self, ACCESS_LOG, ADMIN, Key, LOG, List, METRICS, SubTable, TOP, TRACING, Text, WORKERS,
};

pub(crate) fn top(config: &Config) -> Vec<TableEntries> {
    let mut top = TableEntries::new(&[]);
    top.flag(TOP.watch, config.watch);
    top.duration(TOP.grace, config.grace);
    top.duration(TOP.upgrade_grace, config.upgrade_grace);
    top.maybe_text(TOP.pid_file, config.pid_file.as_ref().map(|path| path.display()));
    top.maybe_text(TOP.state_dir, config.state_dir.as_ref().map(|path| path.display()));

    let mut workers = TableEntries::new(&["workers"]);
    let count =
        if let WorkerCount::Fixed(count) = config.workers { Some(count.get()) } else { None };
    workers.maybe(WORKERS.count, count);

    let mut blocks = vec![top, admin(config.admin.as_ref()), workers];
    let mut inner = TableEntries::new(&[]);
    inner.put(TOP.resolver, &config.resolver);
    inner.put(TOP.privileges, &config.privileges);
    inner.put(TOP.sync, &config.sync);
    blocks.extend(inner.flatten().into_iter().skip(1));
    blocks.extend(config.access_log.as_ref().map(access_log));
    blocks.push(log(&config.log));
    blocks.extend(config.tracing.as_deref().map(tracing));
    blocks.extend(config.metrics.as_deref().map(metrics));
    let mut inner = TableEntries::new(&[]);
    inner.put(TOP.cluster, &config.cluster);
    blocks.extend(inner.flatten().into_iter().skip(1));
    blocks
}

fn admin(admin: Option<&Admin>) -> TableEntries {
    let mut block = TableEntries::new(&["admin"]);
    let Some(admin) = admin else {
        block.text(ADMIN.bind, "off");
        return block;
    };
    block.text(ADMIN.bind, &admin.bind);
    block.text(ADMIN.mode, &admin.mode);
    if let Some(from) = &admin.token_from {
        block.push(ADMIN.token, secret(from), false);
    }
    block.flag(ADMIN.open_metrics, admin.open_metrics);
    block.maybe_text(ADMIN.audit_log, admin.audit_log.as_ref().map(|path| path.display()));
    block
}

fn access_log(log: &AccessLog) -> TableEntries {
    let mut block = TableEntries::new(&["access_log"]).always_written();
    block.maybe_text(ACCESS_LOG.path, log.path.as_ref().map(|path| path.display()));
    block.word(ACCESS_LOG.format, log.format);
    let fields = LogField::ALL.into_iter().filter(|field| log.fields.has(*field));
    block.texts(ACCESS_LOG.fields, fields.map(LogField::as_str));
    block.texts(ACCESS_LOG.headers, log.headers.iter().map(|header| &header.name));
    block
}

fn tracing(tracing: &Tracing) -> TableEntries {
    let mut block = TableEntries::new(&["tracing"]).always_written();
    block.text(TRACING.otlp, &tracing.collector.endpoint.url);
    block.text(TRACING.sample, &tracing.sample);
    collector(&mut block, &tracing.collector, TRACING.service, TRACING.headers, TRACING.ca);
    block
}

fn metrics(metrics: &MetricsExport) -> TableEntries {
    let mut block = TableEntries::new(&["metrics"]).always_written();
    block.text(METRICS.otlp, &metrics.collector.endpoint.url);
    block.duration(METRICS.interval, metrics.interval);
    collector(&mut block, &metrics.collector, METRICS.service, METRICS.headers, METRICS.ca);
    block
}

/// Writes the keys that all tables with a collector have.
fn collector<T>(
    block: &mut TableEntries,
    collector: &Collector,
    service: Key<T, Text>,
    headers: Key<T, SubTable<keys::Secret>>,
    ca: Key<T, List>,
) {
    block.text(service, &collector.service);
    if let Some(from) = &collector.headers_from {
        block.push(headers, secret(from), false);
    }
    block.texts(ca, collector.endpoint.tls.iter().flat_map(|tls| &tls.ca));
}

fn log(log: &Log) -> TableEntries {
    let mut block = TableEntries::new(&["log"]);
    block.text(LOG.level, &log.level);
    block.word(LOG.format, log.format);
    block.word(LOG.time, log.time);
    block
}
