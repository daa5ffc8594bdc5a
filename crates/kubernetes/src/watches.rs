//! Watches the objects that a configuration needs.
//!
//! ```text
//! listing ──complete──▶ watching ──410 or 504, the version is unknown──▶ listing
//!    ├──no response in time──▶ listing, with twice the time
//!    ├──403, and the namespace is deleted──▶ an empty list, and a wait for its return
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
use k8s_openapi::api::core::v1::{Namespace, Node};
use kube::runtime::watcher::{self, Error, Event};
use kube::{Api, Client};
use serde_json::Value as Json;
use tokio::sync::mpsc::Sender;
use tokio::time::{sleep, timeout};

use crate::api;

const FIRST_RETRY_DELAY: Duration = Duration::from_millis(100);
const MAX_RETRY_DELAY: Duration = Duration::from_secs(3);
/// How often to look for a kind whose definition is not installed, or for a deleted namespace.
const ABSENCE_INTERVAL: Duration = Duration::from_secs(5);
/// For each page of a list. It doubles after a timeout, so that a slow list completes too.
const FIRST_LIST_TIMEOUT: Duration = Duration::from_secs(10);
const MAX_LIST_TIMEOUT: Duration = Duration::from_secs(160);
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
    /// The namespace or the definition does not exist.
    Absent(Scope),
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
    let mut watch = Watch {
        client,
        scope,
        changes,
        has_listed: false,
        is_namespace_absent: false,
        error: None,
        retry_delay: FIRST_RETRY_DELAY,
        list_timeout: FIRST_LIST_TIMEOUT,
    };
    loop {
        for version in watch.scope.kind.versions() {
            watch.until_not_found(version).await;
        }

        // Objects are deleted before their definition, so a later 404 never empties the list.
        if !std::mem::replace(&mut watch.has_listed, true) {
            let kind = watch.scope.kind.name();
            tracing::info!(kind, "the cluster has no definition of {kind}");
            let _ = watch.changes.send(Change::Absent(watch.scope.clone())).await;
        }

        sleep(ABSENCE_INTERVAL).await;
    }
}

struct Watch {
    client: Client,
    scope: Scope,
    changes: Sender<Change>,
    has_listed: bool,
    /// Whether the last list stands for a namespace that does not exist.
    is_namespace_absent: bool,
    /// The last one that was logged.
    error: Option<String>,
    retry_delay: Duration,
    list_timeout: Duration,
}

/// Why a watch cannot resume where it was.
#[derive(PartialEq, Eq)]
enum Interruption {
    NeedsList,
    NoDefinition,
}

impl Watch {
    async fn until_not_found(&mut self, version: &'static str) {
        while self.list_and_watch(version).await == Interruption::NeedsList {}
    }

    async fn list_and_watch(&mut self, version: &'static str) -> Interruption {
        let kind = self.scope.kind;
        let objects = api::objects(&self.client, kind, version, self.scope.namespace.as_deref());
        // A cache may be older than what is known already.
        let is_cached = !self.has_listed && is_listed_from_cache(kind);
        let mut events = watcher::watcher(objects, settings(kind, is_cached)).boxed();

        let mut listed = Vec::new();
        let mut is_listing = true;
        loop {
            // `kube` has a timeout for watches, but none for lists.
            let next = if is_listing {
                timeout(self.list_timeout, events.next()).await
            } else {
                Ok(events.next().await)
            };
            let Ok(Some(event)) = next else {
                self.report(format!("no complete list within {} s", self.list_timeout.as_secs()));
                self.list_timeout = (2 * self.list_timeout).min(MAX_LIST_TIMEOUT);
                return Interruption::NeedsList;
            };

            let change = match event {
                Ok(Event::Init) if !is_listing => return Interruption::NeedsList,
                Ok(Event::Init) => {
                    listed.clear();
                    continue;
                }
                Ok(Event::InitApply(object)) => {
                    listed.push(object.text);
                    continue;
                }
                Ok(Event::InitDone) => {
                    is_listing = false;
                    self.has_listed = true;
                    self.is_namespace_absent = false;
                    self.list_timeout = FIRST_LIST_TIMEOUT;
                    Change::Listed(self.scope.clone(), version, std::mem::take(&mut listed))
                }
                Ok(Event::Apply(object)) => Change::Applied(kind, object.to_json()),
                Ok(Event::Delete(object)) => {
                    let namespace = object.metadata.namespace.unwrap_or_default();
                    let name = object.metadata.name.unwrap_or_default();
                    Change::Deleted(ObjectId { kind, name: ObjectName { namespace, name } })
                }
                Err(error) => match self.handle_error(error).await {
                    Some(interruption) => return interruption,
                    None => continue,
                },
            };

            self.error = None;
            self.retry_delay = FIRST_RETRY_DELAY;
            let _ = self.changes.send(change).await;
        }
    }

    /// Waits until the next attempt is due.
    async fn handle_error(&mut self, error: Error) -> Option<Interruption> {
        let kind = self.scope.kind;
        let (status, message) = describe(&error);

        // Our Role is deleted with its namespace.
        if status == Some(403) && self.is_namespace_deleted().await {
            self.report_absent_namespace().await;
            sleep(ABSENCE_INTERVAL).await;
            return Some(Interruption::NeedsList);
        }

        // The API server checks permissions first, and roles from before this kind existed lack it.
        if status == Some(403) && kind == Kind::RoutePolicy && self.is_undefined().await {
            return Some(Interruption::NoDefinition);
        }
        // A role that was written by hand may lack such a kind, which must not stop every route.
        if status == Some(403) && kind.is_foreign_policy() {
            if !self.is_undefined().await {
                self.report(message);
            }
            return Some(Interruption::NoDefinition);
        }

        match status {
            Some(404) if kind.is_custom() => return Some(Interruption::NoDefinition),
            Some(410) => tracing::info!("{}: the watch has expired; listing again", kind.plural()),
            _ => self.report(message),
        }
        sleep(self.retry_delay).await;
        self.retry_delay = (2 * self.retry_delay).min(MAX_RETRY_DELAY);

        // 504 also means that our version is newer than the server's, as after a restore of etcd.
        matches!(status, Some(410 | 504)).then_some(Interruption::NeedsList)
    }

    /// Whether the cluster is known to lack the group of the kind. Every account may ask that.
    async fn is_undefined(&self) -> bool {
        let kind = self.scope.kind;
        let version = format!("{}/{}", kind.group(), kind.versions()[0]);

        let found = api::request(self.client.list_api_group_resources(&version)).await;
        found.is_err_and(|error| error.status == Some(404))
    }

    /// `false` if that is unknown: objects that we may not read can still own hosts or guard paths.
    async fn is_namespace_deleted(&self) -> bool {
        let Some(name) = &self.scope.namespace else { return false };
        let namespaces = Api::<Namespace>::all(self.client.clone());

        let found = api::request(namespaces.get_opt(name)).await;
        found.is_ok_and(|found| found.is_none_or(|one| one.metadata.deletion_timestamp.is_some()))
    }

    async fn report_absent_namespace(&mut self) {
        if std::mem::replace(&mut self.is_namespace_absent, true) {
            return;
        }

        let kind = self.scope.kind.plural();
        let namespace = self.scope.namespace.as_deref().unwrap_or_default();
        tracing::warn!(kind, "the namespace {namespace} is deleted, so it has no {kind}");

        self.has_listed = true;
        let _ = self.changes.send(Change::Absent(self.scope.clone())).await;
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
