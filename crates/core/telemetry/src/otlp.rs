//! Spans and metrics in the format of OpenTelemetry collectors: OTLP, version 1, as protobuf.
//!
//! The few messages that are needed are encoded by hand. Their fields and numbers are those of
//! <https://github.com/open-telemetry/opentelemetry-proto>.

mod attribute;
mod history;
mod metrics;
mod protobuf;
mod resource;
mod response;
mod traces;

pub use attribute::AttributeValue;
pub use history::MetricHistory;
pub use metrics::metrics;
pub use resource::Resource;
pub use response::{PartialSuccess, status_message};
pub use traces::{Span, traces};
