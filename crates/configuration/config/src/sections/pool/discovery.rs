//! `[pool.NAME.discover]`.

use std::sync::Arc;
use std::time::Duration;

use evenkeel_types::{PoolName, TargetAddr};

use crate::{AsyncCallback, LabeledTarget, NamedExtension, ServicePort};
use evenkeel_schema::definition::quoted;
use evenkeel_schema::diagnostics::problem::Position;
use evenkeel_schema::extension;
use evenkeel_schema::prelude::*;
use evenkeel_schema::values::address;
use evenkeel_schema::values::secret::SecretKeys;
use evenkeel_schema::values::secret::token;
use evenkeel_schema::values::service_url::ServiceUrl;
use evenkeel_schema::values::service_url::service_url;

section! {
    /// Discovers targets in addition to those in `targets`, and follows changes. Set exactly one of
    /// `dns`, `file`, `http`, `docker`, `consul`, `kubernetes`, `custom` and `agents`. If the source
    /// fails, the last known targets stay in use. Targets that it no longer lists are drained.
    DISCOVER: DiscoverKeys = "pool.NAME.discover", alone dns;
    pub struct Discovery, read(reader, position: &Position);

    /// A name with a port: each of its addresses is a target. Without a port, a name such as
    /// `_http._tcp.app.internal`: its SRV records have the targets with their ports, priorities and
    /// weights. Name servers and limits on TTLs are those of `[resolver]`.
    dns: CustomSyntax = form("a name such as \"app.internal:8080\", or \"_http._tcp.app.internal\" for SRV records"),
        print |discovery, out| discovery.discovery_source.print(out);
    /// A file in TOML, or in JSON if its name ends in `.json`: `targets = […]` as in a pool. It
    /// must be a single list, so that a half-written file is never read as a whole one.
    file: Text = text("a file name such as \"targets.toml\"", MAX_PATH_BYTES).privileged();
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
    /// A port of a Kubernetes Service, by name or number. The targets are those of its
    /// EndpointSlices, and are removed as soon as those omit them. Needs `evenkeel-kubernetes`.
    kubernetes: CustomSyntax = form("a Service's port such as \"shop/api:http\"");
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
    ca: List = one_or_list(&ValueKind::CustomSyntax { what: "a file with certificates" }, MAX_ENTRIES).privileged();
    /// `http` and `consul`: a secret to send as `Authorization: Bearer …`, stored in `env` or
    /// `file` as for `[admin]`.
    token: SubTable<SecretKeys> = one();
    /// `file`: how often to check for changes. `http` and `custom`: the time from one request to
    /// the next, except for long polls.
    /// Why this default: A new target serves within seconds, and checking a file is cheap. Long
    /// polls, Docker and Consul report changes at once.
    pub interval: Duration = wait(seconds(2));
    /// If fewer targets than this are listed, none is removed until `hold` has passed, except
    /// containers that have stopped and instances that were deregistered from Consul. Unless this
    /// is 0, an empty list never removes the last known targets.
    /// Why this default: An empty list is more often an error of the source than the end of a
    /// service.
    pub min_targets: u32 = count(0, MAX_TARGETS as u64).or(1);
    /// If the number of targets shrinks by more than this at once, none is removed until `hold`
    /// has passed, with the same exceptions.
    /// Why this default: Autoscalers rarely remove more than half at once, so a larger drop
    /// suggests a broken source. Replaced targets do not count.
    pub max_removed_percent: u8 = count(0, 100).or(50);
    /// How long `min_targets` and `max_removed_percent` keep a target that is no longer listed.
    /// With `dns`, the target is removed by the first answer after that.
    /// Why this default: It bridges the restart of a registry or a name server, and still follows
    /// an autoscaler promptly.
    pub hold: Duration = wait(seconds(30));
    /// How long every target stays in use after it was last listed, like HAProxy's
    /// `hold obsolete`. Set it for name servers that return a changing part of the addresses.
    /// Without this key, an unlisted target is removed at once.
    pub grace: Option<Duration> = inherited_wait();

    let source = read_source(reader);
    let () = check_keys(reader, source.as_ref(), position);
    /// The discovery source.
    pub discovery_source: DiscoverySource => source?;
}

impl Discovery {
    /// Whether agents register themselves for this endpoint.
    pub fn accepts_agents_of(&self, endpoint: &str) -> bool {
        matches!(&self.discovery_source, DiscoverySource::Agents(Some(own)) if own.as_str() == endpoint)
    }

    /// Whether each endpoint of agents gets a pool of its own, with the settings of this one.
    pub fn is_for_any_endpoint(&self) -> bool {
        matches!(self.discovery_source, DiscoverySource::Agents(None))
    }
}

/// An external source of targets.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum DiscoverySource {
    /// The addresses of a name, each with this port.
    Addresses {
        /// The name.
        host: Arc<str>,
        /// The port of each target.
        port: u16,
    },
    /// The SRV records of a name.
    SrvRecords(Arc<str>),
    /// A file, relative to the configuration's folder.
    File(String),
    /// An HTTP server.
    Http(ServiceUrl),
    /// The containers of a Docker daemon.
    Docker(TargetAddr),
    /// The healthy instances of a service that a Consul agent knows.
    Consul(ServiceUrl),
    /// The endpoints of a Kubernetes Service.
    Kubernetes(ServicePort),
    /// A source that the embedding application provides.
    Custom(NamedExtension<AsyncCallback<PoolName, Vec<LabeledTarget>>>),
    /// The agents that have registered this endpoint; `None`: any endpoint, each with a pool of its
    /// own.
    Agents(Option<PoolName>),
}

/// The value of [`DiscoverySource::Agents`] that means any endpoint.
pub(crate) const ANY_ENDPOINT: &str = "*";

impl DiscoverySource {
    /// The key that configures it, and its value.
    pub fn key_and_value(&self) -> (&'static str, String) {
        match self {
            Self::Addresses { host, port } => ("dns", format!("{host}:{port}")),
            Self::SrvRecords(name) => ("dns", name.to_string()),
            Self::File(name) => ("file", name.clone()),
            Self::Http(endpoint) => ("http", endpoint.url.clone()),
            Self::Docker(address) => ("docker", address.to_string()),
            Self::Consul(endpoint) => ("consul", endpoint.url.clone()),
            Self::Kubernetes(port) => ("kubernetes", port.to_string()),
            Self::Custom(discovery_source) => ("custom", discovery_source.name().to_owned()),
            Self::Agents(None) => ("agents", ANY_ENDPOINT.to_owned()),
            Self::Agents(Some(endpoint)) => ("agents", endpoint.to_string()),
        }
    }

    /// Whether both are the same source, ignoring the token and the trusted CAs.
    pub fn is_same_source(&self, other: &Self) -> bool {
        self == other || (self.url().is_some() && self.key_and_value() == other.key_and_value())
    }

    /// The URL to poll, for HTTP sources.
    pub fn url(&self) -> Option<&ServiceUrl> {
        if let Self::Http(endpoint) | Self::Consul(endpoint) = self { Some(endpoint) } else { None }
    }

    fn print(&self, out: &mut TableEntries) {
        let (name, value) = self.key_and_value();
        let key = SOURCE_KEYS.into_iter().find(|key| key.name() == name);
        key.into_iter().for_each(|key| out.text(key, &value));
        if let Some(endpoint) = self.url() {
            out.texts(DISCOVER.ca, endpoint.tls.iter().flat_map(|tls| &tls.ca));
            if let Some(from) = &endpoint.token_from {
                out.push(DISCOVER.token, from.to_value(), false);
            }
        }
    }
}

type DiscoverReader<'a> = Reader<'a, DiscoverKeys>;

/// The keys that select a discovery source. A pool has exactly one.
const SOURCE_KEYS: [Key<DiscoverKeys, ()>; 8] = [
    DISCOVER.dns.untyped(),
    DISCOVER.file.untyped(),
    DISCOVER.http.untyped(),
    DISCOVER.docker.untyped(),
    DISCOVER.consul.untyped(),
    DISCOVER.kubernetes.untyped(),
    DISCOVER.custom.untyped(),
    DISCOVER.agents.untyped(),
];

/// Rejects keys that do not suit the source. `position`: where the table is.
fn check_keys(reader: &DiscoverReader<'_>, source: Option<&DiscoverySource>, position: &Position) {
    let written: Vec<_> = SOURCE_KEYS.into_iter().filter(|key| reader.has(*key)).collect();
    let names = || quoted(&SOURCE_KEYS.map(Key::name)).replace('"', "`");
    match written[..] {
        [_] => {}
        [] => {
            let message = "`discover` has no source";
            reader.cx.problem(position, message, Some(format!("write one of {}", names())));
        }
        [_, second, ..] => {
            reader.conflict(
                second,
                "a pool can have only one discovery source",
                "use another pool for the second",
            );
        }
    }
    let url = source.and_then(DiscoverySource::url);
    for (key, is_used) in [
        (DISCOVER.ca.untyped(), url.is_some_and(|to| to.tls.is_some())),
        (DISCOVER.token.untyped(), url.is_some()),
    ] {
        if source.is_some() && reader.has(key) && !is_used {
            let message = format!("`{}` is not used here", key.name());
            reader.conflict(key, message, "remove it, or write a URL that needs it");
        }
    }
    if reader.has(DISCOVER.agents) {
        let of_lists = [
            DISCOVER.interval.untyped(),
            DISCOVER.min_targets.untyped(),
            DISCOVER.max_removed_percent.untyped(),
            DISCOVER.hold.untyped(),
            DISCOVER.grace.untyped(),
        ];
        for key in of_lists.into_iter().filter(|key| reader.has(*key)) {
            let message = format!("`{}` has no effect on agents", key.name());
            reader.conflict(key, message, "remove it: a disconnected agent cannot be kept");
        }
    }
}

fn read_source(reader: &DiscoverReader<'_>) -> Option<DiscoverySource> {
    if let Some(item) = reader.item(DISCOVER.dns) {
        return item.read(name);
    }
    if let Some(name) = reader.plain(DISCOVER.file) {
        return Some(DiscoverySource::File(name.to_owned()));
    }
    if let Some(item) = reader.item(DISCOVER.docker) {
        return item.read(address::target).map(DiscoverySource::Docker);
    }
    if let Some(item) = reader.item(DISCOVER.kubernetes) {
        return item.read(ServicePort::read).map(DiscoverySource::Kubernetes);
    }
    if let Some(item) = reader.item(DISCOVER.custom) {
        return extension::find(&item, "feed", |all| &all.discovery_sources)
            .map(DiscoverySource::Custom);
    }
    if let Some(item) = reader.item(DISCOVER.http) {
        return source_url(reader, &item).map(DiscoverySource::Http);
    }
    if let Some(item) = reader.item(DISCOVER.agents) {
        return item.read(agents);
    }
    let item = reader.item(DISCOVER.consul)?;
    let endpoint = source_url(reader, &item)?;
    if endpoint.path.starts_with("/?") || endpoint.path == "/" || endpoint.path[1..].contains('/') {
        let advice = "write one such as \"http://127.0.0.1:8500/web\"";
        item.problem("the path of the URL is not the name of a service", Some(advice.into()));
    }
    Some(DiscoverySource::Consul(endpoint))
}

/// A name with a port, or one of SRV records.
fn name(text: &str) -> Result<DiscoverySource, ValueError> {
    if text.starts_with('_') && !text.contains(':') {
        // Any port will do to check the name.
        if let Ok(TargetAddr::Name { host, .. }) = format!("{text}:1").parse() {
            return Ok(DiscoverySource::SrvRecords(host));
        }
    }
    match text.parse() {
        Ok(TargetAddr::Name { host, port }) => Ok(DiscoverySource::Addresses { host, port }),
        Ok(_) => Err(ValueError::new(
            format!("{text:?} is not a name"),
            "write addresses in the pool's `targets`",
        )),
        Err(error) => {
            let advice = "write one such as \"app.internal:8080\", or \"_http._tcp.app.internal\" for SRV records";
            Err(ValueError::new(error.to_string(), advice))
        }
    }
}

fn agents(text: &str) -> Result<DiscoverySource, ValueError> {
    if text == ANY_ENDPOINT {
        return Ok(DiscoverySource::Agents(None));
    }
    let name = PoolName::endpoint(text).map_err(|error| {
        ValueError::new(
            format!("{text:?} cannot be the name of an endpoint: {error}"),
            "write one such as \"shop\"",
        )
    })?;
    Ok(DiscoverySource::Agents(Some(name)))
}

fn source_url(reader: &DiscoverReader<'_>, item: &Item<'_>) -> Option<ServiceUrl> {
    service_url(reader, item, DISCOVER.ca, || token(reader, DISCOVER.token, "DISCOVERY_TOKEN"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_without_a_port_has_srv_records() {
        assert_eq!(
            name("_http._tcp.a.test").unwrap(),
            DiscoverySource::SrvRecords("_http._tcp.a.test".into())
        );
        assert_eq!(
            name("a.test:80").unwrap(),
            DiscoverySource::Addresses { host: "a.test".into(), port: 80 }
        );
        for bad in ["a.test", "10.0.0.1:80", "unix:/a", "_x y", ""] {
            assert!(name(bad).is_err(), "{bad}");
        }
    }
}
