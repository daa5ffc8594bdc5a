//! `[pool.NAME.discover]`.

use std::time::Duration;

use crate::keys::Secret;
use crate::keys::ValueKind;
use crate::limits::{MAX_ENDPOINT_BYTES, MAX_ENTRIES, MAX_PATH_BYTES, MAX_TARGETS, MAX_URL_BYTES};
use crate::schema::table::table;
use crate::schema::value_spec::*;

table! {
    /// Discovers targets in addition to those in `targets`, and follows changes. Set exactly one of
    /// `dns`, `file`, `http`, `docker`, `consul`, `custom` and `agents`. If the source fails, the
    /// last known targets stay in use. Targets that it no longer lists are drained.
    DISCOVER: Discover = "pool.NAME.discover", alone dns;

    /// A name with a port: each of its addresses is a target. Without a port, a name such as
    /// `_http._tcp.app.internal`: its SRV records have the targets with their ports, priorities and
    /// weights. Name servers and limits on TTLs are those of `[resolver]`.
    dns: CustomSyntax = form("a name such as \"app.internal:8080\", or \"_http._tcp.app.internal\" for SRV records");
    /// A file in TOML, or in JSON if its name ends in `.json`: `targets = […]` as in a pool. It
    /// must be a single list, so that a half-written file is never read as a whole one.
    file: Text = text("a file name such as \"targets.toml\"", MAX_PATH_BYTES);
    /// A URL that returns the same JSON. ETags and long polls (`Prefer: wait`) are used if the
    /// server supports them.
    http: Text = text("a URL such as \"https://registry.internal/app.json\"", MAX_URL_BYTES);
    /// The address of Docker's API. The targets are the running containers with the label
    /// `evenkeel.pool=NAME`, where NAME is this pool; further labels are `evenkeel.port`,
    /// `evenkeel.weight` and `evenkeel.network`.
    docker: CustomSyntax = form("the address of Docker's API such as \"unix:/var/run/docker.sock\"");
    /// The URL of a Consul agent with the name of a service; parameters such as `tag` and `dc` may
    /// follow. The targets are the instances that pass Consul's own checks.
    consul: Text = text("a URL such as \"http://127.0.0.1:8500/web?tag=v2\"", MAX_URL_BYTES);
    /// A discovery source added by an application that embeds [the library](../guides/library.md).
    custom: Text = text("the name of a custom discovery source", 64);
    /// The targets are the agents that have registered this endpoint at a listener with
    /// `protocol = "tunnel"`: programs that connect to the balancer, for example from behind a NAT,
    /// and serve through that connection. With `"*"`, each endpoint gets a pool of its own with the
    /// settings of this one; HTTP requests name theirs with the header `x-piko-endpoint`, or else
    /// with the first label of their host.
    agents: Text = text("the name of an endpoint, or \"*\"", MAX_ENDPOINT_BYTES);
    /// `https://`: files with the certificates of trusted authorities. Without this key, those that
    /// the system trusts.
    ca: List = one_or_list(&ValueKind::CustomSyntax { what: "a file with certificates" }, MAX_ENTRIES);
    /// `http` and `consul`: a secret to send as `Authorization: Bearer …`, stored in `env` or
    /// `file` as for `[admin]`.
    token: SubTable<Secret> = one();
    /// `file`: how often to check for changes. `http` and `custom`: the time from one request to
    /// the next, except for long polls.
    /// Why this default: A new target serves within seconds, and checking a file is cheap. Long
    /// polls, Docker and Consul report changes at once.
    interval: Duration = wait(seconds(2));
    /// If fewer targets than this are listed, none is removed, except containers that have stopped
    /// and instances that were deregistered from Consul.
    /// Why this default: An empty list is more often an error of the source than the end of a
    /// service.
    min_targets: u32 = count(0, MAX_TARGETS as u64).or(1);
    /// If the number of targets shrinks by more than this at once, none is removed, with the same
    /// exceptions.
    /// Why this default: Autoscalers rarely remove more than half at once, so a larger drop
    /// suggests a broken source. Replaced targets do not count.
    max_removed_percent: u8 = count(0, 100).or(50);
}
