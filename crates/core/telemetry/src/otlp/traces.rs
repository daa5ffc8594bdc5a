//! Spans.

use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest;
use opentelemetry_proto::tonic::trace::v1::span::{Event, SpanKind};
use opentelemetry_proto::tonic::trace::v1::status::StatusCode;
use opentelemetry_proto::tonic::trace::v1::{
    self as proto, ResourceSpans, ScopeSpans, SpanFlags, Status,
};
use prost::Message as _;

use super::attribute::{AttributeValue, attribute};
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

/// The message `ExportTraceServiceRequest` with these spans.
pub fn traces(resource: &Resource, spans: &[Span]) -> Vec<u8> {
    let spans = spans.iter().map(Span::to_proto).collect();
    let of_scope = ScopeSpans { scope: Some(resource.scope()), spans, ..Default::default() };
    let of_resource = ResourceSpans {
        resource: Some(resource.to_proto()),
        scope_spans: vec![of_scope],
        ..Default::default()
    };
    ExportTraceServiceRequest { resource_spans: vec![of_resource] }.encode_to_vec()
}

impl Span {
    fn to_proto(&self) -> proto::Span {
        let has_parent = self.parent != [0; 8];
        let is_remote = if has_parent { SpanFlags::ContextIsRemoteMask as u32 } else { 0 };
        let attributes = self.attributes.iter().map(|(name, value)| attribute(name, value.clone()));
        let events = self.events.iter().map(|&(name, time)| Event {
            time_unix_nano: time,
            name: name.to_owned(),
            ..Event::default()
        });
        let error = Status { code: StatusCode::Error.into(), ..Status::default() };
        proto::Span {
            trace_id: self.trace.into(),
            span_id: self.id.into(),
            trace_state: self.state.clone(),
            parent_span_id: if has_parent { self.parent.into() } else { Vec::new() },
            flags: u32::from(self.flags) | SpanFlags::ContextHasIsRemoteMask as u32 | is_remote,
            name: self.name.clone(),
            kind: SpanKind::Server.into(),
            start_time_unix_nano: self.times.0,
            end_time_unix_nano: self.times.1,
            attributes: attributes.collect(),
            events: events.collect(),
            status: self.is_error.then_some(error),
            ..Default::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use opentelemetry_proto::tonic::common::v1::any_value::Value as Any;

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
