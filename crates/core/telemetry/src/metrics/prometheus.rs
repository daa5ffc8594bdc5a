//! The Prometheus text exposition format, version 0.0.4.

use std::fmt::Write as _;

use super::sample::{Histogram, Label, MetricSink, MetricType, Value, printable};

/// A page being written.
#[derive(Debug, Default)]
pub struct PrometheusText {
    out: String,
    family: &'static str,
    /// The bounds of the last histogram, each with its text: formatting floats is slow.
    bounds: Vec<(f64, String)>,
}

impl PrometheusText {
    /// An empty page that can take this many bytes without another allocation.
    pub fn with_capacity(bytes: usize) -> Self {
        Self { out: String::with_capacity(bytes), ..Self::default() }
    }

    /// The page.
    pub fn finish(self) -> String {
        self.out
    }

    fn line(&mut self, suffix: &str, labels: &[Label<'_>], value: Value) {
        write_series(&mut self.out, self.family, suffix, labels);
        self.out.push(' ');
        // Writing to memory does not fail.
        match value {
            Value::Unsigned(number) => push_digits(&mut self.out, number),
            Value::Signed(number) => _ = write!(self.out, "{number}"),
            Value::Float(number) => _ = write!(self.out, "{number}"),
        }
        self.out.push('\n');
    }
}

impl MetricSink for PrometheusText {
    fn family(&mut self, name: &'static str, kind: MetricType, help: &'static str) {
        self.family = name;
        let kind = match kind {
            MetricType::Gauge => "gauge",
            MetricType::Counter => "counter",
            MetricType::Histogram => "histogram",
        };
        let _ = write!(self.out, "# HELP {name} {help}\n# TYPE {name} {kind}\n");
    }

    fn number(&mut self, labels: &[Label<'_>], value: Value) {
        self.line("", labels, value);
    }

    fn histogram(&mut self, labels: &[Label<'_>], histogram: Histogram<'_>) {
        if !self.bounds.iter().map(|(bound, _)| bound).eq(histogram.bounds) {
            self.bounds =
                histogram.bounds.iter().map(|bound| (*bound, bound.to_string())).collect();
        }
        // All buckets share their line up to the bound, so the labels are escaped only once.
        let start = self.out.len();
        write_series(&mut self.out, self.family, "_bucket", labels);
        if !labels.is_empty() {
            self.out.pop();
        }
        self.out.push_str(if labels.is_empty() { "{le=\"" } else { ",le=\"" });
        let shared = start..self.out.len();
        let mut below = 0;
        for ((_, bound), count) in self.bounds.iter().zip(histogram.counts) {
            below += count;
            self.out.push_str(bound);
            self.out.push_str("\"} ");
            push_digits(&mut self.out, below);
            self.out.push('\n');
            self.out.extend_from_within(shared.clone());
        }
        let count = histogram.count();
        let _ = writeln!(self.out, "+Inf\"}} {count}");
        self.line("_sum", labels, histogram.sum.into());
        self.line("_count", labels, count.into());
    }
}

/// Writes the name of a series: `family_suffix{pool="app",target="10.0.0.1:80"}`.
pub(crate) fn write_series(out: &mut String, family: &str, suffix: &str, labels: &[Label<'_>]) {
    out.push_str(family);
    out.push_str(suffix);
    for (index, (name, value)) in labels.iter().enumerate() {
        out.push(if index == 0 { '{' } else { ',' });
        out.push_str(name);
        out.push_str("=\"");
        if value.bytes().all(|byte| matches!(byte, b' '..=b'~') && byte != b'"' && byte != b'\\') {
            out.push_str(value);
        } else {
            let value = printable(value);
            out.push_str(&value.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n"));
        }
        out.push('"');
    }
    if !labels.is_empty() {
        out.push('}');
    }
}

/// Nearly every line ends with a count, for which `write!` is slow.
fn push_digits(out: &mut String, number: u64) {
    if number >= 10 {
        push_digits(out, number / 10);
    }
    out.push(char::from(b'0' + (number % 10) as u8));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unsafe_chars_in_labels_are_escaped() {
        let mut series = String::new();
        write_series(&mut series, "a", "", &[("target", "unix:/a\u{1b}[2J\r\u{202e}b")]);
        assert_eq!(series, r#"a{target="unix:/a\\u{1b}[2J\\r\\u{202e}b"}"#);
    }

    #[test]
    fn family_follows_the_exposition_format() {
        let mut text = PrometheusText::default();
        let sink: &mut dyn MetricSink = &mut text;
        sink.single("a_total", MetricType::Counter, "Help.", u64::MAX);
        sink.sample(&[("x", "q\"b\\n\nü"), ("y", "")], -2_i64);
        sink.family("h_seconds", MetricType::Histogram, "Help.");
        sink.histogram(&[], Histogram { bounds: &[0.5, 1.0], counts: &[3, 2, 1], sum: 0.25 });
        sink.histogram(&[("x", "1")], Histogram { bounds: &[2.0], counts: &[0, 4], sum: 9.0 });
        let expected = r#"# HELP a_total Help.
# TYPE a_total counter
a_total 18446744073709551615
a_total{x="q\"b\\n\nü",y=""} -2
# HELP h_seconds Help.
# TYPE h_seconds histogram
h_seconds_bucket{le="0.5"} 3
h_seconds_bucket{le="1"} 5
h_seconds_bucket{le="+Inf"} 6
h_seconds_sum 0.25
h_seconds_count 6
h_seconds_bucket{x="1",le="2"} 0
h_seconds_bucket{x="1",le="+Inf"} 4
h_seconds_sum{x="1"} 9
h_seconds_count{x="1"} 4
"#;
        assert_eq!(text.finish(), expected);
    }
}
