//! The fields of a head that HTTP/2 sends. They are taken from the index of a [`Head`], whose text
//! is not parsed again.

use crate::fields::{HOP_BY_HOP, classify};
use crate::{FieldKind, FieldName, Head};

/// The fields of a response or of its trailers, except those that are specific to an HTTP/1
/// connection (RFC 9113 §8.2.2) and any that is named `omitted`.
#[inline]
pub fn response_fields_for_h2<'h>(
    head: &'h Head,
    omitted: &'h str,
) -> impl Iterator<Item = (&'h [u8], &'h [u8])> {
    fields_if(head, move |name| {
        // Most names differ from these already in their length.
        !(name.is("connection")
            || name.is("keep-alive")
            || name.is("proxy-connection")
            || name.is("te")
            || name.is("transfer-encoding")
            || name.is("upgrade")
            || name.is(omitted))
    })
}

/// The fields of a request or of its trailers, except `Host`, hop-by-hop fields and any that is
/// named `omitted`.
#[inline]
pub fn request_fields_for_h2<'h>(
    head: &'h Head,
    omitted: &'h str,
) -> impl Iterator<Item = (&'h [u8], &'h [u8])> {
    fields_if(head, move |name| match classify(name.as_bytes()) {
        FieldKind::Host => false,
        // These are hop-by-hop, but we wrote these values for the target.
        FieldKind::MaxForwards | FieldKind::Te => true,
        kind => !HOP_BY_HOP.has(kind) && !name.is(omitted),
    })
}

#[inline]
fn fields_if(
    head: &Head,
    is_wanted: impl Fn(FieldName<'_>) -> bool,
) -> impl Iterator<Item = (&[u8], &[u8])> {
    let wanted = head.iter().filter(move |(name, _)| is_wanted(*name));
    // HTTP/2 forbids white space around a value (RFC 9113 §8.2.1).
    wanted.map(|(name, value)| (name.as_bytes(), value.trim_ascii()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        FieldKinds, HeadLimits, HeaderScratch, Method, ParseProgress, ParseStatus, RequestInfo,
        parse_response,
    };
    use evenkeel_test_support::samples::VALID_RESPONSES;

    #[test]
    fn agrees_with_the_strict_parser() {
        let limits = HeadLimits { head_bytes: 1 << 20, headers: 100, target_bytes: 0 };
        let request = RequestInfo { method: Method::Get, upgrade: true };
        let mut count = 0;
        for (what, sample, ..) in VALID_RESPONSES {
            let mut scratch = HeaderScratch::new();
            let parsed =
                parse_response(sample, &limits, request, &mut ParseProgress::new(), &mut scratch);
            let Ok(ParseStatus::Complete(parsed)) = parsed else { continue };
            let mut head = Head::default();
            head.start_response(parsed.status, parsed.reason);
            head.add_received(&parsed.fields, FieldKinds::NONE);
            head.add("transfer-encoding", "chunked");
            head.add("Connection", "close");
            let strict = parsed.fields.iter().filter(|f| !f.hop && f.kind != FieldKind::Upgrade);
            let strict = strict.map(|field| (field.name, field.value));
            assert!(response_fields_for_h2(&head, "").eq(strict), "{what}");
            count += 1;
        }
        assert!(count > 10, "only {count} were compared");
    }

    #[test]
    fn a_request_keeps_only_the_hop_by_hop_fields_that_we_wrote() {
        let head = Head::from_text(
            "GET / HTTP/1.1\r\nHost: a\r\nconnection: te\r\nte: trailers\r\nmax-forwards: 1\r\n\
             transfer-encoding: chunked\r\nproxy-authorization: x\r\nKey: k\r\nA: b\r\n\r\n",
        );
        let names: Vec<_> = request_fields_for_h2(&head, "key").map(|(name, _)| name).collect();
        assert_eq!(names, [&b"te"[..], b"max-forwards", b"A"]);
    }
}
