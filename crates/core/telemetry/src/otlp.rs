//! Spans and metrics in the format of OpenTelemetry collectors: OTLP, version 1, as protobuf.

mod attribute;
mod history;
mod metrics;
mod resource;
mod response;
mod traces;

pub use attribute::AttributeValue;
pub use history::MetricHistory;
pub use metrics::metrics;
pub use resource::Resource;
pub use response::{PartialSuccess, status_message};
pub use traces::{Span, traces};
