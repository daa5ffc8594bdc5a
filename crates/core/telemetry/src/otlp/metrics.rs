//! Metrics, converted from the Prometheus page so that both always show the same values.

use super::attribute::{AttributeValue, attribute};
use super::protobuf::MessageWriter;
use super::{MetricHistory, Resource};

/// When metrics were taken, and since when they count, in nanoseconds since 1970.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct MetricTimes {
    since: u64,
    now: u64,
}

/// A request is complete once its metrics take this much: collectors accept a few megabytes.
const MAX_REQUEST_BYTES: usize = 1 << 20;

/// `AGGREGATION_TEMPORALITY_CUMULATIVE`
const CUMULATIVE: u64 = 2;

/// The metrics of a page in the Prometheus text format as messages `ExportMetricsServiceRequest`.
/// Each is to be sent by itself. `now` is in nanoseconds since 1970.
pub fn metrics(
    resource: &Resource,
    page: &str,
    history: &mut MetricHistory,
    now: u64,
) -> Vec<Vec<u8>> {
    history.begin_export();
    let mut requests =
        ExportRequests { resource, metrics: MessageWriter::default(), finished: Vec::new() };
    let mut family = MetricFamily::default();
    for line in page.lines() {
        if let Some(begun) = line.strip_prefix("# HELP ") {
            requests.add(std::mem::take(&mut family));
            let (name, help) = begun.split_once(' ').unwrap_or((begun, ""));
            family = MetricFamily { name, help, ..MetricFamily::default() };
        } else if let Some(kind) = line.strip_prefix("# TYPE ") {
            family.kind = kind.rsplit(' ').next().unwrap_or_default();
        } else if let Some(sample) = Sample::of(line) {
            let is_count = family.kind == "counter"
                || (family.kind == "histogram" && sample.name.ends_with("_count"));
            let since = match line.rsplit_once(' ').filter(|_| is_count) {
                Some((series, value)) => {
                    history.start_of(series, value.parse().unwrap_or(0.0), now)
                }
                None => 0,
            };
            family.add_sample(sample, MetricTimes { since, now });
            if family.points.len() >= MAX_REQUEST_BYTES {
                let MetricFamily { name, help, kind, .. } = family;
                requests.add(std::mem::replace(
                    &mut family,
                    MetricFamily { name, help, kind, ..MetricFamily::default() },
                ));
            }
        }
    }
    requests.add(family);
    requests.finish();
    history.end_export(now);
    requests.finished
}

struct ExportRequests<'r> {
    resource: &'r Resource,
    /// The fields `metrics` of the next request.
    metrics: MessageWriter,
    finished: Vec<Vec<u8>>,
}

impl ExportRequests<'_> {
    fn add(&mut self, family: MetricFamily<'_>) {
        if family.points.len() > 0 {
            self.metrics.message(2, |metric| family.write(metric));
        }
        if self.metrics.len() >= MAX_REQUEST_BYTES {
            self.finish();
        }
    }

    fn finish(&mut self) {
        let metrics = std::mem::take(&mut self.metrics);
        if metrics.len() == 0 {
            return;
        }
        let mut request = MessageWriter::default();
        request.message(1, |of_resource| {
            of_resource.message(1, |message| self.resource.write(message));
            of_resource.message(2, |of_scope| {
                of_scope.message(1, |message| self.resource.write_scope(message));
                of_scope.append(&metrics);
            });
        });
        self.finished.push(request.into_bytes());
    }
}

/// The samples of one name.
#[derive(Default)]
struct MetricFamily<'p> {
    name: &'p str,
    help: &'p str,
    /// `counter`, `gauge` or `histogram`.
    kind: &'p str,
    /// The fields `data_points` so far.
    points: MessageWriter,
    histogram: HistogramBuckets,
}

/// A histogram whose lines are being read.
#[derive(Default)]
struct HistogramBuckets {
    limits: Vec<f64>,
    /// How many measurements were at most as large as each limit.
    counts: Vec<u64>,
    sum: f64,
}

impl MetricFamily<'_> {
    fn add_sample(&mut self, sample: Sample<'_>, times: MetricTimes) {
        let Sample { name, mut labels, value } = sample;
        match name.strip_prefix(self.name) {
            Some("_bucket") if self.kind == "histogram" => {
                let limit =
                    labels.pop().and_then(|(_, limit)| limit.parse().ok()).unwrap_or(f64::INFINITY);
                self.histogram.limits.push(limit);
                self.histogram.counts.push(value.parse().unwrap_or_default());
            }
            Some("_sum") if self.kind == "histogram" => {
                self.histogram.sum = value.parse().unwrap_or_default();
            }
            Some("_count") if self.kind == "histogram" => {
                let histogram = std::mem::take(&mut self.histogram);
                let count = value.parse().unwrap_or_default();
                self.points.message(1, |point| histogram.write(point, count, &labels, times));
            }
            _ => self.points.message(1, |point| {
                write_labels(point, 7, &labels);
                if self.kind == "counter" {
                    point.fixed(2, times.since);
                }
                point.fixed(3, times.now);
                match value.parse::<i64>() {
                    Ok(whole) => point.always_fixed(6, whole.cast_unsigned()),
                    Err(_) => point.always_double(4, value.parse().unwrap_or(f64::NAN)),
                }
            }),
        }
    }

    /// Writes the message `Metric`.
    fn write(self, metric: &mut MessageWriter) {
        metric.text(1, self.name);
        metric.text(2, self.help);
        let unit = self.name.split('_').find_map(|word| match word {
            "seconds" => Some("s"),
            "bytes" => Some("By"),
            _ => None,
        });
        metric.text(3, unit.unwrap_or_default());
        let field = match self.kind {
            "counter" => 7,
            "histogram" => 9,
            _ => 5,
        };
        metric.message(field, |data| {
            data.append(&self.points);
            if field != 5 {
                data.number(2, CUMULATIVE);
            }
            // The field `is_monotonic`.
            data.number(3, u64::from(field == 7));
        });
    }
}

impl HistogramBuckets {
    /// Writes the message `HistogramDataPoint`.
    fn write(
        self,
        point: &mut MessageWriter,
        count: u64,
        labels: &[(&str, String)],
        times: MetricTimes,
    ) {
        write_labels(point, 9, labels);
        point.fixed(2, times.since);
        point.fixed(3, times.now);
        point.fixed(4, count);
        point.always_double(5, self.sum);
        // The counts of Prometheus include all smaller buckets, and its last bucket has no limit.
        let before = std::iter::once(&0).chain(&self.counts);
        let counts =
            self.counts.iter().zip(before).map(|(count, before)| count.saturating_sub(*before));
        point.packed_fixed(6, &counts.collect::<Vec<_>>());
        let limits =
            self.limits.iter().filter(|limit| limit.is_finite()).map(|limit| limit.to_bits());
        point.packed_fixed(7, &limits.collect::<Vec<_>>());
    }
}

fn write_labels(point: &mut MessageWriter, field: u32, labels: &[(&str, String)]) {
    labels.iter().for_each(|(name, value)| {
        attribute(point, field, name, &AttributeValue::Text(value.clone()));
    });
}

/// One line of the page, such as `name{label="value"} 1`.
#[derive(Debug, PartialEq, Eq)]
struct Sample<'p> {
    name: &'p str,
    labels: Vec<(&'p str, String)>,
    value: &'p str,
}

impl<'p> Sample<'p> {
    fn of(line: &'p str) -> Option<Self> {
        let end = line.find(['{', ' '])?;
        let (name, mut rest) = line.split_at(end);
        let mut labels = Vec::new();
        while let Some(more) = rest.strip_prefix(['{', ',']) {
            let (label, more) = more.split_once("=\"")?;
            let (value, more) = unescaped(more)?;
            labels.push((label, value));
            rest = more;
        }
        let value = rest.strip_prefix('}').unwrap_or(rest).trim();
        (!value.is_empty()).then_some(Self { name, labels, value })
    }
}

/// The text up to its closing quote, and what follows.
fn unescaped(text: &str) -> Option<(String, &str)> {
    let mut value = String::new();
    let mut characters = text.char_indices();
    while let Some((at, character)) = characters.next() {
        value.push(match character {
            '"' => return Some((value, &text[at + 1..])),
            '\\' => match characters.next()?.1 {
                'n' => '\n',
                escaped => escaped,
            },
            plain => plain,
        });
    }
    None
}

#[cfg(test)]
mod tests {
    use opentelemetry_proto::tonic::collector::metrics::v1::ExportMetricsServiceRequest;
    use opentelemetry_proto::tonic::metrics::v1::metric::Data;
    use opentelemetry_proto::tonic::metrics::v1::number_data_point::Value as Number;
    use opentelemetry_proto::tonic::metrics::v1::{Metric, NumberDataPoint};
    use prost::Message as _;

    use super::*;

    fn read(page: &str) -> Vec<Vec<Metric>> {
        let mut history = MetricHistory::default();
        history.begin("a-1".into(), 5);
        let requests = metrics(
            &Resource { service: "shop".into(), ..Resource::default() },
            page,
            &mut history,
            9,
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
    fn a_reference_decoder_reads_the_metrics_of_the_page() {
        let page = "# HELP a_total Help, with {braces}.\n# TYPE a_total counter\na_total{x=\"1\",y=\"q\\\"\\\\\\n,}\"} 7\n\
                    a_total 8\n# HELP b_seconds B.\n# TYPE b_seconds gauge\nb_seconds 0.5\n\
                    # HELP none N.\n# TYPE none gauge\n\
                    # HELP h_seconds H.\n# TYPE h_seconds histogram\nh_seconds_bucket{x=\"1\",le=\"0.1\"} 2\n\
                    h_seconds_bucket{x=\"1\",le=\"1\"} 5\nh_seconds_bucket{x=\"1\",le=\"+Inf\"} 6\n\
                    h_seconds_sum{x=\"1\"} 3.5\nh_seconds_count{x=\"1\"} 6\n";
        let [metrics] = &read(page)[..] else { panic!("one request") };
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
    fn a_large_page_takes_several_requests() {
        let mut page = "# HELP a A.\n# TYPE a gauge\n".to_owned();
        let samples = 40_000;
        (0..samples).for_each(|n| page.push_str(&format!("a{{target=\"10.0.0.1:{n}\"}} {n}\n")));
        let requests = read(&page);
        let points = requests.iter().flatten().map(|metric| match &metric.data {
            Some(Data::Gauge(gauge)) => gauge.data_points.len(),
            other => panic!("{other:?}"),
        });
        assert_eq!((points.sum::<usize>(), requests.len() > 1), (samples, true));
        assert!(read("").is_empty());
    }
}
