//! The top level of the file and its small tables.

use std::net::SocketAddr;
use std::num::NonZeroU16;
use std::path::PathBuf;

use evenkeel_types::BindAddr;

use crate::check::TopReader;
use crate::check::listener::bind_conflicts::Bind;
use crate::check::secret::token;
use crate::checked::{AccessLog, Admin, FileMode, Log, LogFormat, LogHeader, LogTime, WorkerCount};
use crate::diagnostics::problem::PendingDiagnostic;
use crate::keys::{self, ACCESS_LOG, ADMIN, Key, LOG, TOP, Table, WORKERS};
use crate::read::{Item, ReadContext, Reader};
use crate::tree::Data;
use crate::values::address;
use crate::values::log_filter::LogFilter;

/// Ensures that each top-level key and small table is set in only one file.
pub(crate) fn check_set_once(cx: &ReadContext<'_>, tops: &[TopReader<'_>]) {
    let by_name = [TOP.listener.name(), TOP.pool.name(), TOP.vrrp.name()];
    for definition in keys::Top::SECTION.keys.iter().filter(|key| !by_name.contains(&key.name)) {
        let key: Key<keys::Top, ()> = Key::new(definition);
        let mut files = tops.iter().filter(|top| top.has(key));
        let Some(first) = files.next() else { continue };
        if key.name() == TOP.include.name() {
            continue;
        }
        for again in files {
            let diagnostic = PendingDiagnostic::new(
                &again.key_position(key),
                format!("`{}` is set twice", key.name()),
            );
            cx.add(
                diagnostic.with_advice("keep one of them").with_related(&first.key_position(key)),
            );
        }
    }
    for inner in tops.iter().skip(1).filter(|top| top.has(TOP.include)) {
        let advice = "list the files in the main file";
        inner.conflict(TOP.include, "an included file cannot include others", advice);
    }
}

/// `[admin]` or its defaults. `None` for `bind = "off"`.
pub(crate) fn admin(top: &TopReader<'_>, binds: &mut Vec<Bind>) -> Option<Admin> {
    let reader = top.table_or_defaults(TOP.admin);
    let token = token(&reader, ADMIN.token, "EVENKEEL_ADMIN_TOKEN");
    let bind = match reader.item(ADMIN.bind) {
        Some(item) if matches!(item.value, Data::String(text) if text == "off") => return None,
        Some(item) => item.read(address::bind).unwrap_or_else(loopback),
        None => loopback(),
    };
    let position = reader.item(ADMIN.bind).map(|item| item.position);
    binds.push(Bind {
        address: bind.clone(),
        is_udp: false,
        is_listener: false,
        owner: "the admin API".to_owned(),
        position,
    });
    if !address::is_local(&bind) && !reader.has(ADMIN.token) {
        let advice =
            "set token = { env = \"EVENKEEL_ADMIN_TOKEN\" }, or bind to 127.0.0.1 or unix:/path";
        let message =
            "without a token, the admin API would be open to anyone who can reach this address";
        reader.conflict(ADMIN.bind, message, advice);
    }
    let (token, token_from) = token.unzip();
    Some(Admin {
        bind,
        mode: reader.item(ADMIN.mode).and_then(|item| item.parse()).unwrap_or(FileMode::PRIVATE),
        token,
        token_from,
        open_metrics: reader.flag(ADMIN.open_metrics),
        audit_log: reader.plain(ADMIN.audit_log).map(PathBuf::from),
    })
}

/// The default of `bind`.
pub(crate) fn loopback() -> BindAddr {
    BindAddr::Ip(SocketAddr::from(([127, 0, 0, 1], 9900)))
}

/// `[workers]`.
pub(crate) fn workers(top: &TopReader<'_>) -> WorkerCount {
    let count = top.table_or_defaults(TOP.workers).maybe(WORKERS.count);
    count.and_then(NonZeroU16::new).map_or(WorkerCount::Auto, WorkerCount::Fixed)
}

/// `[access_log]`.
pub(crate) fn access_log(top: &TopReader<'_>) -> Option<AccessLog> {
    let reader = top.switched(TOP.access_log)?;
    let path = reader.plain(ACCESS_LOG.path);
    let format = reader.word(ACCESS_LOG.format);
    let fields = reader.entries(ACCESS_LOG.fields).iter().filter_map(Item::word).collect();
    let headers = reader.entries(ACCESS_LOG.headers);
    let headers = headers.iter().filter_map(|item| {
        let name = item.text()?;
        let known = evenkeel_http_filters::field_name(name);
        known
            .map_err(|error| {
                item.problem(format!("{name:?} is not a valid header name: {error}"), None);
            })
            .ok()
    });
    let headers = headers.map(|name| LogHeader::new(&name)).collect();
    Some(AccessLog { path: path.map(PathBuf::from), format: format?, fields, headers })
}

/// `[log]`.
pub(crate) fn log(top: &TopReader<'_>) -> Log {
    read_log(&top.table_or_defaults(TOP.log))
}

fn log_filter(item: &Item<'_>) -> Option<LogFilter> {
    let filter = item.text()?.parse::<LogFilter>();
    let filter = filter.map_err(|message| item.problem(message, None)).ok()?;
    for (message, advice) in filter.unknown_modules() {
        item.cx.hint(&item.position, message, advice);
    }
    Some(filter)
}

pub(crate) fn read_log(reader: &Reader<'_, keys::Log>) -> Log {
    Log {
        level: reader.item(LOG.level).and_then(|item| log_filter(&item)).unwrap_or_default(),
        format: reader.word(LOG.format).unwrap_or(LogFormat::Text),
        time: reader.word(LOG.time).unwrap_or(LogTime::Auto),
    }
}
