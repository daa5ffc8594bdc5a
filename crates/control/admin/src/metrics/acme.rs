//! The metrics of automatic certificates. They are separate from those of files, whose alerts have
//! thresholds in days that short-lived certificates would always cross.

use evenkeel_state::{AutomaticCertificates, unix_time};
use evenkeel_telemetry::metrics::{MetricSink, MetricType};

pub(super) fn collect(sink: &mut dyn MetricSink, automatic: &AutomaticCertificates) {
    let all = automatic.list();
    let now = unix_time();
    let help = "Time until the automatic certificate expires; negative if it has expired.";
    sink.family("evenkeel_automatic_certificate_expires_seconds", MetricType::Gauge, help);
    for (name, entry) in &all {
        if let Some(certificate) = &entry.status.borrow().certificate {
            sink.sample(&[("name", name.as_str())], certificate.not_after() - now);
        }
    }
    let help = "Failed attempts since the name's last certificate.";
    sink.family("evenkeel_automatic_certificate_failures", MetricType::Gauge, help);
    for (name, entry) in &all {
        sink.sample(&[("name", name.as_str())], u64::from(entry.status.borrow().failures));
    }
    let help = "Attempts to obtain a certificate, by their result: issued or failed.";
    sink.family("evenkeel_certificate_orders_total", MetricType::Counter, help);
    for (issuer, counts) in automatic.orders().iter() {
        sink.sample(&[("issuer", issuer), ("result", "issued")], counts.issued);
        sink.sample(&[("issuer", issuer), ("result", "failed")], counts.failed);
    }
}
