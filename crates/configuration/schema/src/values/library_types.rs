//! Lets keys hold types of other crates. Rust allows these implementations only beside the trait.

use evenkeel_http_filters::{CorsOrigin, MediaRange};
use evenkeel_rate_limit::{ParseRateError, Rate};
use evenkeel_types::Reason;
use evenkeel_types::{CompressionLevel, ContentCoding};

use crate::definition::KeyDefinition;
use crate::impl_keyword;
use crate::prelude::*;
use crate::values::certificate_name::CertificateName;
use crate::values::log_filter::LogFilter;

impl_keyword!(ContentCoding = ContentCoding::ALL);
impl_keyword!(CompressionLevel = CompressionLevel::ALL);
text_value!(MediaRange);
text_value!(CorsOrigin);
text_value!(CertificateName, CertificateName::parse);
text_value!(Rate, rate);
text_value!(Reason, offence);

impl KeyValue for LogFilter {
    fn read(item: &Item<'_>) -> Option<Self> {
        let filter =
            item.text()?.parse::<Self>().map_err(|message| item.problem(message, None)).ok()?;
        for (message, advice) in filter.unknown_modules() {
            item.cx.hint(&item.position, message, advice);
        }
        Some(filter)
    }

    fn print(&self, _: &KeyDefinition) -> Value {
        Value::Text(self.to_string())
    }

    fn from_default(default: DefaultValue) -> Option<Self> {
        default.text()?.parse().ok()
    }
}

/// Parses a rate such as `100/s`.
pub fn rate(text: &str) -> Result<Rate, ValueError> {
    text.parse().map_err(|error| match error {
        ParseRateError::Syntax => ValueError::new(
            format!("{text:?} is not a rate"),
            "write a number per second, minute, hour or day: \"100/s\", \"20/m\", \"1000/h\" or \"5000/d\"",
        ),
        ParseRateError::Range => ValueError::new(
            format!("{text:?} is out of range"),
            format!("it may be 1 to {} requests; for fewer, take a longer time, as in \"1/h\"", Rate::MAX),
        ),
    })
}

/// Parses a reason that a client can be banned for.
fn offence(text: &str) -> Result<Reason, ValueError> {
    let is_offence = |reason: &Reason| {
        let is_rejection = (400..500).contains(&reason.status()) && *reason != Reason::ClientBanned;
        is_rejection
            || reason.as_str().ends_with("-flood") && *reason != Reason::HandshakeFlood
            || matches!(
                reason,
                Reason::BadFrame
                    | Reason::TlsFailed
                    | Reason::TlsTimeout
                    | Reason::UnknownServerName
                    | Reason::ClientCertificateMissing
                    | Reason::ClientCertificateRefused
            )
    };
    text.parse().ok().filter(is_offence).ok_or_else(|| {
        ValueError::new(
            format!("{text:?} is not a reason that a client causes"),
            "write one such as \"credentials-refused\" or \"file-missing\"",
        )
    })
}
