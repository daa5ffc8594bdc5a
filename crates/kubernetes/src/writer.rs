//! Writes status, Events and the Services of Gateways.
//!
//! ```text
//! up to date ──a change──▶ outdated ──we hold the Lease──▶ writing ──all have succeeded──▶ up to date
//!                              ▲─────────a failure, and a pause──┘
//! ```
//!
//! Writes run in their own task, so that a slow API server delays no route. A failed one is not
//! repeated as it was: the status is computed again, from the objects of that time.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::time::Duration;

use evenkeel_kubernetes_config::{Kind, Notice, Objects, ServiceChange, StatusUpdate};
use futures_util::{FutureExt, StreamExt, stream};
use k8s_openapi::api::core::v1::{Event, EventSource, ObjectReference};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, Time};
use kube::api::{DeleteParams, Patch, PatchParams, PostParams};
use kube::{Api, Client};
use serde_json::json;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

use crate::api::{self, RequestError, request};
use crate::lease::{Leadership, Lease};

const CONCURRENT_WRITES: usize = 8;
const RETRY_DELAY: Duration = Duration::from_secs(2);
/// Events expire, so those of lasting problems are created again.
const EVENT_INTERVAL: Duration = Duration::from_secs(15 * 60);
/// The Lease records a limited number of addresses, so writing does not wait for all.
const MAX_AWAITED_ADDRESSES: usize = 16;
const MAX_EVENT_CHARS: usize = 1_000;

pub(crate) struct Writer {
    client: Client,
    pub(crate) lease: Lease,
    /// Whether the status must be computed again.
    pub(crate) is_outdated: bool,
    /// Results in whether all writes have succeeded.
    running: Option<JoinHandle<bool>>,
    /// The hashes of the Events that were created since `events_since`.
    events: HashSet<u64>,
    events_since: Instant,
}

enum Write {
    Status(StatusUpdate, &'static str),
    Event(Box<Event>),
    /// With the UID of the Gateway, which gets an Event if it fails.
    Service(ServiceChange, Option<String>),
}

impl Writer {
    pub(crate) fn new(client: Client, lease: Lease) -> Self {
        Self {
            client,
            lease,
            is_outdated: false,
            running: None,
            events: HashSet::new(),
            events_since: Instant::now(),
        }
    }

    /// If it is time to [`write`](Self::write), returns the addresses that were ever published.
    pub(crate) fn poll(&mut self, addresses: &[String]) -> Option<Vec<String>> {
        self.lease.record(addresses);

        // Only one batch of writes runs at a time.
        let has_failed = match &mut self.running {
            Some(task) => !task.now_or_never()?.unwrap_or(false),
            None => false,
        };
        self.running = None;

        let term = self.lease.leadership.term();
        if has_failed || term.is_none() || self.events_since.elapsed() > EVENT_INTERVAL {
            self.is_outdated = true;
            self.events.clear();
            self.events_since = Instant::now();
        }

        // An address is recorded first, so that any later holder can remove it.
        let term = term.filter(|term| {
            addresses
                .iter()
                .take(MAX_AWAITED_ADDRESSES)
                .all(|address| term.addresses.contains(address))
        })?;
        std::mem::take(&mut self.is_outdated).then_some(term.addresses)
    }

    pub(crate) fn write(
        &mut self,
        updates: Vec<StatusUpdate>,
        services: &[ServiceChange],
        notices: BTreeSet<Notice>,
        objects: &Objects,
        versions: &HashMap<Kind, &'static str>,
    ) {
        let version = |kind| versions.get(&kind).copied().unwrap_or("v1");
        let services = services.iter().map(|change| {
            let uid = objects.version(&change.gateway).map(|version| version.uid.clone());
            Write::Service(change.clone(), uid)
        });
        let updates = updates
            .into_iter()
            .map(|update| (version(update.object.kind), update))
            .map(|(version, update)| Write::Status(update, version));

        let mut writes: Vec<_> = services.chain(updates).collect();
        for (notice, uid) in self.unreported(notices, objects) {
            let event = event(&notice, uid, version(notice.object.kind));
            writes.push(Write::Event(event.into()));
        }

        self.running = Some(tokio::spawn(write_all(
            self.client.clone(),
            self.lease.leadership.clone(),
            writes,
        )));
    }

    /// The notices that have no Event yet, with the UIDs of their objects. One that has gone is
    /// forgotten, so that it is reported again if it returns.
    fn unreported<'o>(
        &mut self,
        notices: BTreeSet<Notice>,
        objects: &'o Objects,
    ) -> Vec<(Notice, &'o str)> {
        let reported = std::mem::take(&mut self.events);
        let mut unreported = Vec::new();

        for notice in notices {
            let Some(version) = objects.version(&notice.object) else { continue };
            let hash = event_hash(&notice, &version.uid);

            self.events.insert(hash);
            if !reported.contains(&hash) {
                unreported.push((notice, version.uid.as_str()));
            }
        }

        unreported
    }
}

/// In RFC 3339, with the precision that the API server keeps.
pub(crate) fn now() -> String {
    format!("{:.0}", jiff::Timestamp::now())
}

async fn write_all(client: Client, leadership: Leadership, writes: Vec<Write>) -> bool {
    let is_leader = move |_: &Write| std::future::ready(leadership.term().is_some());
    let results = stream::iter(writes)
        .take_while(is_leader)
        .map(|one| write(client.clone(), one))
        .buffer_unordered(CONCURRENT_WRITES);

    // After a conflict or a deletion, the watch delivers the newer version.
    let errors = results.filter_map(|result| {
        std::future::ready(result.err().filter(|error| !matches!(error.status, Some(404 | 409))))
    });
    let errors: Vec<_> = errors.collect().await;

    let Some(first) = errors.first() else { return true };
    tracing::warn!("{} writes to the API server have failed: {}", errors.len(), first.message);
    sleep(RETRY_DELAY).await;
    false
}

async fn write(client: Client, write: Write) -> Result<(), RequestError> {
    match write {
        Write::Status(StatusUpdate { object, resource_version, status }, version) => {
            let objects = api::objects(&client, object.kind, version, Some(&object.name.namespace));
            let patch = Patch::Merge(
                json!({ "metadata": { "resourceVersion": resource_version }, "status": status }),
            );
            request(objects.patch_status(&object.name.name, &PatchParams::default(), &patch))
                .await
                .map(drop)
        }
        Write::Event(event) => create(client, &event).await,
        Write::Service(change, uid) => write_service(client, change, uid).await,
    }
}

async fn write_service(
    client: Client,
    ServiceChange { gateway, service, manifest }: ServiceChange,
    uid: Option<String>,
) -> Result<(), RequestError> {
    let services = api::objects(&client, Kind::Service, "v1", Some(&service.namespace));
    let Some(manifest) = manifest else {
        return request(services.delete(&service.name, &DeleteParams::default())).await.map(drop);
    };

    let parameters = PatchParams::apply("evenkeel").force();
    let Err(error) =
        request(services.patch(&service.name, &parameters, &Patch::Apply(manifest))).await
    else {
        return Ok(());
    };

    let message = format!("the Service {service} cannot be written: {}", error.message);
    let notice = Notice { object: gateway, reason: "ServiceFailed", message };
    let reported = create(client, &event(&notice, &uid.unwrap_or_default(), "v1")).await;
    // An invalid one stays so until its Gateway changes, and must not delay other writes.
    if error.status == Some(422) { reported } else { Err(error) }
}

async fn create(client: Client, event: &Event) -> Result<(), RequestError> {
    let namespace = event.involved_object.namespace.as_deref().unwrap_or("default");
    let events = Api::<Event>::namespaced(client, namespace);
    request(events.create(&PostParams::default(), event)).await.map(drop)
}

/// The same in every replica, so that a new holder repeats no Event.
fn event_hash(notice: &Notice, uid: &str) -> u64 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one((uid, notice))
}

fn event(notice: &Notice, uid: &str, version: &str) -> Event {
    let hash = event_hash(notice, uid);
    let kind = notice.object.kind;
    let name = &notice.object.name;
    let now = Some(Time(k8s_openapi::jiff::Timestamp::now()));

    Event {
        metadata: ObjectMeta {
            name: Some(format!("evenkeel.{hash:016x}")),
            ..ObjectMeta::default()
        },
        involved_object: ObjectReference {
            api_version: Some(
                format!("{}/{version}", kind.group()).trim_start_matches('/').to_owned(),
            ),
            kind: Some(kind.name().to_owned()),
            namespace: kind.is_namespaced().then(|| name.namespace.clone()),
            name: Some(name.name.clone()),
            uid: Some(uid.to_owned()),
            ..ObjectReference::default()
        },
        type_: Some("Warning".to_owned()),
        reason: Some(notice.reason.to_owned()),
        message: Some(notice.message.chars().take(MAX_EVENT_CHARS).collect()),
        source: Some(EventSource { component: Some("evenkeel".to_owned()), host: None }),
        count: Some(1),
        first_timestamp: now.clone(),
        last_timestamp: now,
        ..Event::default()
    }
}
