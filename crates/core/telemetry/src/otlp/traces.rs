//! Spans.

use super::attribute::{AttributeValue, attribute};
use super::protobuf::MessageWriter;
use super::resource::Resource;

/// One request, as exported to a collector.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Span {
    /// The trace ID.
    pub trace: [u8; 16],
    /// The span ID.
    pub id: [u8; 8],
    /// The parent span's ID; all zero if there is none.
    pub parent: [u8; 8],
    /// `tracestate`, as received.
    pub state: String,
    /// The W3C trace flags.
    pub flags: u8,
    /// The span name, which should have low cardinality.
    pub name: String,
    /// When it began and ended, in nanoseconds since 1970.
    pub times: (u64, u64),
    /// Further facts, named as in the semantic conventions of OpenTelemetry.
    pub attributes: Vec<(&'static str, AttributeValue)>,
    /// What happened in between, each with its time.
    pub events: Vec<(&'static str, u64)>,
    /// It failed with a server-side error.
    pub is_error: bool,
}

/// `SPAN_KIND_SERVER`
const SPAN_KIND_SERVER: u64 = 2;
/// `SPAN_FLAGS_CONTEXT_HAS_IS_REMOTE_MASK`
const HAS_IS_REMOTE: u32 = 0x100;
/// `SPAN_FLAGS_CONTEXT_IS_REMOTE_MASK`
const IS_REMOTE: u32 = 0x200;
/// `STATUS_CODE_ERROR`
const STATUS_CODE_ERROR: u64 = 2;

/// The message `ExportTraceServiceRequest` with these spans.
pub fn traces(resource: &Resource, spans: &[Span]) -> Vec<u8> {
    let mut request = MessageWriter::default();
    request.message(1, |of_resource| {
        of_resource.message(1, |message| resource.write(message));
        of_resource.message(2, |of_scope| {
            of_scope.message(1, |message| resource.write_scope(message));
            spans.iter().for_each(|span| of_scope.message(2, |message| span.write(message)));
        });
    });
    request.into_bytes()
}

impl Span {
    fn write(&self, message: &mut MessageWriter) {
        message.text(1, self.trace);
        message.text(2, self.id);
        message.text(3, &self.state);
        if self.parent != [0; 8] {
            message.text(4, self.parent);
        }
        message.text(5, &self.name);
        message.number(6, SPAN_KIND_SERVER);
        message.fixed(7, self.times.0);
        message.fixed(8, self.times.1);
        self.attributes.iter().for_each(|(name, value)| attribute(message, 9, name, value));
        for (name, time) in &self.events {
            message.message(11, |event| {
                event.fixed(1, *time);
                event.text(2, name);
            });
        }
        if self.is_error {
            message.message(15, |status| status.number(3, STATUS_CODE_ERROR));
        }
        let is_remote = if self.parent == [0; 8] { 0 } else { IS_REMOTE };
        message.always_fixed32(16, u32::from(self.flags) | HAS_IS_REMOTE | is_remote);
    }
}

#[cfg(test)]
mod tests {
    use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest;
    use opentelemetry_proto::tonic::common::v1::any_value::Value as Any;
    use prost::Message as _;

    use super::*;

    fn resource() -> Resource {
        Resource {
            service: "shop".into(),
            instance: "a-1".into(),
            version: "0.1.0".into(),
            attributes: Vec::new(),
        }
    }

    #[test]
    fn a_reference_decoder_reads_the_spans() {
        let span = Span {
            trace: [7; 16],
            id: [8; 8],
            parent: [9; 8],
            state: "a=1".into(),
            flags: 1,
            name: "GET".into(),
            times: (1_000, 2_000),
            attributes: vec![
                ("url.path", AttributeValue::Text("/ü".repeat(100))),
                ("http.response.status_code", AttributeValue::Number(503)),
                ("nothing", AttributeValue::Text(String::new())),
                ("none", AttributeValue::Number(0)),
            ],
            events: vec![("connected", 1_500)],
            is_error: true,
        };
        let root = Span { parent: [0; 8], is_error: false, ..span.clone() };
        let bytes = traces(&resource(), &[span, root]);
        let read = ExportTraceServiceRequest::decode(&bytes[..]).unwrap();
        assert_eq!(read.encoded_len(), bytes.len(), "nothing was unknown");
        let [of_resource] = &read.resource_spans[..] else { panic!("{read:?}") };
        let names = &of_resource.resource.as_ref().unwrap().attributes;
        let service = names[0].value.as_ref().unwrap().value.as_ref().unwrap();
        assert_eq!(
            (names[0].key.as_str(), service),
            ("service.name", &Any::StringValue("shop".into()))
        );
        let [of_scope] = &of_resource.scope_spans[..] else { panic!("{read:?}") };
        assert_eq!(of_scope.scope.as_ref().unwrap().version, "0.1.0");
        let [span, root] = &of_scope.spans[..] else { panic!("{read:?}") };
        assert_eq!((&span.trace_id[..], &span.span_id[..]), (&[7; 16][..], &[8; 8][..]));
        assert_eq!((&span.parent_span_id[..], root.parent_span_id.len()), (&[9; 8][..], 0));
        assert_eq!((span.kind, span.name.as_str(), span.trace_state.as_str()), (2, "GET", "a=1"));
        assert_eq!((span.start_time_unix_nano, span.end_time_unix_nano), (1_000, 2_000));
        let values: Vec<_> =
            span.attributes.iter().map(|one| one.value.clone().unwrap().value).collect();
        let expected =
            [Any::StringValue("/ü".repeat(100)), Any::IntValue(503), Any::StringValue("".into())];
        assert_eq!(values[..3], expected.map(Some));
        assert_eq!(values[3], Some(Any::IntValue(0)));
        assert_eq!(
            (span.events[0].name.as_str(), span.events[0].time_unix_nano),
            ("connected", 1_500)
        );
        assert_eq!((span.status.as_ref().unwrap().code, root.status.is_none()), (2, true));
    }
}
