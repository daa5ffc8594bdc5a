//! The OpenTelemetry resource: the process that reports.

use opentelemetry_proto::tonic::common::v1::InstrumentationScope;
use opentelemetry_proto::tonic::resource::v1 as proto;

use super::attribute::{AttributeValue, attribute};

/// The process that spans and metrics come from.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Resource {
    /// The name under which it is found in traces and dashboards.
    pub service: String,
    /// Distinguishes the processes of one service.
    pub instance: String,
    /// The version of this program.
    pub version: String,
    /// Further attributes, with other names than those above.
    pub attributes: Vec<(String, String)>,
}

impl Resource {
    pub(crate) fn to_proto(&self) -> proto::Resource {
        let own = [
            ("service.name", &self.service),
            ("service.instance.id", &self.instance),
            ("service.version", &self.version),
        ];
        let further = self.attributes.iter().map(|(name, value)| (name.as_str(), value));
        let attributes = own.into_iter().chain(further);
        let attributes =
            attributes.map(|(name, value)| attribute(name, AttributeValue::Text(value.clone())));
        proto::Resource { attributes: attributes.collect(), ..Default::default() }
    }

    pub(crate) fn scope(&self) -> InstrumentationScope {
        InstrumentationScope {
            name: "evenkeel".to_owned(),
            version: self.version.clone(),
            ..Default::default()
        }
    }
}
