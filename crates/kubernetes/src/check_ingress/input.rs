//! Reads the objects to check, from files or from a cluster.

use std::io::Read;
use std::path::Path;
use std::time::Duration;

use evenkeel_kubernetes_config::Kind;
use kube::api::{ApiResource, GroupVersionKind, ListParams};
use kube::{Api, Client};
use serde_json::Value as Json;

use crate::api::{self, RequestError};
use crate::object_text::ObjectText;

/// Parents come before their children.
pub(super) const TARGET_KINDS: [Kind; 7] = [
    Kind::Gateway,
    Kind::ListenerSet,
    Kind::HttpRoute,
    Kind::GrpcRoute,
    Kind::TlsRoute,
    Kind::TcpRoute,
    Kind::UdpRoute,
];
/// The ends of the names of kinds that attach to other objects.
const POLICY_SUFFIXES: [&str; 6] =
    ["Authentication", "Filter", "Option", "Options", "Plugin", "Policy"];

/// The parser's default is too small for the objects of a whole cluster.
const MAX_NODES: usize = 20_000_000;

/// A page of Secrets may be large, and the cluster far away.
const PAGE_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Default)]
pub(super) struct Input {
    /// Objects of any kind, and other documents such as the values of a chart.
    pub(super) documents: Vec<Json>,
    /// A sentence for each kind that may have guards, and that could not be read.
    pub(super) unlisted: Vec<String>,
    is_whole_cluster: bool,
}

/// What the translation of Gateways reads, besides their class.
pub(super) fn gateway_kinds() -> Vec<Kind> {
    let others = [
        Kind::BackendTlsPolicy,
        Kind::ConfigMap,
        Kind::EndpointSlice,
        Kind::Namespace,
        Kind::ReferenceGrant,
        Kind::RoutePolicy,
        Kind::Secret,
        Kind::Service,
    ];
    TARGET_KINDS.into_iter().chain(others).collect()
}

/// `None` for a kind that we do not read. Istio has a `Gateway` too, and Knative a `Service`.
pub(super) fn kind_of(object: &Json) -> Option<Kind> {
    let kind = Kind::named(object["kind"].as_str()?).filter(|kind| !kind.is_foreign_policy())?;
    let Some(version) = object["apiVersion"].as_str() else { return Some(kind) };
    (version.rsplit_once('/').map_or("", |(group, _)| group) == kind.group()).then_some(kind)
}

/// Such as `ConfigMap edge/nginx`.
pub(super) fn title(object: &Json) -> String {
    let kind = object["kind"].as_str().unwrap_or_default();
    format!(
        "{kind} {}/{}",
        namespace(object),
        object["metadata"]["name"].as_str().unwrap_or_default()
    )
}

pub(super) fn namespace(object: &Json) -> &str {
    object["metadata"]["namespace"].as_str().unwrap_or("default")
}

/// The entries of a list, or the value itself if it is an object.
pub(super) fn entries(value: &Json) -> &[Json] {
    match value {
        Json::Array(entries) => entries,
        Json::Object(_) => std::slice::from_ref(value),
        _ => &[],
    }
}

impl Input {
    pub(super) fn of_kinds(&self, kinds: &[Kind]) -> Vec<(Kind, Json)> {
        let typed = self.documents.iter().filter_map(|object| Some((kind_of(object)?, object)));
        typed
            .filter(|(kind, _)| kinds.contains(kind))
            .map(|(kind, object)| (kind, object.clone()))
            .collect()
    }

    /// Whether a message says that an object is missing, of a kind that the files do not have at all.
    pub(super) fn is_about_missing_kind(&self, message: &str) -> bool {
        let is_missing = |kind: &Kind| {
            message.contains(&format!("there is no {} ", kind.name()))
                && self.documents.iter().all(|object| kind_of(object) != Some(*kind))
        };
        !self.is_whole_cluster
            && [Kind::Service, Kind::Secret, Kind::ConfigMap].iter().any(is_missing)
    }

    pub(super) fn add_file(&mut self, path: &Path) -> Result<(), String> {
        let mut bytes = Vec::new();
        let read = if path == Path::new("-") {
            std::io::stdin().read_to_end(&mut bytes)
        } else {
            std::fs::File::open(path).and_then(|mut file| file.read_to_end(&mut bytes))
        };
        read.map_err(|error| error.to_string())?;

        let text = evenkeel_types::decode_text(&bytes).map_err(|error| error.to_string())?;
        let options = serde_saphyr::options! {
            // Helm installs charts with repeated keys, which are common among labels.
            duplicate_keys: serde_saphyr::DuplicateKeyPolicy::LastWins,
            budget: serde_saphyr::budget! {
                max_documents: MAX_NODES,
                max_nodes: MAX_NODES,
                max_events: 2 * MAX_NODES,
            },
        };
        let documents: Vec<Json> = serde_saphyr::from_multiple_with_options(&text, options)
            .map_err(|error| error.to_string())?;
        documents.iter().try_for_each(|document| self.add_document(document))
    }

    fn add_document(&mut self, document: &Json) -> Result<(), String> {
        let items = if document["items"].is_array() { &document["items"] } else { document };
        for mut object in entries(items).iter().filter(|one| one.is_object()).cloned() {
            // In a list from the API server, only the list has a kind and a version.
            if object["kind"].is_null()
                && let Some(list) = document["kind"].as_str()
            {
                object["kind"] = list.trim_end_matches("List").into();
                object["apiVersion"] = document["apiVersion"].clone();
            }

            if object["kind"] == "Ingress" && object["apiVersion"] != "networking.k8s.io/v1" {
                return Err(format!(
                    "the Ingress {} has the apiVersion {}; only networking.k8s.io/v1 is read",
                    object["metadata"]["name"], object["apiVersion"]
                ));
            }
            self.documents.push(object);
        }
        Ok(())
    }

    pub(super) async fn add_cluster(&mut self, with_gateways: bool) -> Result<(), String> {
        self.is_whole_cluster = true;
        let client = api::client(None).await.map_err(|error| error.to_string())?;

        for kind in [Kind::Ingress, Kind::Service, Kind::Secret] {
            let listed = self.add_all(&client, &api::resource(kind, "v1")).await;
            listed.map_err(|error| format!("cannot list {}: {}", kind.plural(), error.message))?;
        }

        // The arguments of the controller name its ConfigMaps.
        let workloads = [("Deployment", "deployments"), ("DaemonSet", "daemonsets")];
        let workloads = workloads.map(|(kind, plural)| resource("apps", "v1", kind, plural));
        let mut resources = Vec::from(workloads);
        resources
            .extend([Kind::ConfigMap, Kind::EndpointSlice].map(|kind| api::resource(kind, "v1")));

        if with_gateways {
            resources.extend(self.gateway_resources(&client).await?);
        }
        for resource in resources {
            if let Err(error) = self.add_all(&client, &resource).await {
                self.report_unlisted(&resource.plural, &error);
            }
        }
        Ok(())
    }

    /// Those of Gateway API, and the policies of all implementations. Empty without Gateway API.
    async fn gateway_resources(&mut self, client: &Client) -> Result<Vec<ApiResource>, String> {
        let groups = api::request(client.list_api_groups()).await;
        let groups = groups
            .map_err(|error| format!("cannot list the API groups: {}", error.message))?
            .groups;
        if groups.iter().all(|group| group.name != Kind::Gateway.group()) {
            return Ok(Vec::new());
        }

        let mut resources = vec![api::resource(Kind::Namespace, "v1")];
        for group in groups.iter().filter(|group| may_have_policies(&group.name)) {
            // A kind may exist in only some versions of its group. The preferred one is the first.
            for version in &group.versions {
                let listed =
                    api::request(client.list_api_group_resources(&version.group_version)).await;
                let listed =
                    listed.map_err(|error| self.report_unlisted(&version.group_version, &error));

                for one in listed.into_iter().flat_map(|list| list.resources) {
                    let is_ours = gateway_kinds()
                        .iter()
                        .chain(&[Kind::GatewayClass])
                        .any(|kind| kind.group() == group.name && kind.name() == one.kind);
                    let is_new = resources
                        .iter()
                        .all(|known| known.group != group.name || known.kind != one.kind);
                    if (is_ours || may_be_policy(&one.kind)) && is_new && !one.name.contains('/') {
                        resources.push(resource(
                            &group.name,
                            &version.version,
                            &one.kind,
                            &one.name,
                        ));
                    }
                }
            }
        }
        Ok(resources)
    }

    async fn add_all(
        &mut self,
        client: &Client,
        resource: &ApiResource,
    ) -> Result<(), RequestError> {
        let all = Api::<ObjectText>::all_with(client.clone(), resource);
        let mut page = ListParams::default().limit(100);
        loop {
            let list = api::request_within(PAGE_TIMEOUT, all.list(&page)).await?;
            for item in list.items {
                let mut object = item.to_json();
                object["kind"] = resource.kind.as_str().into();
                object["apiVersion"] = resource.api_version.as_str().into();
                self.documents.push(object);
            }

            let Some(token) = list.metadata.continue_.filter(|token| !token.is_empty()) else {
                return Ok(());
            };
            page = page.continue_token(&token);
        }
    }

    fn report_unlisted(&mut self, what: &str, error: &RequestError) {
        self.unlisted.push(format!(
            "{what} are not checked, since they cannot be listed: {}",
            error.message
        ));
    }
}

fn may_have_policies(group: &str) -> bool {
    let is_built_in = !group.contains('.') || group.ends_with(".k8s.io");
    !is_built_in || group == Kind::Gateway.group()
}

fn may_be_policy(kind: &str) -> bool {
    POLICY_SUFFIXES.iter().any(|suffix| kind.ends_with(suffix))
}

fn resource(group: &str, version: &str, kind: &str, plural: &str) -> ApiResource {
    ApiResource::from_gvk_with_plural(&GroupVersionKind::gvk(group, version, kind), plural)
}
