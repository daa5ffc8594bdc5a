//! Finds what other implementations of Gateway API attach to Gateways and routes. None of it applies
//! in Evenkeel, and any of it may be a guard.

use std::collections::HashSet;

use evenkeel_kubernetes_config::{Kind, Note};
use serde_json::Value as Json;

use super::difference;
use super::input::{TARGET_KINDS, entries, kind_of, namespace, title};

/// Their policies for a Service are enforced by the mesh, whatever Gateway is in front.
const MESHES: [&str; 2] = ["istio.io", "linkerd.io"];
/// Parts of the names of annotations that attach plug-ins to a route.
const PLUGIN_ANNOTATIONS: [&str; 3] = ["konghq.com/plugins", "middlewares", "plugin-config"];

/// The Gateways and routes that would be served.
pub(super) struct Selection {
    /// The titles of those that belong only to another class.
    excluded: HashSet<String>,
}

impl Selection {
    pub(super) fn new(documents: &[Json], class: Option<&str>) -> Self {
        let mut excluded = HashSet::new();
        let Some(class) = class else { return Self { excluded } };

        for kind in TARGET_KINDS {
            for object in documents.iter().filter(|object| kind_of(object) == Some(kind)) {
                let spec = &object["spec"];
                let mut parents =
                    entries(&spec["parentRefs"]).iter().chain(entries(&spec["parentRef"]));
                let is_other = match kind {
                    Kind::Gateway => spec["gatewayClassName"] != class,
                    _ => parents.all(|parent| excluded.contains(&target_title(parent, object))),
                };
                if is_other {
                    excluded.insert(title(object));
                }
            }
        }

        let classes = documents.iter().filter(|object| kind_of(object) == Some(Kind::Gateway));
        let others = classes.filter_map(|gateway| gateway["spec"]["gatewayClassName"].as_str());
        excluded.extend(
            others.filter(|name| *name != class).map(|name| format!("GatewayClass {name}")),
        );
        Self { excluded }
    }

    pub(super) fn includes(&self, object: &Json) -> bool {
        !self.excluded.contains(&title(object))
    }
}

/// One message for each object that would lose its effect.
pub(super) fn find(documents: &[Json], selection: &Selection) -> Vec<Note> {
    let mut messages = Vec::new();
    for object in documents {
        match kind_of(object) {
            Some(kind) if TARGET_KINDS.contains(&kind) && selection.includes(object) => {
                let keys = object["metadata"]["annotations"]
                    .as_object()
                    .into_iter()
                    .flat_map(|all| all.keys());
                for key in
                    keys.filter(|key| PLUGIN_ANNOTATIONS.iter().any(|part| key.contains(part)))
                {
                    messages.push(message(object, &format!("its annotation {key}")));
                }
            }
            Some(Kind::GatewayClass) => {
                messages.extend(lost_parameters(object, documents, selection));
            }
            Some(_) => {}
            None => {
                let mut targets = targets(object);
                targets.retain(|target| !selection.excluded.contains(target));
                if !targets.is_empty() {
                    messages
                        .push(message(object, &format!("this policy for {}", targets.join(", "))));
                }
            }
        }
    }
    messages
}

/// With Envoy Gateway, it is the parameters of a class that make its Gateways internal.
fn lost_parameters(class: &Json, documents: &[Json], selection: &Selection) -> Vec<Note> {
    let Some(kind) = class["spec"]["parametersRef"]["kind"].as_str() else { return Vec::new() };
    let is_of_class = |object: &&Json| {
        kind_of(object) == Some(Kind::Gateway)
            && object["spec"]["gatewayClassName"] == class["metadata"]["name"]
    };

    let gateways =
        documents.iter().filter(is_of_class).filter(|gateway| selection.includes(gateway));
    let message = |gateway| {
        let why = format!(
            "the {kind} of its class does not apply, and may keep its address private; move such \
             settings to its spec.infrastructure"
        );
        difference(&title(gateway), &why)
    };
    gateways.map(message).collect()
}

fn message(object: &Json, what: &str) -> Note {
    let why = format!(
        "{what} does not apply in Evenkeel; if it restricts access, replace it with a RoutePolicy"
    );
    difference(&title(object), &why)
}

/// The objects of Gateway API that a policy is attached to.
fn targets(policy: &Json) -> Vec<String> {
    let spec = &policy["spec"];
    let version = policy["apiVersion"].as_str().unwrap_or_default();
    let is_of_mesh = MESHES.iter().any(|group| version.contains(group));
    let is_relevant = |reference: &&Json| match reference["kind"].as_str().and_then(Kind::named) {
        Some(Kind::Service) => !is_of_mesh,
        Some(kind) => kind == Kind::GatewayClass || TARGET_KINDS.contains(&kind),
        None => false,
    };

    let references = entries(&spec["targetRefs"]).iter().chain(entries(&spec["targetRef"]));
    let mut targets: Vec<_> =
        references.filter(is_relevant).map(|one| target_title(one, policy)).collect();

    // Envoy Gateway and kgateway select by labels.
    for selector in entries(&spec["targetSelectors"]).iter().filter(is_relevant) {
        targets.push(format!(
            "each {} with certain labels",
            selector["kind"].as_str().unwrap_or_default()
        ));
    }

    // Without any target, one of Istio applies to the pods of the Gateways in its namespace.
    let has_no_target =
        ["selector", "targetRef", "targetRefs"].iter().all(|key| spec[*key].is_null());
    if has_no_target
        && version.starts_with("security.istio.io/")
        && policy["kind"] != "PeerAuthentication"
    {
        targets.push(format!("each Gateway in {}", namespace(policy)));
    }

    // Istio selects the pods of a Gateway.
    let selectors = [&spec["selector"]["matchLabels"], &spec["workloadSelector"]["labels"]];
    let labels = selectors.into_iter().filter_map(Json::as_object).flatten();
    for (_, name) in labels.filter(|(label, _)| is_of_mesh && label.ends_with("/gateway-name")) {
        targets.push(format!(
            "Gateway {}/{}",
            namespace(policy),
            name.as_str().unwrap_or_default()
        ));
    }
    targets
}

/// The [`title`] of the object that a reference in `from` names.
fn target_title(reference: &Json, from: &Json) -> String {
    let kind = reference["kind"].as_str().unwrap_or("Gateway");
    let name = reference["name"].as_str().unwrap_or_default();
    if kind == Kind::GatewayClass.name() {
        return format!("{kind} {name}");
    }
    format!("{kind} {}/{name}", reference["namespace"].as_str().unwrap_or(namespace(from)))
}
