//! The access rules that other implementations attach to Gateways and routes. They cannot be enforced
//! here, so their targets reject all requests until a RoutePolicy has taken their place.

use serde_json::Value as Json;

use crate::kind::{Kind, ObjectId};
use crate::objects::{Object, Objects};
use crate::spec::core::Labels;

/// The keys of a SecurityPolicy that reject nobody.
const HARMLESS_KEYS: [&str; 5] =
    ["targetRef", "targetRefs", "targetSelectors", "mergeType", "cors"];
/// Istio also selects a Gateway by this label of its pods.
const GATEWAY_NAME_LABEL: &str = "gateway.networking.k8s.io/gateway-name";

/// The policies of other implementations that restrict access.
pub(super) struct ForeignPolicies<'o>(Vec<&'o Object<Json>>);

impl<'o> ForeignPolicies<'o> {
    pub(super) fn new(objects: &'o Objects) -> Self {
        let all = objects.foreign_policies.values().flat_map(|store| store.values());
        Self(all.filter(|policy| restricts_access(policy)).collect())
    }

    /// The first that is attached to the object with this name and these labels, or to a part of it.
    pub(super) fn attached_to(&self, id: &ObjectId, labels: &Labels) -> Option<&'o ObjectId> {
        let mut neighbours = self.0.iter().filter(|policy| policy.namespace() == id.name.namespace);
        neighbours.find(|policy| is_attached(&policy.spec, id, labels)).map(|policy| &policy.id)
    }
}

fn restricts_access(policy: &Object<Json>) -> bool {
    let mut keys = policy.spec.as_object().into_iter().flat_map(|spec| spec.keys());
    match policy.id.kind {
        Kind::SecurityPolicy => keys.any(|key| !HARMLESS_KEYS.contains(&key.as_str())),
        _ => policy.spec["action"] != "AUDIT",
    }
}

fn is_attached(spec: &Json, id: &ObjectId, labels: &Labels) -> bool {
    let entries = |key: &str| spec[key].as_array().into_iter().flatten();
    let has_kind = |entry: &&Json| entry["kind"] == id.kind.name();
    // An expression is not evaluated, so it may select any object.
    let selects = |selector: &Json| {
        let mut wanted = selector["matchLabels"].as_object().into_iter().flatten();
        wanted.all(|(name, value)| labels.get(name).is_some_and(|own| value == own))
    };

    let mut references = entries("targetRefs").chain([&spec["targetRef"]]).filter(has_kind);
    references.any(|reference| reference["name"] == id.name.name)
        || entries("targetSelectors").filter(has_kind).any(selects)
        || (id.kind == Kind::Gateway
            && spec["selector"]["matchLabels"][GATEWAY_NAME_LABEL] == id.name.name)
}
