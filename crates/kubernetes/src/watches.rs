//! Watches the objects that a configuration needs.
//!
//! ```text
//! listing ──complete──▶ watching ──410, the version has expired──▶ listing
//!    └──404──▶ the kind's next API version, or a wait for its definition
//! ```
//!
//! A list is reported only once it is complete, and an error is never reported as an empty one. The
//! balancer therefore keeps serving the last known objects while the API server is away.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use evenkeel_config::{Config, DiscoverySource, ObjectName};
use evenkeel_kubernetes_config::{Kind, ObjectId, Owners};
use futures_util::StreamExt;
use k8s_openapi::api::core::v1::Node;
use kube::runtime::watcher::{self, Error, Event};
use kube::{Api, Client};
use serde_json::Value as Json;
use tokio::sync::mpsc::Sender;
use tokio::time::sleep;

use crate::api;

const FIRST_RETRY_DELAY: Duration = Duration::from_millis(100);
const MAX_RETRY_DELAY: Duration = Duration::from_secs(3);
/// How often to look for a kind whose definition is not installed.
const DEFINITION_INTERVAL: Duration = Duration::from_secs(5);
/// The server ends a watch after this time, so a dead connection is noticed soon after it.
const WATCH_SECONDS: u32 = 60;
/// These Secrets are large, and never hold a certificate.
const SECRET_FIELDS: &str = "type!=helm.sh/release.v1,type!=kubernetes.io/dockerconfigjson";
const ZONE_LABEL: &str = "topology.kubernetes.io/zone";

/// A kind in one namespace, or in all.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Scope {
    pub(crate) kind: Kind,
    pub(crate) namespace: Option<String>,
}

#[derive(Debug)]
pub(crate) enum Change {
    /// A complete list in this API version. As text, objects take far less memory.
    Listed(Scope, &'static str, Vec<String>),
    Applied(Kind, Json),
    Deleted(ObjectId),
    Zone(String),
    /// The stored record, if there is one.
    Owners(Option<Arc<Owners>>),
}

/// Without `[kubernetes]`, only the namespaces of `discover.kubernetes` are watched.
pub(crate) fn scopes(config: &Config) -> BTreeSet<Scope> {
    let settings = config.kubernetes.as_deref();
    let own_namespaces = settings.map_or(&[][..], |settings| &settings.namespaces);
    let watches_all = settings.is_some() && own_namespaces.is_empty();

    let mut scopes = BTreeSet::new();
    for kind in Kind::needed(settings) {
        if watches_all || !kind.is_namespaced() {
            scopes.insert(Scope { kind, namespace: None });
            continue;
        }

        let others = named_objects(config, kind).into_iter().map(|name| &name.namespace);
        for namespace in own_namespaces.iter().chain(others) {
            scopes.insert(Scope { kind, namespace: Some(namespace.clone()) });
        }
    }

    scopes
}

/// The objects that the configuration names. They may be outside `kubernetes.namespaces`.
fn named_objects(config: &Config, kind: Kind) -> Vec<&ObjectName> {
    let settings = config.kubernetes.as_deref();
    let address_from = settings.and_then(|settings| settings.address_from.as_ref());
    let certificate =
        settings.and_then(|settings| settings.ingress.as_ref()?.default_certificate.as_ref());
    let discovered =
        config.pools.iter().filter_map(|pool| match &pool.discover.as_ref()?.discovery_source {
            DiscoverySource::Kubernetes(port) => Some(&port.service),
            _ => None,
        });

    match kind {
        Kind::Service => discovered.chain(address_from).collect(),
        Kind::EndpointSlice => discovered.collect(),
        Kind::Secret => certificate.into_iter().collect(),
        _ => Vec::new(),
    }
}

/// Never gives up, and reports nothing while the API server is away.
pub(crate) async fn watch(client: Client, scope: Scope, changes: Sender<Change>) {
    let mut watch = Watch { client, scope, changes, has_listed: false, error: None };
    loop {
        for version in watch.scope.kind.versions() {
            watch.until_not_found(version).await;
        }

        // Objects are deleted before their definition, so a later 404 never empties the list.
        if !std::mem::replace(&mut watch.has_listed, true) {
            let kind = watch.scope.kind.name();
            tracing::info!(kind, "the cluster has no definition of {kind}");
            let _ = watch.changes.send(Change::Listed(watch.scope.clone(), "v1", Vec::new())).await;
        }

        sleep(DEFINITION_INTERVAL).await;
    }
}

struct Watch {
    client: Client,
    scope: Scope,
    changes: Sender<Change>,
    has_listed: bool,
    /// The last one that was logged.
    error: Option<String>,
}

impl Watch {
    async fn until_not_found(&mut self, version: &'static str) {
        let kind = self.scope.kind;
        let objects = api::objects(&self.client, kind, version, self.scope.namespace.as_deref());
        let start =
            |is_cached| watcher::watcher(objects.clone(), settings(kind, is_cached)).boxed();

        let mut is_cached = !self.has_listed && is_listed_from_cache(kind);
        let mut events = start(is_cached);
        let mut listed = Vec::new();
        let mut delay = FIRST_RETRY_DELAY;
        while let Some(event) = events.next().await {
            let change = match event {
                Ok(Event::Init) => {
                    listed.clear();
                    // A cache may be older than what is known already.
                    if is_cached && self.has_listed {
                        is_cached = false;
                        events = start(is_cached);
                    }
                    continue;
                }
                Ok(Event::InitApply(object)) => {
                    listed.push(object.text);
                    continue;
                }
                Ok(Event::InitDone) => {
                    Change::Listed(self.scope.clone(), version, std::mem::take(&mut listed))
                }
                Ok(Event::Apply(object)) => Change::Applied(kind, object.to_json()),
                Ok(Event::Delete(object)) => {
                    let namespace = object.metadata.namespace.unwrap_or_default();
                    let name = object.metadata.name.unwrap_or_default();
                    Change::Deleted(ObjectId { kind, name: ObjectName { namespace, name } })
                }
                Err(error) => {
                    match describe(&error) {
                        (Some(404), _) if kind.is_custom() => return,
                        (Some(410), _) => tracing::info!(
                            "{}: the watch has expired; listing again",
                            kind.plural()
                        ),
                        (_, message) => self.report(message),
                    }
                    sleep(delay).await;
                    delay = (2 * delay).min(MAX_RETRY_DELAY);
                    continue;
                }
            };
            (self.has_listed, self.error, delay) = (true, None, FIRST_RETRY_DELAY);
            let _ = self.changes.send(change).await;
        }
    }

    fn report(&mut self, error: String) {
        if self.error.as_ref() != Some(&error) {
            let kind = self.scope.kind.plural();
            tracing::warn!(kind, error, "cannot watch {kind}: {error}; the known ones stay in use");
            self.error = Some(error);
        }
    }
}

/// The API server's cache delivers a list five times as fast as etcd, but in one piece, and perhaps
/// a moment late. Secrets and ConfigMaps can be too large for that, and a Gateway that is missing from
/// a list loses its address.
fn is_listed_from_cache(kind: Kind) -> bool {
    !matches!(kind, Kind::Secret | Kind::ConfigMap | Kind::Gateway)
}

fn settings(kind: Kind, is_cached: bool) -> watcher::Config {
    let mut settings = watcher::Config::default().timeout(WATCH_SECONDS);
    if is_cached {
        settings = watcher::Config { page_size: None, ..settings.any_semantic() };
    }
    if kind == Kind::Secret { settings.fields(SECRET_FIELDS) } else { settings }
}

fn describe(error: &Error) -> (Option<u16>, String) {
    match error {
        Error::InitialListFailed(error)
        | Error::WatchStartFailed(error)
        | Error::WatchFailed(error) => (api::status_of(error), api::describe(error)),
        Error::WatchError(status) => (Some(status.code), status.message.clone()),
        Error::NoResourceVersion => (None, error.to_string()),
    }
}

/// Looks up the zone of the node in `NODE_NAME`.
pub(crate) async fn find_zone(client: Client, changes: Sender<Change>) {
    let Ok(name) = std::env::var("NODE_NAME") else { return };
    loop {
        match api::request(Api::<Node>::all(client.clone()).get(&name)).await {
            Ok(node) => {
                if let Some(zone) = node.metadata.labels.unwrap_or_default().remove(ZONE_LABEL) {
                    let _ = changes.send(Change::Zone(zone)).await;
                }
                return;
            }
            Err(api::RequestError { status: Some(403 | 404), message }) => {
                return tracing::warn!(
                    "the zone is unknown, so the hints of endpoints are ignored: {message}"
                );
            }
            Err(_) => sleep(MAX_RETRY_DELAY).await,
        }
    }
}
