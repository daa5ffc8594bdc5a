//! The OpenTelemetry resource: the process that reports.

use super::attribute::{AttributeValue, attribute};
use super::protobuf::MessageWriter;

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
    /// Writes the message `Resource`.
    pub(crate) fn write(&self, message: &mut MessageWriter) {
        for (name, value) in [
            ("service.name", &self.service),
            ("service.instance.id", &self.instance),
            ("service.version", &self.version),
        ] {
            attribute(message, 1, name, &AttributeValue::Text(value.clone()));
        }
        for (name, value) in &self.attributes {
            attribute(message, 1, name, &AttributeValue::Text(value.clone()));
        }
    }

    /// Writes the message `InstrumentationScope`.
    pub(crate) fn write_scope(&self, message: &mut MessageWriter) {
        message.text(1, "evenkeel");
        message.text(2, &self.version);
    }
}
