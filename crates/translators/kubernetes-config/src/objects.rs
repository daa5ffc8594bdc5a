//! The known objects, reduced to the fields that are read.

use std::cell::Cell;
use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;

use evenkeel_config::ObjectName;
use serde::Deserialize;
use serde_json::Value as Json;

use crate::kind::{Kind, ObjectId};
use crate::notice::Notice;
use crate::owners::Owners;
use crate::spec::core::{Credentials, EndpointSlice, Labels, Service};
use crate::spec::gateway::{BackendTlsPolicy, Gateway, GatewayClass, ReferenceGrant};
use crate::spec::ingress::{Ingress, www_twin};
use crate::spec::routes::Route;

/// It repeats the whole object.
const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";

/// The known objects of a cluster.
#[derive(Debug, Default)]
pub struct Objects {
    /// The stored record of owners, if there is one.
    pub owners: Option<Arc<Owners>>,
    pub(crate) services: Store<Service>,
    pub(crate) slices: Store<EndpointSlice>,
    pub(crate) secrets: Store<Credentials>,
    pub(crate) fallback_certificate: Option<Object<Credentials>>,
    pub(crate) config_maps: Store<Credentials>,
    pub(crate) namespaces: Store<()>,
    pub(crate) ingress_classes: Store<()>,
    pub(crate) ingresses: Store<Ingress>,
    pub(crate) gateway_classes: Store<GatewayClass>,
    pub(crate) gateways: Store<Gateway>,
    pub(crate) listener_sets: Store<Gateway>,
    pub(crate) routes: BTreeMap<Kind, Store<Route>>,
    pub(crate) grants: Store<ReferenceGrant>,
    pub(crate) tls_policies: Store<BackendTlsPolicy>,
    /// As they are written, so that even one that is damaged closes its targets.
    pub(crate) route_policies: Store<Json>,
    pub(crate) foreign_policies: BTreeMap<Kind, Store<Json>>,
    versions: HashMap<ObjectId, Version, foldhash::fast::RandomState>,
    unreadable: BTreeMap<ObjectId, String>,
    last_revision: u64,
}

pub(crate) type Store<T> = BTreeMap<ObjectName, Object<T>>;

/// What the translation depends on.
#[derive(Debug, PartialEq)]
pub(crate) struct Object<T> {
    pub(crate) id: ObjectId,
    pub(crate) uid: String,
    /// The digits of the time in RFC 3339, which sort by time.
    pub(crate) created: u64,
    pub(crate) generation: i64,
    /// Changes with any other field, and no other object has the same.
    pub(crate) revision: u64,
    pub(crate) labels: Labels,
    pub(crate) annotations: Labels,
    pub(crate) spec: T,
}

/// What a write to an object depends on.
#[derive(Debug)]
pub struct Version {
    /// Its `metadata.uid`.
    pub uid: String,
    /// Its `metadata.resourceVersion`.
    pub resource_version: String,
    /// As JSON text, which takes a fraction of the memory of a tree.
    status: Box<str>,
    /// A hash of the inputs for which this status was found to be right.
    pub(crate) verified_for: Cell<Option<u64>>,
}

impl Version {
    pub(crate) fn status(&self) -> Json {
        serde_json::from_str(&self.status).unwrap_or_default()
    }
}

impl<T> Object<T> {
    pub(crate) fn namespace(&self) -> &str {
        &self.id.name.namespace
    }
}

/// In the order in which objects win conflicts: by age, and then by name.
pub(crate) fn oldest_first<'o, T: 'o>(
    objects: impl IntoIterator<Item = &'o Object<T>>,
) -> Vec<&'o Object<T>> {
    let mut sorted = Vec::from_iter(objects);
    // Stores are sorted by name already, so few names are compared.
    sorted.sort_by_key(|object| &object.id.name);
    sorted.sort_by_cached_key(|object| object.created);
    sorted
}

impl Objects {
    /// Adds or replaces an object. Returns its name, and whether the translation may have changed.
    pub fn insert(&mut self, kind: Kind, mut json: Json) -> (ObjectId, bool) {
        // An empty `allow:` in a policy is a mistake, and not the absence of the guard.
        if kind != Kind::RoutePolicy {
            remove_nulls(&mut json);
        }
        let text = |key: &str| json["metadata"][key].as_str().unwrap_or_default().to_owned();
        let namespace = match text("namespace") {
            _ if !kind.is_namespaced() => String::new(),
            namespace if namespace.is_empty() => "default".to_owned(),
            namespace => namespace,
        };
        let id = ObjectId { kind, name: ObjectName { namespace, name: text("name") } };
        let status = json["status"].to_string().into();
        self.versions.insert(
            id.clone(),
            Version {
                uid: text("uid"),
                resource_version: text("resourceVersion"),
                status,
                verified_for: Cell::new(None),
            },
        );
        let has_changed = match self.store(&id, Some(&json)) {
            Ok(has_changed) => self.unreadable.remove(&id).is_some() || has_changed,
            Err(error) => {
                let _ = self.store(&id, None);
                self.unreadable.insert(id.clone(), error.to_string());
                true
            }
        };
        (id, has_changed)
    }

    /// Sets the certificate for hosts that have no other, with its key, both as PEM.
    pub fn set_fallback_certificate(&mut self, chain: &str, key: &str) {
        let secret = serde_json::json!({ "stringData": { "tls.crt": chain, "tls.key": key } });
        self.fallback_certificate = Some(Object {
            id: ObjectId { kind: Kind::Secret, name: ObjectName::new("", "self-signed") },
            uid: String::new(),
            created: 0,
            generation: 0,
            revision: 0,
            labels: Labels::default(),
            annotations: Labels::default(),
            spec: Credentials::of_secret(&secret),
        });
    }

    /// Forgets an object.
    pub fn remove(&mut self, id: &ObjectId) {
        let _ = self.store(id, None);
        self.versions.remove(id);
        self.unreadable.remove(id);
    }

    /// After a complete list of a kind, in one namespace or in all, forgets those that it lacks.
    pub fn retain(&mut self, kind: Kind, namespace: Option<&str>, listed: &HashSet<ObjectName>) {
        let is_gone = |id: &&ObjectId| {
            id.kind == kind
                && namespace.is_none_or(|namespace| id.name.namespace == namespace)
                && !listed.contains(&id.name)
        };
        for id in Vec::from_iter(self.versions.keys().filter(is_gone).cloned()) {
            self.remove(&id);
        }
    }

    /// The version of an object that was seen last.
    pub fn version(&self, id: &ObjectId) -> Option<&Version> {
        self.versions.get(id)
    }

    /// The addresses at which clients reach us.
    pub fn own_addresses(&self, settings: &evenkeel_config::Kubernetes) -> Vec<String> {
        let service = settings.address_from.as_ref().and_then(|name| self.services.get(name));
        let Some(service) = service else { return settings.addresses.clone() };

        // The cluster IP is a last resort, since clients outside cannot reach it.
        let mut addresses = service.spec.addresses();
        if !settings.addresses.is_empty() {
            addresses
                .retain(|one| *one != service.spec.cluster_ip && !settings.addresses.contains(one));
        }

        addresses.extend(settings.addresses.iter().cloned());
        addresses
    }

    pub(crate) fn unreadable(&self) -> impl Iterator<Item = Notice> {
        let notice = |(id, error): (&ObjectId, &String)| Notice {
            object: id.clone(),
            reason: "Unreadable",
            message: error.clone(),
        };
        self.unreadable.iter().map(notice)
    }

    fn store(&mut self, id: &ObjectId, json: Option<&Json>) -> serde_json::Result<bool> {
        self.last_revision += 1;
        let json = json.map(|json| (json, self.last_revision));
        match id.kind {
            Kind::Service => update(&mut self.services, id, json, service),
            Kind::EndpointSlice => {
                update(&mut self.slices, id, json, |json| EndpointSlice::deserialize(json))
            }
            Kind::Secret => {
                update(&mut self.secrets, id, json, |json| Ok(Credentials::of_secret(json)))
            }
            Kind::ConfigMap => {
                update(&mut self.config_maps, id, json, |json| Ok(Credentials::of_config_map(json)))
            }
            Kind::Namespace => update(&mut self.namespaces, id, json, |_| Ok(())),
            Kind::IngressClass => update(&mut self.ingress_classes, id, json, |_| Ok(())),
            Kind::Ingress => update(&mut self.ingresses, id, json, ingress),
            Kind::GatewayClass => update(&mut self.gateway_classes, id, json, spec),
            Kind::Gateway => update(&mut self.gateways, id, json, spec),
            Kind::ListenerSet => update(&mut self.listener_sets, id, json, spec),
            Kind::ReferenceGrant => update(&mut self.grants, id, json, spec),
            Kind::BackendTlsPolicy => update(&mut self.tls_policies, id, json, spec),
            Kind::RoutePolicy => update(&mut self.route_policies, id, json, spec),
            Kind::SecurityPolicy | Kind::AuthorizationPolicy | Kind::AuthPolicy => {
                update(self.foreign_policies.entry(id.kind).or_default(), id, json, spec)
            }
            Kind::HttpRoute
            | Kind::GrpcRoute
            | Kind::TlsRoute
            | Kind::TcpRoute
            | Kind::UdpRoute => update(self.routes.entry(id.kind).or_default(), id, json, spec),
        }
    }
}

/// `json` comes with the revision that the object gets if it has changed.
fn update<T: PartialEq>(
    store: &mut Store<T>,
    id: &ObjectId,
    json: Option<(&Json, u64)>,
    read: impl Fn(&Json) -> serde_json::Result<T>,
) -> serde_json::Result<bool> {
    let Some((json, revision)) = json else { return Ok(store.remove(&id.name).is_some()) };
    let metadata = &json["metadata"];
    let map = |key: &str, kinds: &[Kind]| -> Labels {
        let members =
            metadata[key].as_object().filter(|_| kinds.contains(&id.kind)).into_iter().flatten();
        let text = |value: &Json| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        members
            .filter(|(key, _)| *key != LAST_APPLIED)
            .map(|(key, value)| (key.clone(), text(value)))
            .collect()
    };
    let old = store.get(&id.name);
    let object = Object {
        id: id.clone(),
        uid: metadata["uid"].as_str().unwrap_or_default().to_owned(),
        created: digits(metadata["creationTimestamp"].as_str().unwrap_or_default()),
        generation: metadata["generation"].as_i64().unwrap_or_default(),
        revision: old.map_or(revision, |old| old.revision),
        labels: map(
            "labels",
            &[
                Kind::Namespace,
                Kind::EndpointSlice,
                Kind::Service,
                Kind::Gateway,
                Kind::HttpRoute,
                Kind::GrpcRoute,
            ],
        ),
        annotations: map(
            "annotations",
            &[Kind::Service, Kind::Ingress, Kind::IngressClass, Kind::Gateway],
        ),
        spec: read(json)?,
    };
    let has_changed = old != Some(&object);
    if has_changed {
        store.insert(id.name.clone(), Object { revision, ..object });
    }
    Ok(has_changed)
}

/// From the year to the second.
fn digits(time: &str) -> u64 {
    let digits = time.chars().filter_map(|one| one.to_digit(10)).take(14);
    digits.fold(0, |number, digit| 10 * number + u64::from(digit))
}

fn spec<T: for<'j> Deserialize<'j> + Default>(json: &Json) -> serde_json::Result<T> {
    json.get("spec").map_or_else(|| Ok(T::default()), T::deserialize)
}

fn ingress(json: &Json) -> serde_json::Result<Ingress> {
    let mut ingress: Ingress = spec(json)?;
    for rule in &mut ingress.rules {
        rule.www_twin = www_twin(&rule.host);
    }
    Ok(ingress)
}

fn service(json: &Json) -> serde_json::Result<Service> {
    let load_balancer =
        Vec::deserialize(&json["status"]["loadBalancer"]["ingress"]).unwrap_or_default();
    Ok(Service { load_balancer, ..spec(json)? })
}

/// Go writes an empty list as `null`.
pub(crate) fn remove_nulls(json: &mut Json) {
    match json {
        Json::Object(members) => {
            members.retain(|_, value| !value.is_null());
            members.values_mut().for_each(remove_nulls);
        }
        Json::Array(entries) => entries.iter_mut().for_each(remove_nulls),
        _ => {}
    }
}
