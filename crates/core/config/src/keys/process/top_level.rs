//! The top of the file and its small tables.

use std::sync::Arc;
use std::time::Duration;

use crate::checked::{
    AffinitySyncConfig, Cluster, LineFormat, LogField, LogFormat, LogTime, Privileges, Resolver,
    VrrpKeys,
};
use crate::keys::{Listener, Metrics, Pool, Secret, Tracing, ValueKind};
use crate::limits::{MAX_ENTRIES, MAX_LOG_HEADERS, MAX_PATH_BYTES, MAX_WORKERS};
use crate::schema::keyword::keywords;
use crate::schema::table::table;
use crate::schema::value_spec::*;

table! {
    /// Keys at the top of the file, before the first `[table]`.
    TOP: Top = "";

    /// Further files to read as part of this one, relative to it; `*` matches any part of a file
    /// name. The names of listeners and pools must be unique across all files. An included file
    /// cannot include others, and must not be empty, so that a half-written file never removes
    /// routes.
    include: List = one_or_list(&ValueKind::Text { what: "a file name pattern", max: MAX_PATH_BYTES }, MAX_ENTRIES);
    /// Reload when this file or an included one changes, or a symbolic link on the path to one of
    /// them.
    /// Why this default: A file that is being edited may be incomplete. `evenkeel reload` and
    /// SIGHUP always work.
    watch: bool = flag(false);
    /// The longest time that a graceful stop, or the removal of a listener, waits for open
    /// connections.
    /// Why this default: Kubernetes kills a process after 30 s by default, so a longer time would
    /// have no effect there.
    grace: Duration = wait(seconds(30)).zero_is("do not wait");
    /// After an upgrade, the longest time that the old process keeps serving connections that
    /// cannot move to the new one, such as those with TLS. It is never shorter than `grace`.
    /// Why this default: Most downloads and sessions end within an hour, and the old version does
    /// not keep running for days.
    upgrade_grace: Duration = keep(seconds(3600)).zero_is("as long as `grace`");
    /// A file that contains the process id while the process runs. A relative path starts at the
    /// working directory.
    pid_file: Text = text("a file name", MAX_PATH_BYTES);
    /// A folder for what should survive a restart: the last known targets of pools with `discover`.
    /// Without this key, the folder that systemd provides (`StateDirectory=`); if there is none,
    /// nothing is stored.
    state_dir: Text = text("a folder such as \"/var/lib/evenkeel\"", MAX_PATH_BYTES);
    admin: SubTable<Admin> = one();
    workers: SubTable<Workers> = one();
    privileges: Option<Privileges> = one();
    sync: Option<Arc<AffinitySyncConfig>> = one();
    resolver: Resolver = one();
    access_log: SwitchTable<AccessLog> = switch(false);
    log: SubTable<Log> = one();
    tracing: SubTable<Tracing> = one();
    metrics: SubTable<Metrics> = one();
    listener: NamedTables<Listener> = named().required();
    pool: NamedTables<Pool> = named();
    vrrp: NamedTables<VrrpKeys> = named();
    cluster: Option<Arc<Cluster>> = one();
}

table! {
    /// The admin API, `/metrics`, `/health` and `/ready`. Enabled unless `bind = "off"`.
    ADMIN: Admin = "admin", alone bind;

    /// The address to listen on. Any other than loopback or a unix socket requires a `token`.
    /// Why this default: Status and metrics work without setup, but only from this machine.
    bind: CustomSyntax = form("an address such as \"127.0.0.1:9900\", \"unix:/run/evenkeel.sock\", or \"off\"")
        .or_text("127.0.0.1:9900")
        .needs_restart();
    /// Permissions of the unix socket in `bind`, as for `chmod`; the umask does not apply.
    /// Why this default: Any user who can open the socket can change everything without a token. To
    /// admit others, use a group and `0660`.
    mode: CustomSyntax = form("permissions in octal such as \"0600\" or \"0660\"").or_text("0600").needs_restart();
    /// If set, all requests except `/health` and `/ready` must send it as
    /// `Authorization: Bearer …`. It is never printed.
    token: SubTable<Secret> = one();
    /// Serve `/metrics` without a token.
    /// Why this default: Metrics reveal the names of pools and targets.
    open_metrics: bool = flag(false);
    /// A file for one JSON line per change made through the API. Without it, the lines go to
    /// standard error. A relative path starts at the working directory.
    audit_log: Text = text("a file name", MAX_PATH_BYTES);
}

table! {
    /// The threads that serve connections.
    WORKERS: Workers = "workers", alone count;

    /// Their number. `auto` means one per CPU that the cgroup and the affinity mask allow.
    /// Why this default: Each worker has its own sockets and tables, and more workers would only
    /// compete for the CPUs.
    count: Option<u16> = count_or("auto", 1, MAX_WORKERS).needs_restart();
}

table! {
    /// One line per request (HTTP) or connection (TCP). Enabled by this table, or by `access_log =
    /// true`. It is off by default because it costs CPU time and disk space.
    ACCESS_LOG: AccessLog = "access_log", alone path;

    /// The log file. Without it, the lines go to standard output. A relative path starts at the
    /// working directory.
    path: Text = text("a file name", MAX_PATH_BYTES);
    /// The format of each line. `common` and `combined` are those of Apache and nginx, which many
    /// programs read; they have no room for most of the fields.
    /// Why this default: Access logs are mostly read by programs.
    format: LineFormat = word().or_text("json");
    /// Additional fields. For HTTP, the request's headers `User-Agent`, `Referer` and
    /// `X-Request-Id`. For clients that use TLS, `ja4`: a fingerprint of the client program, taken
    /// from its TLS handshake. For clients behind a proxy (`proxy_protocol`): `proxy`, the address
    /// of that proxy. `unique_id`: the id of the connection that the PROXY protocol passes on.
    fields: List = list(&ValueKind::Keyword { words: keywords::<LogField>, later: &[] }, LogField::ALL.len());
    /// Headers of HTTP requests to log, by name: `x-tenant` becomes the field `header_x_tenant`. Of
    /// headers that contain credentials, such as `Authorization` and `Cookie`, only the presence is
    /// logged, as `redacted`.
    headers: List = list(&ValueKind::CustomSyntax { what: "the name of a header such as \"x-tenant\"" }, MAX_LOG_HEADERS);
}

table! {
    /// The process log on standard error, with one line for each start, reload, stop, error, and
    /// change in the health of a target.
    LOG: Log = "log", alone level;

    /// The lowest level to log. `error`: needs an operator's action; `warn`: needs an operator's
    /// attention; `info`: normal operation; `debug`: single connections, attempts, probes and
    /// look-ups. Entries of the form `MODULE=LEVEL`, separated by commas, set the levels of modules.
    /// The variable `EVENKEEL_LOG` replaces this key.
    /// Why this default: Normal operation logs a few lines a day, all of which help to diagnose a
    /// problem.
    level: CustomSyntax = form("a level such as \"info\", or a filter such as \"info,evenkeel_discovery=debug\"").or_text("info");
    /// The format of each line.
    /// Why this default: This log is mostly read by people.
    format: LogFormat = word().or_text("text");
    /// Whether each line has a timestamp. `auto`: unless it goes to the systemd journal, which adds
    /// its own.
    /// Why this default: The journal already records the time.
    time: LogTime = word().or_text("auto");
}
