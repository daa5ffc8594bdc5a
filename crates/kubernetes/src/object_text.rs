//! Receives objects as JSON text, which takes far less memory than a tree.

use std::borrow::Cow;

use kube::Resource;
use kube::api::{ApiResource, DynamicObject, ObjectMeta};
use kube::core::DynamicResourceScope;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value as Json};

/// An object of any kind, without the metadata that nothing reads.
#[derive(Debug, Clone, Deserialize)]
#[serde(from = "Fields")]
pub(crate) struct ObjectText {
    /// Only the name, the namespace and the resource version.
    pub(crate) metadata: Box<ObjectMeta>,
    pub(crate) text: String,
}

#[derive(Deserialize, Serialize)]
struct Fields {
    metadata: Metadata,
    #[serde(flatten)]
    others: Map<String, Json>,
}

#[derive(Default, Deserialize, Serialize)]
#[serde(default, rename_all = "camelCase")]
struct Metadata {
    name: Option<String>,
    namespace: Option<String>,
    resource_version: Option<String>,
    uid: Json,
    creation_timestamp: Json,
    generation: Json,
    labels: Json,
    annotations: Json,
}

impl From<Fields> for ObjectText {
    fn from(fields: Fields) -> Self {
        let mut text = serde_json::to_string(&fields).unwrap_or_default();
        text.shrink_to_fit();
        let Metadata { name, namespace, resource_version, .. } = fields.metadata;
        let metadata = ObjectMeta { name, namespace, resource_version, ..ObjectMeta::default() };
        Self { metadata: metadata.into(), text }
    }
}

impl Resource for ObjectText {
    type DynamicType = ApiResource;
    type Scope = DynamicResourceScope;

    fn kind(resource: &ApiResource) -> Cow<'_, str> {
        DynamicObject::kind(resource)
    }

    fn group(resource: &ApiResource) -> Cow<'_, str> {
        DynamicObject::group(resource)
    }

    fn version(resource: &ApiResource) -> Cow<'_, str> {
        DynamicObject::version(resource)
    }

    fn plural(resource: &ApiResource) -> Cow<'_, str> {
        DynamicObject::plural(resource)
    }

    fn meta(&self) -> &ObjectMeta {
        &self.metadata
    }

    fn meta_mut(&mut self) -> &mut ObjectMeta {
        &mut self.metadata
    }
}

impl ObjectText {
    pub(crate) fn to_json(&self) -> Json {
        serde_json::from_str(&self.text).unwrap_or_default()
    }
}
