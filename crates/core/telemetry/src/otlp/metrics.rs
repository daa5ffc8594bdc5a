//! Encodes metric samples.

use opentelemetry_proto::tonic::collector::metrics::v1::ExportMetricsServiceRequest;
use opentelemetry_proto::tonic::common::v1::KeyValue;
use opentelemetry_proto::tonic::metrics::v1::metric::Data;
use opentelemetry_proto::tonic::metrics::v1::number_data_point::Value as Number;
use opentelemetry_proto::tonic::metrics::v1::{
    self as proto, AggregationTemporality, Gauge, HistogramDataPoint, Metric, NumberDataPoint,
    ResourceMetrics, ScopeMetrics, Sum,
};
use prost::Message as _;

use super::attribute::{AttributeValue, attribute};
use super::history::MetricHistory;
use super::resource::Resource;
use crate::metrics::{Histogram, Label, MetricSink, MetricType, Value, printable, write_series};

/// A request is complete once its points take this much: collectors accept a few megabytes.
const MAX_REQUEST_BYTES: usize = 1 << 20;

/// The metrics that `collect` reports, as messages `ExportMetricsServiceRequest`. Each is to be
/// sent by itself. `now` is in nanoseconds since 1970.
pub fn metrics(
    resource: &Resource,
    history: &mut MetricHistory,
    now: u64,
    collect: impl FnOnce(&mut dyn MetricSink),
) -> Vec<Vec<u8>> {
    history.begin_export();
    let mut encoder = Encoder {
        resource,
        history,
        now,
        family: Metric::default(),
        metrics: Vec::new(),
        is_family_listed: false,
        bytes: 0,
        requests: Vec::new(),
    };
    collect(&mut encoder);
    encoder.finish_request();
    encoder.history.end_export(now);
    encoder.requests
}

struct Encoder<'e> {
    resource: &'e Resource,
    history: &'e mut MetricHistory,
    now: u64,
    /// The current family, without points.
    family: Metric,
    /// The families of the next request. A family without points is left out.
    metrics: Vec<Metric>,
    /// Whether the last of `metrics` is the current family.
    is_family_listed: bool,
    /// The encoded size of the points in `metrics`.
    bytes: usize,
    requests: Vec<Vec<u8>>,
}

impl MetricSink for Encoder<'_> {
    fn family(&mut self, name: &'static str, kind: MetricType, help: &'static str) {
        let unit = name.split('_').find_map(|word| match word {
            "seconds" => Some("s"),
            "bytes" => Some("By"),
            _ => None,
        });
        let aggregation_temporality = AggregationTemporality::Cumulative.into();
        let data = match kind {
            MetricType::Gauge => Data::Gauge(Gauge::default()),
            MetricType::Counter => {
                Data::Sum(Sum { aggregation_temporality, is_monotonic: true, ..Sum::default() })
            }
            MetricType::Histogram => {
                Data::Histogram(proto::Histogram { aggregation_temporality, ..Default::default() })
            }
        };
        self.is_family_listed = false;
        self.family = Metric {
            name: name.to_owned(),
            description: help.to_owned(),
            unit: unit.unwrap_or_default().to_owned(),
            data: Some(data),
            ..Metric::default()
        };
    }

    fn number(&mut self, labels: &[Label<'_>], value: Value) {
        let (number, float) = match value {
            Value::Unsigned(number) => (i64::try_from(number).ok(), number as f64),
            Value::Signed(number) => (Some(number), number as f64),
            Value::Float(number) => (None, number),
        };
        let is_counter = matches!(self.family.data, Some(Data::Sum(_)));
        let point = NumberDataPoint {
            attributes: attributes(labels),
            start_time_unix_nano: if is_counter { self.start_of("", labels, float) } else { 0 },
            time_unix_nano: self.now,
            value: Some(number.map_or(Number::AsDouble(float), Number::AsInt)),
            ..Default::default()
        };
        if let Some(Data::Gauge(Gauge { data_points }) | Data::Sum(Sum { data_points, .. })) =
            self.reserve(point.encoded_len())
        {
            data_points.push(point);
        }
    }

    fn histogram(&mut self, labels: &[Label<'_>], histogram: Histogram<'_>) {
        let count = histogram.count();
        let point = HistogramDataPoint {
            attributes: attributes(labels),
            start_time_unix_nano: self.start_of("_count", labels, count as f64),
            time_unix_nano: self.now,
            count,
            sum: Some(histogram.sum),
            bucket_counts: histogram.counts.to_vec(),
            explicit_bounds: histogram.bounds.to_vec(),
            ..Default::default()
        };
        if let Some(Data::Histogram(data)) = self.reserve(point.encoded_len()) {
            data.data_points.push(point);
        }
    }
}

impl Encoder<'_> {
    /// The start time of a count. The history knows a series by its name in Prometheus, also in
    /// the state that an upgrade passes on.
    fn start_of(&mut self, suffix: &str, labels: &[Label<'_>], value: f64) -> u64 {
        let mut series = String::new();
        write_series(&mut series, &self.family.name, suffix, labels);
        self.history.start_of(&series, value, self.now)
    }

    /// Where to add a point of this size to the current family, in a request that is not full.
    fn reserve(&mut self, bytes: usize) -> Option<&mut Data> {
        if self.bytes >= MAX_REQUEST_BYTES {
            self.finish_request();
        }
        self.bytes += bytes;
        if !self.is_family_listed {
            self.is_family_listed = true;
            self.metrics.push(self.family.clone());
        }
        self.metrics.last_mut()?.data.as_mut()
    }

    fn finish_request(&mut self) {
        let metrics = std::mem::take(&mut self.metrics);
        self.is_family_listed = false;
        self.bytes = 0;
        if metrics.is_empty() {
            return;
        }
        let of_scope =
            ScopeMetrics { scope: Some(self.resource.scope()), metrics, ..Default::default() };
        let of_resource = ResourceMetrics {
            resource: Some(self.resource.to_proto()),
            scope_metrics: vec![of_scope],
            ..Default::default()
        };
        let request = ExportMetricsServiceRequest { resource_metrics: vec![of_resource] };
        self.requests.push(request.encode_to_vec());
    }
}

fn attributes(labels: &[Label<'_>]) -> Vec<KeyValue> {
    let text = |value| AttributeValue::Text(printable(value).into_owned());
    labels.iter().map(|(name, value)| attribute(name, text(value))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(collect: impl FnOnce(&mut dyn MetricSink)) -> Vec<Vec<Metric>> {
        let mut history = MetricHistory::default();
        history.begin("a-1".into(), 5);
        let requests = metrics(
            &Resource { service: "shop".into(), ..Resource::default() },
            &mut history,
            9,
            collect,
        );
        let read = |bytes: &Vec<u8>| {
            let request = ExportMetricsServiceRequest::decode(&bytes[..]).unwrap();
            assert_eq!(request.encoded_len(), bytes.len(), "nothing was unknown");
            let resource = request.resource_metrics.into_iter().next().unwrap();
            assert_eq!(resource.resource.unwrap().attributes[0].key, "service.name");
            resource.scope_metrics.into_iter().next().unwrap().metrics
        };
        requests.iter().map(read).collect()
    }

    #[test]
    fn a_reference_decoder_reads_the_samples() {
        let requests = read(|sink| {
            sink.family("a_total", MetricType::Counter, "Help, with {braces}.");
            sink.sample(&[("x", "1"), ("y", "q\"\\\n,}")], 7_u64);
            sink.sample(&[], 8_u64);
            sink.single("b_seconds", MetricType::Gauge, "B.", 0.5);
            sink.family("none", MetricType::Gauge, "N.");
            sink.family("h_seconds", MetricType::Histogram, "H.");
            let histogram = Histogram { bounds: &[0.1, 1.0], counts: &[2, 3, 1], sum: 3.5 };
            sink.histogram(&[("x", "1")], histogram);
        });
        let [metrics] = &requests[..] else { panic!("one request") };
        let [a, b, h] = &metrics[..] else { panic!("{metrics:?}") };
        assert_eq!((a.name.as_str(), a.description.as_str()), ("a_total", "Help, with {braces}."));
        let Some(Data::Sum(sum)) = &a.data else { panic!("{a:?}") };
        assert_eq!((sum.is_monotonic, sum.aggregation_temporality), (true, 2));
        let [labelled, plain]: &[NumberDataPoint; 2] = sum.data_points[..].try_into().unwrap();
        assert_eq!(
            (&labelled.value, &plain.value),
            (&Some(Number::AsInt(7)), &Some(Number::AsInt(8)))
        );
        assert_eq!((labelled.start_time_unix_nano, labelled.time_unix_nano), (5, 9));
        assert!(format!("{:?}", labelled.attributes[1]).contains("q\\\"\\\\\\n,}"), "{labelled:?}");
        let Some(Data::Gauge(gauge)) = &b.data else { panic!("{b:?}") };
        assert_eq!(gauge.data_points[0].value, Some(Number::AsDouble(0.5)));
        let Some(Data::Histogram(histogram)) = &h.data else { panic!("{h:?}") };
        let point = &histogram.data_points[0];
        assert_eq!(
            (&point.explicit_bounds[..], &point.bucket_counts[..]),
            (&[0.1, 1.0][..], &[2, 3, 1][..])
        );
        assert_eq!((point.count, point.sum, point.attributes.len()), (6, Some(3.5), 1));
    }

    #[test]
    fn many_samples_take_several_requests() {
        let samples = 40_000;
        let requests = read(|sink| {
            sink.family("a", MetricType::Gauge, "A.");
            (0..samples).for_each(|n| sink.sample(&[("target", &format!("10.0.0.1:{n}"))], n));
        });
        let points = requests.iter().flatten().map(|metric| match &metric.data {
            Some(Data::Gauge(gauge)) => gauge.data_points.len(),
            other => panic!("{other:?}"),
        });
        assert_eq!((points.sum::<usize>(), requests.len() > 1), (samples, true));
        assert!(read(|_| {}).is_empty());
    }

    #[test]
    fn series_are_found_in_the_history_by_their_prometheus_name() {
        let mut history = MetricHistory::default();
        history.begin("a-1".into(), 5);
        history.start_of(r#"a_total{x="\""}"#, 1.0, 7);
        history.start_of(r#"h_count{x="1",y="2"}"#, 1.0, 7);
        history.end_export(7);
        metrics(&Resource::default(), &mut history, 9, |sink| {
            sink.family("a_total", MetricType::Counter, "A.");
            sink.sample(&[("x", "\"")], 2_u64);
            sink.family("h", MetricType::Histogram, "H.");
            let histogram = Histogram { bounds: &[], counts: &[2], sum: 1.0 };
            sink.histogram(&[("x", "1"), ("y", "2")], histogram);
        });
        let records = history.records();
        let continued = records[0].lines().filter(|line| line.ends_with(" 5 2"));
        assert_eq!(continued.count(), 2, "{records:?}");
    }
}
