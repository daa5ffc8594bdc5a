//! Metrics as typed samples.
//!
//! A collector passes families and their samples to a [`MetricSink`], which encodes each at once,
//! so that the samples of ten thousand targets are never stored. The sinks are [`PrometheusText`]
//! and the one behind [`otlp::metrics`](crate::otlp::metrics).

mod prometheus;
mod sample;

pub use prometheus::PrometheusText;
pub(crate) use prometheus::write_series;
pub(crate) use sample::printable;
pub use sample::{Histogram, Label, MetricSink, MetricType, Value};
